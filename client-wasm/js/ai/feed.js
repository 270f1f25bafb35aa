// The runs of one room, as a device sees them. All readers of a client share one subscription, so a run is transferred once.

import { failure } from "../arguments.js";
import { LEASE, LogReader, SUMMARY, partKey } from "./log.js";
import { Waiters } from "./wait.js";

/** @import { Feed, Rollcall, SharedState } from "rollcall-client" */
/** @import { RunStatus } from "rollcall-client/ai" */
/** @import { Chunk, Summary } from "./log.js" */

/**
 * A copy of a run, which stays readable after the next run has replaced it in the room.
 * @typedef {object} SeenRun
 * @property {string} id
 * @property {string[]} parts
 * @property {RunStatus | "active"} status
 * @property {string} [error]
 * @property {SeenRun} [next]
 */

export class RunFeed extends Waiters {
  /** @type {SeenRun} The newest run, or at first an empty one without an id. */
  latest = { id: "", parts: [], status: "done" };
  /** Whether the room still has the newest run. */
  isStored = false;
  /** @type {unknown} Why the subscription ended. */
  error;
  /** @type {Promise<unknown>} Settles when the prompts that were sent so far have started their runs or failed. */
  sending = Promise.resolve();
  #client;
  #listening;
  #users = 0;

  /**
   * Returns the room's feed, which the caller must release.
   * @param {Rollcall} client
   * @param {string} room
   */
  static async open(client, room) {
    const feeds = FEEDS.get(client) ?? new Map();
    FEEDS.set(client, feeds);
    /** @type {RunFeed} */
    const feed = feeds.get(room) ?? new RunFeed(client, room);
    feeds.set(room, feed);
    feed.#users += 1;
    await feed.#listening;
    return feed;
  }

  /**
   * @param {Rollcall} client
   * @param {string} room
   */
  constructor(client, room) {
    super();
    this.#client = client;
    this.room = room;
    this.#listening = client.listen(room, { state: true }).then((/** @type {Feed<any, any>} */ handle) => {
      handle.on("state", ({ more }) => more || this.#update(handle.state));
      handle.on("error", this.#end);
      client.on("state", this.#checkClient);
      this.#update(handle.state);
      return handle;
    });
    this.#listening.catch(this.#end);
  }

  release() {
    this.#users -= 1;
    if (this.#users === 0) this.#end(failure("closed", "the chat is no longer read"));
  }

  /**
   * Waits until the condition holds or the time is up. Throws if the subscription ends or the signal is aborted first.
   * @param {() => unknown} condition
   * @param {{ signal?: AbortSignal, ms?: number }} [limits]
   */
  async wait(condition, limits) {
    await this.until(() => this.error || condition(), limits);
    limits?.signal?.throwIfAborted();
    if (this.error && !condition()) throw this.error;
  }

  // Closing a client ends its subscriptions without an error.
  #checkClient = () => {
    if (this.#client.state === "closed") this.#end(failure("closed", "the Rollcall client was closed"));
  };

  #end = (/** @type {unknown} */ error) => {
    if (this.error) return;
    this.error = error;
    FEEDS.get(this.#client)?.delete(this.room);
    this.#client.off("state", this.#checkClient);
    this.#listening.then((handle) => handle.leave()).catch(() => {});
    this.notify();
  };

  /** @param {SharedState<any>} state */
  #update(state) {
    /** @type {Summary | undefined} */
    const summary = state.get(SUMMARY);
    const parts = Array.from({ length: summary?.parts ?? 0 }, (_, index) => state.get(partKey(index)));
    // The keys of a run expire one by one.
    this.isStored = summary !== undefined && !parts.includes(undefined);
    if (this.latest.status === "active" && (!this.isStored || summary?.id !== this.latest.id)) this.latest.status = "interrupted";
    if (summary && this.isStored) {
      if (summary.id !== this.latest.id) this.latest = this.latest.next = { id: summary.id, parts, status: "active" };
      const status = summary.status === "active" && !state.has(LEASE) ? "interrupted" : summary.status;
      Object.assign(this.latest, { parts, status, error: summary.error });
    }
    this.notify();
  }
}

/** One pass over a run's chunks. */
export class RunCursor {
  /** @type {Chunk[]} The chunks that have arrived and were not taken yet. */
  chunks = [];
  #feed;
  #reader = new LogReader();
  #part = 0;
  #offset = 0;

  /**
   * @param {RunFeed} feed
   * @param {SeenRun} run
   */
  constructor(feed, run) {
    this.#feed = feed;
    this.run = run;
  }

  /**
   * Waits until `chunks` has this many, or the run has ended.
   * @param {number} count
   * @param {AbortSignal} [signal]
   */
  fill(count, signal) {
    return this.#feed.wait(() => this.#decode() >= count || this.run.status !== "active", { signal });
  }

  #decode() {
    const { parts } = this.run;
    for (let index = this.#part; index < parts.length; index++) {
      for (const chunk of this.#reader.read(parts[index].slice(index === this.#part ? this.#offset : 0))) this.chunks.push(chunk);
      [this.#part, this.#offset] = [index, parts[index].length];
    }
    return this.chunks.length;
  }
}

/** @type {WeakMap<Rollcall, Map<string, RunFeed>>} */
const FEEDS = new WeakMap();
