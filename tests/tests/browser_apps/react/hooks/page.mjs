// A page with real React in jsdom, its token route, and a line to the server that a test controls.

import { randomUUID } from "node:crypto";
import process from "node:process";
import { setTimeout as pause } from "node:timers/promises";
import { JSDOM } from "jsdom";
import { Activity, StrictMode, createElement as h, useLayoutEffect } from "react";
import { RollcallProvider, useRollcall } from "rollcall-client/react";
import { RollcallServer } from "rollcall-client/server";

const { SERVER, SECRET } = process.env;
const { window } = new JSDOM();
Object.assign(globalThis, { window, document: window.document });
const { flushSync } = await import("react-dom");
const { createRoot } = await import("react-dom/client");

export const api = new RollcallServer({ servers: SERVER, secret: SECRET, timeout: 60_000 });
export const OPTIONS = { servers: [SERVER], transport: "websocket", timeout: 60_000, maxReconnectDelay: 100 };
export const tab = (isShown, ...children) => h(Activity, { mode: isShown ? "visible" : "hidden" }, ...children);

/** React has no event for a finished render of a hidden tree. */
export async function until(isDone) {
  for (const deadline = Date.now() + 60_000; !(await isDone()); await pause(5)) {
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${isDone}`);
  }
}

export class Page {
  room = `hooks/${randomUUID()}`;
  line = (line = new Line());
  element = window.document.createElement("div");
  /** The user and rooms of the next token. */
  user = randomUUID();
  rooms = [this.room];
  ttl_s = 600;
  /** Whether the token route works. By default, it does unless the line is cut. */
  hasTokenRoute;
  /** By name, the last result of each `probe`, and all its results. */
  hooks = {};
  renders = {};
  #root = createRoot(this.element);

  constructor(context) {
    context.after(() => this.#root.unmount());
  }

  getToken = async () => {
    if (!(this.hasTokenRoute ?? !this.line.isCut)) throw new TypeError("Failed to fetch");
    const write = Object.fromEntries(this.rooms.map((room) => [room, ["*"]]));
    const rights = { rooms: this.rooms, register: ["hooks/*"], write };
    return this.user && api.signToken({ subject: this.user, ttl_s: this.ttl_s, rights });
  };

  provider(props, ...children) {
    const options = props.client ? props : { ...OPTIONS, getToken: this.getToken, ...props };
    return h(RollcallProvider, options, this.probe("client", useRollcall), ...children);
  }

  /** A component that records the results of a hook, also while it is hidden. */
  probe(name, useHook, view = () => null) {
    return h(Probe, { page: this, name, useHook, view });
  }

  render(tree) {
    flushSync(() => this.#root.render(h(StrictMode, null, tree)));
  }

  connected(...names) {
    return until(() => names.every((name) => this.hooks[name]?.status === "connected"));
  }

  isEmpty() {
    return until(async () => (await api.getMembers({ room: this.room })).members.length === 0);
  }

  /** Types at the end of the input, and checks that React has not reset it. */
  type(text) {
    const input = this.element.querySelector("input");
    const { set } = Object.getOwnPropertyDescriptor(window.HTMLInputElement.prototype, "value");
    for (const character of text) {
      const value = input.value + character;
      set.call(input, value);
      input.dispatchEvent(new window.Event("input", { bubbles: true }));
      if (input.value !== value) throw new Error(`typed ${value}, but the input shows ${input.value}`);
    }
  }

  set(entries) {
    return api.commit({ changes: Object.entries(entries).map(([key, set]) => ({ room: this.room, key, set })) });
  }

  async stored(key) {
    return (await api.getState({ room: this.room })).entries.find((entry) => entry.key === key)?.value;
  }
}

function Probe({ page, name, useHook, view }) {
  const result = useHook();
  page.hooks[name] = result;
  (page.renders[name] ??= []).push(result);
  useLayoutEffect(() => page.onCommit?.());
  return view(result);
}

class Line {
  isCut = false;
  /** The time between two received frames, in which React can render. */
  paceMs = 0;
  /** Selects the requests that are not sent until `release`. */
  withholds = () => false;
  withheld = [];
  /** Selects the received frames that are lost. */
  drops = () => false;
  sockets = new Set();

  cut() {
    this.isCut = true;
    for (const socket of this.sockets) socket.close();
  }

  release() {
    this.withholds = () => false;
    for (const send of this.withheld.splice(0)) send();
  }
}

let line;

globalThis.WebSocket = class extends WebSocket {
  #line = line;
  #delivery = Promise.resolve();

  constructor(...args) {
    super(...args);
    this.#line.sockets.add(this);
    // This listener precedes the client's.
    this.addEventListener("message", (event) => {
      if (event.isPaced) return;
      event.stopImmediatePropagation();
      if (this.#line.drops(String(event.data))) return;
      const copy = Object.assign(new MessageEvent("message", { data: event.data }), { isPaced: true });
      this.#delivery = this.#delivery.then(() => pause(this.#line.paceMs)).then(() => this.dispatchEvent(copy));
    });
  }

  send(text) {
    if (this.#line.isCut) this.close();
    else if (this.#line.withholds(JSON.parse(text))) this.#line.withheld.push(() => super.send(text));
    else super.send(text);
  }
};
