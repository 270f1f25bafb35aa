// Cuts the connections of one client. A client discovers the server's own URL, so it could bypass a proxy.

import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";

/** By the `origin` of a connection's first request. */
const LINES = new Map();

export class Line {
  clientId = randomUUID();
  isCut = false;
  closedAtMs = Infinity;
  sockets = new Set();

  constructor() {
    LINES.set(`client/${this.clientId}`, this);
  }

  cut() {
    this.isCut = true;
    for (const socket of this.sockets) socket.close();
    this.sockets.clear();
  }
}

globalThis.WebSocket = class extends WebSocket {
  #line;
  #delivery = Promise.resolve();

  /** A browser delivers each frame in its own task, so a page can render between the parts of a commit. */
  constructor(...args) {
    super(...args);
    this.addEventListener("message", (event) => {
      if (event.isDelayed) return;
      event.stopImmediatePropagation();
      const copy = Object.assign(new MessageEvent("message", { data: event.data }), { isDelayed: true });
      const isPart = String(event.data).includes('"room":"board/');
      this.#delivery = this.#delivery.then(() => isPart && pause()).then(() => this.dispatchEvent(copy));
    });
  }

  send(text) {
    this.#line ??= LINES.get(JSON.parse(text).origin);
    if (this.#line.isCut) return this.close();
    this.#line.sockets.add(this);
    super.send(text);
  }
};
