// A copy of a handle's room state, for React to render. It is updated key by key, and builds an object with all keys
// only if a component reads that object. Its `StateGroup`, which keeps the copies of one room consistent with each
// other, decides when it is updated.

import { apply, isSame } from "../common/changes.js";
import { compareCodePoints, sortedIndex } from "../common/values.js";

/** @import { SharedState } from "rollcall-client" */
/** @import { RoomState } from "rollcall-client/react" */
/** @import { Write } from "./writes.js" */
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
/**
 * What a copy needs from its `StateGroup`. `writes` has the member's unanswered writes by key, and `delayed` has those
 * that may be unsent. `findLive` returns a live copy that follows a key.
 * @typedef {{
 *   writes: ReadonlyMap<string, Write[]>,
 *   delayed: ReadonlySet<Write>,
 *   findLive: (key: string) => StateCopy | undefined,
 * }} Peers
 */

export class StateCopy {
  /** @type {"waiting" | "live" | "ended"} Only a live copy reads its source, and an ended one shows no writes. */
  phase = "waiting";
  /** @type {SharedState<any> | undefined} */
  source;
  /** @type {Set<string>} The keys that the next `update` reads again. */
  outdated = new Set();

  #peers;
  /** @type {Entry[]} The confirmed entries, sorted by key. */
  #entries = [];
  /** @type {Map<string, any>} The optimistic value of each key with pending writes. */
  #pending = new Map();
  /** @type {Map<string, { value: any, included: Write[] }>} While waiting, the results of writes that `#entries` lack. */
  #written = new Map();
  /** @type {Map<string, Write[]>} While live, the applied writes that `#entries` may lack. */
  #applied = new Map();
  /** @type {Set<string>} While live, the keys that still show a failed write. */
  #failed = new Set();
  /** @type {Set<string>} The keys whose watchers are still to be notified. */
  #changed = new Set();
  /** @type {Map<string, Set<() => void>>} */
  #watchers = new Map();
  #snapshot = NO_STATE;
  #hasEntriesChanged = false;
  #hasPendingChanged = false;

  /**
   * @param {readonly string[]} prefixes The prefixes of the keys that this copy follows.
   * @param {Peers} peers
   */
  constructor(prefixes, peers) {
    this.prefixes = prefixes;
    this.#peers = peers;
    this.outdate(peers.writes.keys());
  }

  /** @param {string} key */
  follows(key) {
    return this.prefixes.some((prefix) => key.startsWith(prefix));
  }

  goLive() {
    this.phase = "live";
    this.#written.clear();
    this.#applied.clear();
    this.#failed.clear();
    this.outdate([...this.#entries.map(({ key }) => key), ...this.#pending.keys(), ...keysOf(this.source)]);
  }

  /** Detaches the copy from its handle, and keeps all values, including those of pending writes. */
  pause() {
    this.rollBack();
    this.source = undefined;
    if (this.phase !== "live") return;
    this.phase = "waiting";
    for (const [key, value] of this.#pending) {
      this.#written.set(key, { value, included: this.#peers.writes.get(key)?.slice() ?? [] });
    }
  }

  /** Detaches the copy after an error. It keeps the confirmed entries, and drops the pending writes. */
  end() {
    this.source = undefined;
    this.phase = "ended";
    for (const key of this.#pending.keys()) this.#changed.add(key);
    this.#hasPendingChanged ||= this.#pending.size > 0;
    this.#pending.clear();
    this.#written.clear();
  }

  /** Discards all values, and waits to go live again. */
  clear() {
    this.phase = "waiting";
    this.#entries = [];
    this.#pending.clear();
    this.#written.clear();
    this.#changed = new Set(this.#watchers.keys());
    this.#snapshot = NO_STATE;
    this.#hasEntriesChanged = this.#hasPendingChanged = false;
    this.outdate(this.#peers.writes.keys());
  }

  /** @param {Iterable<string>} keys */
  outdate(keys) {
    for (const key of keys) if (this.follows(key)) this.outdated.add(key);
  }

  /**
   * Shows a new write as pending. A copy that is following its handle (phase "live") applies the write to its own value
   * instead of reading the handle's. The handle may already have a commit that the room's other copies have not
   * received yet.
   * @param {Write} write
   */
  showWrite(write) {
    if (this.phase === "live") this.#setPending(write.key, apply(this.read(write.key).value, write));
    else if (this.phase === "waiting") this.#updateWaiting(write.key);
    this.outdated.add(write.key);
  }

  /**
   * @param {Write} write
   * @param {"applied" | "failed"} outcome
   */
  endWrite(write, outcome) {
    const { key } = write;
    this.outdated.add(key);
    if (this.phase !== "waiting") return;

    const written = this.#written.get(key);
    if (written?.included.includes(write)) {
      if (outcome === "failed") this.#written.delete(key);
    } else if (outcome === "applied" && (written || this.#written.size < MAX_WRITTEN_KEYS)) {
      const value = apply((written ?? find(this.#entries, key))?.value, write);
      this.#written.set(key, { value, included: written?.included ?? [] });
    }
  }

  /**
   * Records the outcome of a write for `rollBack`.
   * @param {Write} write
   * @param {"applied" | "failed"} outcome
   */
  recordOutcome(write, outcome) {
    const { key } = write;
    if (this.phase !== "live" || !this.#pending.has(key)) return;
    if (outcome === "failed") this.#failed.add(key);
    else if (this.#applied.has(key)) this.#applied.get(key)?.push(write);
    else this.#applied.set(key, [write]);
  }

  /**
   * Removes the failed writes from the shown values, and returns whether there were any. It does not read the handle,
   * which may have a commit that the other copies have not received yet.
   */
  rollBack() {
    const keys = this.phase === "live" ? [...this.#failed] : [];
    this.#failed.clear();
    for (const key of keys) {
      const writes = [...this.#unshown(key), ...(this.#peers.writes.get(key) ?? [])];
      if (writes.length === 0) this.#deletePending(key);
      else this.#setPending(key, writes.reduce(apply, find(this.#entries, key)?.value));
    }
    return keys.length > 0;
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

  /** Reads the outdated keys together, so that no reader sees half a commit. Returns whether there were any. */
  update() {
    const keys = [...this.outdated];
    this.outdated.clear();
    for (const key of keys) {
      if (this.phase === "waiting") this.#updateWaiting(key);
      else if (this.source) this.#updateLive(key, this.source);
    }
    return keys.length > 0;
  }

  /** Returns the watchers of the keys that have changed since the last call. */
  takeWatchers() {
    const keys = [...this.#changed];
    this.#changed.clear();
    return keys.flatMap((key) => [...(this.#watchers.get(key) ?? [])]);
  }

  /** @param {string} key */
  read(key) {
    const entry = find(this.#entries, key);
    const isPending = this.#pending.has(key);
    return { value: isPending ? this.#pending.get(key) : entry?.value, revision: entry?.revision ?? 0, isPending };
  }

  /** Returns an immutable snapshot. The parts that have not changed since the last one keep their identity. */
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

  /**
   * @param {string} key
   * @param {SharedState<any>} source
   */
  #updateLive(key, source) {
    this.#updateEntry({ key, value: source.get(key), revision: source.revision(key) });
    // Search for unsent writes only if there can be any. This runs for each write, so a search every time would make a
    // burst of writes to one key take quadratic time.
    const candidates = this.#peers.delayed.size > 0 ? this.#peers.writes.get(key) : undefined;
    const unsent = candidates?.filter(({ commit }) => !commit.isSent) ?? [];
    if (unsent.length === 0 && !source.optimistic.isPending(key)) this.#deletePending(key);
    else this.#setPending(key, unsent.reduce(apply, source.optimistic.get(key)));

    this.#failed.delete(key);
    if (this.#pending.has(key)) this.#applied.set(key, this.#unshown(key));
    else this.#applied.delete(key);
  }

  /**
   * The writes to `key` that the server has applied, but that are newer than this copy's entry for the key.
   * @param {string} key
   */
  #unshown(key) {
    const shown = find(this.#entries, key)?.revision ?? 0;
    return this.#applied.get(key)?.filter(({ revision = 0 }) => revision > shown) ?? [];
  }

  /** @param {string} key */
  #updateWaiting(key) {
    const written = this.#written.get(key);
    const writes = this.#peers.writes.get(key)?.filter((write) => !written?.included.includes(write)) ?? [];
    if (!written && writes.length === 0) return this.#deletePending(key);

    // Prefer the value of a live copy, because an append or increment must start from the current value.
    const live = this.#peers.findLive(key);
    const start = (written ?? find(this.#entries, key))?.value;
    this.#setPending(key, live ? live.read(key).value : writes.reduce(apply, start));
  }

  /**
   * @param {string} key
   * @param {unknown} value
   */
  #setPending(key, value) {
    this.#pending.set(key, value);
    this.#hasPendingChanged = true;
    this.#changed.add(key);
  }

  /** @param {string} key */
  #deletePending(key) {
    if (this.#pending.delete(key)) this.#hasPendingChanged = true;
    this.#changed.add(key);
  }

  /** @param {Entry} entry Its value is `undefined` if the key is absent. */
  #updateEntry(entry) {
    const at = positionOf(this.#entries, entry.key);
    const old = this.#entries[at]?.key === entry.key ? this.#entries[at] : undefined;
    // Compare the contents, because after a rejoin an unchanged value is another object.
    if ((old?.revision ?? 0) === entry.revision && isSame(old?.value, entry.value)) return;
    this.#entries.splice(at, old ? 1 : 0, ...(entry.value === undefined ? [] : [entry]));
    this.#hasEntriesChanged = true;
  }
}

/**
 * The keys that have an entry or a pending write.
 * @param {SharedState<any> | undefined} source
 * @returns {string[]}
 */
export const keysOf = (source) =>
  source ? [...source.entries().map(([key]) => key), ...source.optimistic.pendingKeys] : [];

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
const positionOf = (entries, key) => sortedIndex(entries, (entry) => compareCodePoints(entry.key, key));

/**
 * The most keys for which a hidden hook's copy of the state remembers written values (`#written`). A hook can stay
 * hidden for days while other hooks write new keys.
 */
const MAX_WRITTEN_KEYS = 10_000;
const NO_ENTRIES = copyEntries([]);
/** @type {StateSnapshot} */
export const NO_STATE = { ...NO_ENTRIES, pendingKeys: [], overlay: NO_ENTRIES.state };
