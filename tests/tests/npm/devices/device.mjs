// One device of a user: a client behind a line that can be cut, and the stores of the hooks that a chat page uses.

import process from "node:process";
import { Rollcall } from "../../../../target/npm/rollcall-client/node.js";
import { Feed } from "../../../../target/npm/rollcall-client/react/feed.js";
import { Board } from "./board.mjs";
import { Line } from "./line.mjs";

export class Device {
  line;
  hasTokenRoute = true;
  /** The stores of `useUnread` and `useFeed`. */
  unread;
  feed;
  /** The store of `useRoom` for each of the user's first rooms. */
  lists = new Map();
  board;
  #user;
  #client;

  constructor(user) {
    this.#user = user;
  }

  /** Loads the page. Each list starts with `history` messages, and the board has a hook for each of `boardOptions`. */
  async open(history, boardOptions) {
    this.line = new Line();
    this.#client = await Rollcall.connect({
      servers: [process.env.SERVER],
      clientId: this.line.clientId,
      transport: "websocket",
      timeout: TIMEOUT_MS,
      minReconnectDelay: 20,
      maxReconnectDelay: 100,
      getToken: async () => {
        if (!this.hasTokenRoute) throw new Error("the token route is down");
        return this.#user.signToken();
      },
    });
    const { name, markers, listedRooms, reactions } = this.#user;
    this.unread = this.#mount({ kind: "unread", options: { markers, max: MAX_COUNT } });
    this.feed = this.#mount({ kind: "feed", options: { history: WHOLE_HISTORY, reactions: true } });
    for (const room of listedRooms) this.lists.set(room, this.#mount({ room, as: name, history, reactions }));
    this.board = new Board(this.#client, this.#user, boardOptions);
    this.showRooms();
    await Promise.all(this.#stores.map((store) => until(store, ({ status }) => status === "connected")));
  }

  showRooms() {
    for (const store of [this.unread, this.feed]) store.setRooms([...this.#user.rooms]);
  }

  showsError() {
    return Promise.all([this.unread, this.feed].map((store) => until(store, ({ error }) => error)));
  }

  /** Ends all faults, and waits for a response. */
  async recover() {
    this.line.isCut = false;
    this.hasTokenRoute = true;
    await this.#client.getMessages({ room: this.#user.markers });
  }

  /** Closes the client first, because a page that unloads unmounts nothing. */
  unload() {
    this.line.closedAtMs = Date.now();
    this.#client?.close();
    this.board?.unload();
    for (const store of this.#stores) store?.close();
  }

  get #stores() {
    return [this.unread, this.feed, ...this.lists.values()];
  }

  #mount(source) {
    return new Feed(source, async () => this.#client, ignore);
  }
}

function until(store, isDone) {
  return new Promise((resolve, reject) => {
    const onChange = () => {
      const { status, error } = store.snapshot;
      if (isDone(store.snapshot)) resolve();
      if (status === "error") reject(error);
    };
    store.subscribe({ onChange, onMessage: ignore });
    onChange();
    setTimeout(() => reject(new Error(`timed out waiting for ${isDone}`)), TIMEOUT_MS).unref();
  });
}

function ignore() {}

const TIMEOUT_MS = 60_000;
export const WHOLE_HISTORY = 1000;
/** Low, so that some counts reach it. */
const MAX_COUNT = 12;
