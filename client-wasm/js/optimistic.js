// The view of a room's state that shows a handle's own writes before the server has confirmed them.
//
// A write's event can arrive before its response, and only the response has the revision that identifies the event. So
// the writes of a key are not applied to the confirmed copy, which may include some of them, but to a `base` that
// includes none.

import { describe, invalid } from "./arguments.js";
import { decodeBytes } from "./bytes.js";
import { bindHandle } from "./handle.js";
import { compareCodePoints } from "./values.js";

/** @import { Options } from "./arguments.js" */
/** @import { FollowedKeys } from "./state_prefixes.js" */
/** @typedef {{ key: string, change: Options, revision?: number }} Write It has a revision once its commit has succeeded. */
/** @typedef {{ base: unknown, writes: Write[], value: unknown }} Queue `value` is `base` after the writes; `undefined` stands for absent. */
/** @typedef {(change: { keys: string[], cause: "write" | "server" }) => void} Listener */

/** The writes to one room that its confirmed copy does not show yet. */
export class PendingWrites {
  /** @type {Map<string, Queue>} */
  queues = new Map();
  /** @type {Set<{ listener: Listener }>} */
  listeners = new Set();
  /** @type {Set<string>} The keys that the listeners have yet to be notified of. */
  #changed = new Set();

  /** @param {Map<string, { value: unknown, revision: number }>} entries The confirmed copy. */
  constructor(entries) {
    this.entries = entries;
  }

  /** @param {Options} given A change as it is sent. */
  add(given) {
    const key = String(given.key);
    const write = { key, change: copyOf(given) };
    const base = this.entries.get(key)?.value;
    const queue = this.queues.get(key) ?? { base, writes: [], value: base };
    this.queues.set(key, queue);
    queue.writes.push(write);
    queue.value = apply(queue.value, write);
    this.#changed.add(key);
    return /** @type {Write} */ (write);
  }

  /** @param {Write} write */
  rollBack(write) {
    const queue = this.queues.get(write.key);
    if (!queue) return;
    queue.writes = queue.writes.filter((other) => other !== write);
    this.#recompute(write.key, queue);
  }

  /** @param {number} shown The revision up to which the confirmed copy shows all writes. */
  settle(shown) {
    for (const [key, queue] of this.queues) {
      const count = queue.writes.findIndex(({ revision }) => revision === undefined || revision > shown);
      if (count === 0) continue;
      const entry = this.entries.get(key);
      for (const write of queue.writes.splice(0, count < 0 ? Infinity : count)) {
        // The write's exact result also has what others changed before it.
        queue.base = entry && entry.revision === write.revision ? entry.value : apply(queue.base, write);
      }
      this.#recompute(key, queue);
    }
  }

  /**
   * @param {"write" | "server"} cause
   * @param {string[]} confirmed The keys that have changed in the confirmed copy.
   */
  notify(cause, confirmed = []) {
    const keys = [...new Set([...this.#changed, ...confirmed])];
    this.#changed.clear();
    if (keys.length === 0) return;
    for (const entry of [...this.listeners]) {
      try {
        if (this.listeners.has(entry)) entry.listener({ keys, cause });
      } catch (error) {
        console.error("rollcall: an onChange listener threw an exception", error);
      }
    }
  }

  /**
   * @param {string} key
   * @param {Queue} queue
   */
  #recompute(key, queue) {
    queue.value = queue.writes.reduce(apply, queue.base);
    if (queue.writes.length === 0) this.queues.delete(key);
    this.#changed.add(key);
  }
}

/** The object that applications know as `room.state.optimistic`. */
export class OptimisticState {
  #pending;
  #followed;

  /**
   * @param {PendingWrites} pending
   * @param {FollowedKeys} followed
   */
  constructor(pending, followed) {
    this.#followed = followed;
    this.#pending = pending;
    bindHandle(this);
  }

  get size() {
    const { entries, queues } = this.#pending;
    return [...queues].reduce((size, [key, { value }]) => size + Number(value !== undefined) - Number(entries.has(key)), entries.size);
  }

  get pendingKeys() {
    return [...this.#pending.queues.keys()].sort(compareCodePoints);
  }

  /** @param {unknown} key */
  isPending(key) {
    return this.#pending.queues.has(this.#followed.toKey(key));
  }

  /** @param {unknown} name */
  get(name) {
    const key = this.#followed.toKey(name);
    return (this.#pending.queues.get(key) ?? this.#pending.entries.get(key))?.value;
  }

  /** @param {unknown} key */
  has(key) {
    return this.get(key) !== undefined;
  }

  /** @param {unknown} prefix */
  entries(prefix = "") {
    const start = this.#followed.toPrefix(prefix);
    const keys = [...new Set([...this.#pending.entries.keys(), ...this.#pending.queues.keys()])].filter((key) => key.startsWith(start) && this.has(key));
    return keys.sort(compareCodePoints).map((key) => [key, this.get(key)]);
  }

  /** @param {Listener} listener */
  onChange(listener) {
    if (typeof listener !== "function") throw invalid("listener", `must be a function, got ${describe(listener)}`);
    const entry = { listener };
    this.#pending.listeners.add(entry);
    return () => {
      this.#pending.listeners.delete(entry);
    };
  }
}

/**
 * The caller may modify its value, and the view must show what other clients will read.
 * @param {Options} change
 * @returns {Options}
 */
function copyOf(change) {
  try {
    return typeof change.set === "object" ? JSON.parse(JSON.stringify(change)) : decodeBytes({ ...change }, "set");
  } catch {
    // The request fails for the same reason, with an error that names the field.
    return {};
  }
}

/**
 * A change that the server will refuse because of the value's type changes nothing.
 * @param {unknown} value
 * @param {Write} write
 */
function apply(value, { change: { set, append, increment, delete: isDeleted } }) {
  if (set !== undefined) return set;
  if (typeof append === "string" && (value === undefined || typeof value === "string")) return (value ?? "") + append;
  if (typeof increment === "number" && (value === undefined || Number.isSafeInteger(value))) {
    const sum = Number(value ?? 0) + increment;
    return Number.isSafeInteger(sum) ? sum : value;
  }
  return isDeleted === true ? undefined : value;
}
