// The view of a room's state that shows a handle's own writes before the server has confirmed them.
//
// The view is the confirmed copy with the writes that it lacks. A write's event can arrive before its response, and
// only the response has the revision that identifies the event. Until then, an increment or append counts as shown if
// an echo, which is a later event with the same author and effect, has arrived. A set or deletion can be applied twice.

import { describe, invalid } from "../common/arguments.js";
import { apply, copyOf } from "../common/changes.js";
import { bindHandle } from "../common/handle.js";
import { compareCodePoints } from "../common/values.js";

/** @import { Options } from "../common/arguments.js" */
/** @import { FollowedKeys } from "../common/state_prefixes.js" */
/**
 * Its echo has a revision above `after`. It has a revision once its commit has succeeded.
 * @typedef {{ key: string, change: Options, after: number, revision?: number }} Write
 */
/** @typedef {{ revision: number, effect: number | string }} Echo `effect` is the added number or text. */
/**
 * `value` is what the view shows; `undefined` stands for absent.
 * @typedef {{ writes: Write[], echoes: Echo[], value: unknown }} Queue
 */
/** @typedef {(change: { keys: string[], cause: "write" | "server" }) => void} Listener */

/** The writes to one room that its confirmed copy does not show yet. */
export class PendingWrites {
  /** @type {Map<string, Queue>} */
  queues = new Map();
  /** @type {Set<{ listener: Listener }>} */
  listeners = new Set();
  /** @type {Set<string>} The keys that the listeners have yet to be notified of. */
  #changed = new Set();
  /** @type {Set<string>} The keys whose `value` the next `settle` must compute again. */
  #outdated = new Set();
  #member;

  /**
   * @param {Map<string, { value: unknown, revision: number }>} entries The confirmed copy.
   * @param {string | undefined} member The `by` of the writes.
   */
  constructor(entries, member) {
    this.entries = entries;
    this.#member = member;
  }

  /** @param {Options} given A change as it is sent. */
  add(given) {
    const key = String(given.key);
    const queue = this.queues.get(key) ?? { writes: [], echoes: [], value: this.entries.get(key)?.value };
    const write = { key, change: copyOf(given), after: queue.echoes[queue.echoes.length - 1]?.revision ?? 0 };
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
    this.#outdated.add(write.key);
  }

  /**
   * @param {Write} write
   * @param {number} revision
   */
  confirm(write, revision) {
    write.revision = revision;
    this.#outdated.add(write.key);
  }

  /**
   * Records an event, before the confirmed copy applies it.
   * @param {{ key: string, revision: number, by?: string, set?: unknown, append?: string }} change
   */
  observe({ key, revision, by, set, append }) {
    const queue = this.queues.get(key);
    if (!queue) return;
    this.#outdated.add(key);
    const effect = append ?? (typeof set === "number" ? difference(this.entries.get(key)?.value, set) : undefined);
    if (by === this.#member && effect !== undefined) queue.echoes.push({ revision, effect });
  }

  /**
   * Records a snapshot's entry, before the confirmed copy takes it. The writes that fit its growth count as shown.
   * @param {{ key: string, value: unknown, revision: number }} entry
   */
  observeGap({ key, value, revision }) {
    const queue = this.queues.get(key);
    if (!queue) return;
    let rest = difference(this.entries.get(key)?.value, value);
    for (const write of unshown(queue)) {
      const effect = effectOf(write);
      if (typeof effect === "number" && typeof rest === "number" && rest / effect >= 1) rest -= effect;
      else if (typeof effect === "string" && typeof rest === "string" && rest.includes(effect)) {
        rest = rest.slice(rest.indexOf(effect) + effect.length);
      } else continue;
      if (write.revision === undefined) queue.echoes.push({ revision, effect });
    }
  }

  /** @param {number} shown The revision up to which the confirmed copy shows all writes. */
  settle(shown) {
    for (const [key, queue] of this.queues) {
      // Writes are applied in order, so those before a shown one are shown too, or have failed.
      const count = queue.writes.reduce(
        (count, { revision }, at) => (revision !== undefined && revision <= shown ? at + 1 : count),
        0,
      );
      if (count === 0 && shown !== Infinity && !this.#outdated.has(key)) continue;
      const last = queue.writes.splice(0, count).pop()?.revision ?? 0;
      queue.echoes = queue.echoes.filter(({ revision }) => revision > last);
      queue.value = unshown(queue).reduce(apply, this.entries.get(key)?.value);
      if (queue.writes.length === 0) this.queues.delete(key);
      this.#changed.add(key);
    }
    this.#outdated.clear();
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
    return [...queues].reduce(
      (size, [key, { value }]) => size + Number(value !== undefined) - Number(entries.has(key)),
      entries.size,
    );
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
    const keys = [...new Set([...this.#pending.entries.keys(), ...this.#pending.queues.keys()])].filter(
      (key) => key.startsWith(start) && this.has(key),
    );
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
 * The writes that the confirmed copy lacks.
 * @param {Queue} queue
 */
function unshown({ writes, echoes }) {
  let unclaimed = [...echoes];
  return writes.filter((write) => {
    const effect = effectOf(write);
    // What follows a set, a deletion or a write that is known to be missing must be applied too.
    if (effect === undefined || write.revision !== undefined) unclaimed = [];
    const at = unclaimed.findIndex((echo) => echo.effect === effect && echo.revision > write.after);
    if (at >= 0) unclaimed.splice(at, 1);
    return at < 0;
  });
}

/** @param {Write} write */
const effectOf = ({ change }) => change.increment ?? change.append;

/**
 * The number or text that was added to a value, if any.
 * @param {unknown} before
 * @param {unknown} after
 */
function difference(before, after) {
  if (typeof after === "number") {
    return typeof before === "number" ? after - before : before === undefined ? after : undefined;
  }
  const start = before ?? "";
  return typeof after === "string" && typeof start === "string" && after.startsWith(start)
    ? after.slice(start.length)
    : undefined;
}
