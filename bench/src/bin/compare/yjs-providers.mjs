// Opens a Yjs document with one system's own provider.

import * as Y from "yjs";

/** @typedef {{ awareness: any, close: () => unknown }} Connection */
/** @typedef {Connection & { doc: Y.Doc, text: Y.Text, sockets: { bytesRead: number }[] }} Editor */

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const { WebSocket } = await load("ws");

/** The TCP sockets of the editor that is being opened. @type {Editor["sockets"]} */
let opening = [];
class CountedSocket extends WebSocket {
  /** @param {unknown[]} args */
  constructor(...args) {
    super(...args);
    const sockets = opening;
    this.once("upgrade", (/** @type {any} */ response) => sockets.push(response.socket));
  }
}
Object.assign(globalThis, { WebSocket: CountedSocket });

/**
 * Each connects a document as its product's manual shows, and waits for the content.
 * @type {Record<string, (url: string, room: string, doc: Y.Doc, options?: object) => Promise<Connection>>}
 */
const PROVIDERS = {
  async rollcall(url, name, doc, options) {
    const [{ Rollcall }, { YjsProvider }] = await Promise.all(["rollcall-client", "rollcall-client/yjs"].map(load));
    const rollcall = await Rollcall.connect({ servers: [url] });
    const room = await rollcall.join(name, { as: `user${doc.clientID % 100_000}`, state: true });
    const it = new YjsProvider(room, doc, options);
    const close = () => {
      it.destroy();
      return rollcall.close();
    };
    return { awareness: it.awareness, close };
  },
  async "y-websocket"(url, name, doc) {
    const { WebsocketProvider } = await load("y-websocket");
    // Editors of one process would otherwise bypass the server.
    const it = new WebsocketProvider(url, name, doc, { WebSocketPolyfill: CountedSocket, disableBc: true });
    await new Promise((resolve) => it.once("sync", resolve));
    return { awareness: it.awareness, close: () => it.destroy() };
  },
  async hocuspocus(url, name, doc) {
    const { HocuspocusProvider } = await load("@hocuspocus/provider");
    const it = new HocuspocusProvider({ url, name, document: doc });
    await new Promise((resolve) => it.on("synced", resolve));
    return { awareness: it.awareness, close: () => it.destroy() };
  },
};

/**
 * @param {string} provider
 * @param {string} url
 * @param {string} name
 * @param {object} [options] Those of Rollcall's provider.
 * @returns {Promise<Editor>}
 */
export async function openEditor(provider, url, name, options) {
  const doc = new Y.Doc();
  opening = [];
  const sockets = opening;
  const { awareness, close: disconnect } = await PROVIDERS[provider](url, name, doc, options);
  const close = () => {
    disconnect();
    doc.destroy();
  };
  return { doc, text: doc.getText(), awareness, sockets, close };
}
