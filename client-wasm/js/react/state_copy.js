// The room state that React renders. It follows a handle key by key, and copies all keys only if they are read.

import { compareCodePoints } from "../common/values.js";

/** @import { SharedState } from "rollcall-client" */
/** @import { RoomState } from "rollcall-client/react" */
/** @typedef {{ key: string, value: any, revision: number }} Entry */
/**
 * An immutable state, which all components share. `overlay` adds the pending writes to `state`. Each of the two builds
 * its object at its first call.
 * @typedef {Pick<RoomState, "pendingKeys"> & {
 *   state: () => RoomState["state"],
 *   revision: (key: string) => number,
 *   overlay: () => RoomState["state"],
 * }} StateSnapshot
 */

export class StateCopy {
  /** @type {SharedState<any> | undefined} */
  #source;
  /** @type {Entry[]} The confirmed entries, sorted by key. */
  #entries = [];
  /** @type {Map<string, any>} The optimistic value of each key with pending writes. */
  #pending = new Map();
  /** @type {Set<string>} The keys that the next `update` reads from the source. */
  #outdated = new Set();
  /** @type {Map<string, Set<() => void>>} */
  #watchers = new Map();
  #snapshot = NO_STATE;
  #hasEntriesChanged = false;
  #hasPendingChanged = false;

  /** @param {SharedState<any>} source */
  attach(source) {
    this.clear();
    this.#source = source;
    this.outdate(source.entries().map(([key]) => key));
  }

  /** Keeps the confirmed entries. */
  detach() {
    this.#source = undefined;
    this.#outdated = new Set(this.#watchers.keys());
    this.#hasPendingChanged ||= this.#pending.size > 0;
    this.#pending.clear();
  }

  clear() {
    this.detach();
    this.#entries = [];
    this.#snapshot = NO_STATE;
    this.#hasEntriesChanged = this.#hasPendingChanged = false;
  }

  /** @param {readonly string[]} keys */
  outdate(keys) {
    for (const key of keys) this.#outdated.add(key);
  }

  /**
   * @param {string} key
   * @param {() => void} watcher
   */
  watch(key, watcher) {
    const watchers = this.#watchers.get(key) ?? new Set();
    this.#watchers.set(key, watchers.add(watcher));
    return () => {
      if (watchers.delete(watcher) && watchers.size === 0) this.#watchers.delete(key);
    };
  }

  /** Reads the outdated keys together, so that no reader sees half a commit. Returns their watchers. */
  update() {
    const keys = [...this.#outdated];
    this.#outdated.clear();
    for (const key of keys) this.#updateKey(key);
    return keys.flatMap((key) => [...(this.#watchers.get(key) ?? [])]);
  }

  /** @param {string} key */
  read(key) {
    const entry = find(this.#entries, key);
    const isPending = this.#pending.has(key);
    return { value: isPending ? this.#pending.get(key) : entry?.value, revision: entry?.revision ?? 0, isPending };
  }

  /** The parts that have not changed keep their identity. */
  snapshot() {
    if (!this.#hasEntriesChanged && !this.#hasPendingChanged) return this.#snapshot;
    const { state, revision } = this.#hasEntriesChanged ? copyEntries(this.#entries) : this.#snapshot;
    const pendingKeys = this.#hasPendingChanged
      ? [...this.#pending.keys()].sort(compareCodePoints)
      : this.#snapshot.pendingKeys;
    const writes = new Map(pendingKeys.map((key) => [key, this.#pending.get(key)]));
    this.#hasEntriesChanged = this.#hasPendingChanged = false;
    return (this.#snapshot = { state, revision, pendingKeys, overlay: createOverlay(state, writes) });
  }

  /** @param {string} key */
  #updateKey(key) {
    const source = this.#source;
    if (!source) return;
    this.#updateEntry({ key, value: source.get(key), revision: source.revision(key) });
    const isPending = source.optimistic.isPending(key);
    this.#hasPendingChanged ||= isPending || this.#pending.has(key);
    if (isPending) this.#pending.set(key, source.optimistic.get(key));
    else this.#pending.delete(key);
  }

  /** @param {Entry} entry Its value is `undefined` if the key is absent. */
  #updateEntry(entry) {
    const at = positionOf(this.#entries, entry.key);
    const old = this.#entries[at]?.key === entry.key ? this.#entries[at] : undefined;
    if (old?.value === entry.value && (old?.revision ?? 0) === entry.revision) return;
    this.#entries.splice(at, old ? 1 : 0, ...(entry.value === undefined ? [] : [entry]));
    this.#hasEntriesChanged = true;
  }
}

/** @param {Entry[]} current */
function copyEntries(current) {
  const entries = current.slice();
  const state = once(() => {
    // The object has no prototype, because users choose the keys.
    const copy = Object.create(null);
    for (const { key, value } of entries) copy[key] = value;
    return copy;
  });
  return { state, revision: (/** @type {string} */ key) => find(entries, key)?.revision ?? 0 };
}

/**
 * @param {StateSnapshot["state"]} state
 * @param {ReadonlyMap<string, any>} writes
 */
function createOverlay(state, writes) {
  if (writes.size === 0) return state;
  return once(() => {
    const confirmed = state();
    const copy = Object.create(null);
    for (const key of Object.keys(confirmed)) copy[key] = confirmed[key];
    for (const [key, value] of writes) {
      if (value === undefined) delete copy[key];
      else copy[key] = value;
    }
    return copy;
  });
}

/** @param {() => RoomState["state"]} build */
function once(build) {
  /** @type {RoomState["state"] | undefined} */
  let built;
  return () => (built ??= build());
}

/**
 * @param {Entry[]} entries
 * @param {string} key
 */
function find(entries, key) {
  const entry = entries[positionOf(entries, key)];
  return entry?.key === key ? entry : undefined;
}

/**
 * The index of the first entry whose key is not below `key`.
 * @param {Entry[]} entries
 * @param {string} key
 */
function positionOf(entries, key) {
  let low = 0;
  let high = entries.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareCodePoints(entries[middle].key, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

const NO_ENTRIES = copyEntries([]);
/** @type {StateSnapshot} */
export const NO_STATE = { ...NO_ENTRIES, pendingKeys: [], overlay: NO_ENTRIES.state };
