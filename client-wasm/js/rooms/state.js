// The local copy of room state, and the writes of one room. The session delivers only whole snapshots and commits.

import { checkJson, describe, invalid, readStrictOptions, refuseSurplus, toName } from "../common/arguments.js";
import { decodeBytes } from "../common/bytes.js";
import { isSame } from "../common/changes.js";
import { LAST_SNAPSHOT, PENDING_COMMITS, bindHandle } from "../common/handle.js";
import { OptimisticState, PendingWrites } from "./optimistic.js";
import { checkInteger, readCommit } from "./requests.js";
import { FollowedKeys } from "../common/state_prefixes.js";
import { compareCodePoints } from "../common/values.js";

/** @import { Options } from "../common/arguments.js" */
/** @import { CommitListener, PendingCommits } from "../common/changes.js" */
/** @typedef {{ value: unknown, revision: number }} Entry */
/**
 * @typedef {{
 *   room: string,
 *   key: string,
 *   revision: number,
 *   set?: unknown,
 *   append?: string,
 *   delete?: true,
 *   by?: string,
 * }} StateChange
 */
/**
 * @typedef {{
 *   revision: number,
 *   prefixes?: string[],
 *   changes?: StateChange[],
 *   rooms?: { room: string, entries: (Entry & { key: string })[], erased?: number }[],
 * }} StateUpdate
 */
/**
 * @typedef {{
 *   type: "state",
 *   room: string,
 *   key: string,
 *   value: unknown,
 *   revision: number,
 *   by?: string,
 *   append?: string,
 *   deleted?: true,
 *   more?: true,
 * }} StateEvent
 */
/** @import { LastSnapshot } from "../common/handle.js" */

/** The state of a subscription's rooms. */
export class StateStore {
  /** @type {Map<string, Map<string, Entry>>} */
  #rooms = new Map();
  /** @type {Map<string, SharedState>} */
  #views = new Map();
  #followed;
  /** @type {Map<string, PendingWrites>} */
  #pending = new Map();
  #revision = 0;
  /** @type {Set<{ revision: number, wake: () => void }>} */
  #waiting = new Set();
  /** @type {CommitListener | undefined} */
  #onCommit;
  /** @type {PendingCommits} */
  #pendingCommits = {
    observe: (listener) => (this.#onCommit = listener),
    // The handle that has sent the commit reports its failure.
    show: (changes, sending) => this.#showPending(changes, sending).catch(() => {}),
  };

  /**
   * @param {StateUpdate} snapshot
   * @param {(commit: Options) => Promise<{ revisions: number[] }>} send
   * @param {string} [member] The `by` of its commits.
   */
  constructor(snapshot, send, member) {
    this.#followed = new FollowedKeys(snapshot.prefixes);
    for (const { room } of snapshot.rooms ?? []) {
      const entries = new Map();
      this.#rooms.set(room, entries);
      const pending = new PendingWrites(entries, member);
      this.#pending.set(room, pending);
      this.#views.set(
        room,
        new SharedState(
          entries,
          this.#followed,
          (commit) => this.#commit(readCommit(commit, room), send),
          new OptimisticState(pending, this.#followed),
          this.#pendingCommits,
        ),
      );
    }
    this.apply(snapshot);
  }

  /** @param {string} room */
  of(room) {
    return this.#views.get(room);
  }

  /**
   * Applies an update, and returns one event for each key that it changed.
   * @param {StateUpdate} update
   */
  apply({ revision, changes = [], rooms = [] }) {
    /** @type {Map<string, StateEvent>} */
    const changed = new Map();
    for (const change of changes) {
      const id = `${change.room} ${change.key}`;
      changed.set(id, this.#change(change, changed.get(id)));
    }
    const events = [
      ...changed.values(),
      ...rooms.flatMap(({ room, entries }) => this.#replace(room, entries, revision)),
    ];
    for (const event of events.slice(0, -1)) event.more = true;

    for (const { room, erased = 0 } of rooms) {
      const last = this.#views.get(room)?.[LAST_SNAPSHOT];
      if (last) Object.assign(last, { revision, erased }).listeners.forEach((listener) => listener());
    }

    this.#advance(revision);
    // A write is shown as pending until the local state includes it, so clear the writes up to this revision. After a
    // snapshot, clear every write that the server has confirmed: no event for it will follow, and its revision cannot
    // be compared, because the cluster's revisions may have restarted.
    this.#settle(rooms.length > 0 ? Infinity : revision, events);
    return events;
  }

  /** Records that no further update will arrive. */
  end() {
    this.#advance(Infinity);
    this.#settle(Infinity);
  }

  /** Discards all entries, without events. */
  clear() {
    for (const entries of this.#rooms.values()) entries.clear();
    for (const { queues } of this.#pending.values()) queues.clear();
  }

  /**
   * Discards the entries of a room that is no longer followed, without events.
   * @param {string} room
   */
  remove(room) {
    this.#rooms.get(room)?.clear();
    this.#rooms.delete(room);
    this.#pending.get(room)?.queues.clear();
    this.#pending.delete(room);
  }

  /**
   * @param {StateChange} change
   * @param {StateEvent} [earlier] The event for the same key in the same commit.
   * @returns {StateEvent}
   */
  #change(change, earlier) {
    const { room, key, revision, append, by } = change;
    const entries = this.#rooms.get(room);
    /** @type {StateEvent} */
    const event = { type: "state", room, key, value: undefined, revision };
    if (by !== undefined) event.by = by;
    this.#pending.get(room)?.observe(change);
    if (change.delete) {
      entries?.delete(key);
      return { ...event, deleted: true };
    }
    // Appending to a long value is cheap, because JavaScript engines concatenate strings without copying them.
    event.value = append === undefined ? decodeBytes(change, "set").set : (entries?.get(key)?.value ?? "") + append;
    if (append !== undefined && (!earlier || earlier.append !== undefined)) {
      event.append = (earlier?.append ?? "") + append;
    }
    entries?.set(key, { value: event.value, revision });
    return event;
  }

  /**
   * Replaces a room's entries, and returns the differences. Unchanged values keep their identity.
   * @param {string} room
   * @param {(Entry & { key: string })[]} snapshot
   * @param {number} at The snapshot's revision.
   */
  #replace(room, snapshot, at) {
    const entries = this.#rooms.get(room) ?? new Map();
    const gone = new Set(entries.keys());
    /** @type {StateEvent[]} */
    const events = [];
    for (const received of snapshot) {
      const { key, value, revision } = decodeBytes(received, "value");
      const known = gone.delete(key) && entries.get(key);
      // A restored cluster can reuse a revision for another value.
      if (known && known.revision === revision && isSame(known.value, value)) continue;
      this.#pending.get(room)?.observeGap({ key, value, revision });
      entries.set(key, { value, revision });
      events.push({ type: "state", room, key, value, revision });
    }
    for (const key of gone) {
      entries.delete(key);
      events.push({ type: "state", room, key, value: undefined, revision: at, deleted: true });
    }
    return events;
  }

  /**
   * Sends a commit, and waits until the local copy shows it.
   * @param {ReturnType<typeof readCommit>} commit
   * @param {(commit: Options) => Promise<{ revisions: number[] }>} send
   */
  async #commit(commit, send) {
    const sending = send(commit);
    this.#onCommit?.(commit.changes ?? [], sending);
    const result = await this.#showPending(commit.changes ?? [], sending);
    const isFollowed = (commit.changes ?? []).map(
      ({ room, key }) => this.#rooms.has(String(room)) && this.#followed.has(String(key)),
    );
    const revision = result.revisions[isFollowed.lastIndexOf(true)] ?? 0;
    if (revision <= this.#revision) return result;
    await new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        resolve(this.#waiting.delete(waiter));
      };
      const timer = setTimeout(wake, MAX_ECHO_WAIT_MS);
      const waiter = { revision, wake };
      this.#waiting.add(waiter);
    });
    return result;
  }

  /**
   * Shows a commit in the optimistic views until it fails or the local copy shows it.
   * @template {{ revisions: number[] }} Result
   * @param {Options[]} changes
   * @param {Promise<Result>} sending
   */
  async #showPending(changes, sending) {
    const writes = changes.flatMap((change, at) => {
      const pending = this.#pending.get(String(change.room));
      return pending && this.#followed.has(String(change.key)) ? [{ pending, at, write: pending.add(change) }] : [];
    });
    for (const { pending } of writes) pending.notify("write");
    try {
      const result = await sending;
      for (const { pending, write, at } of writes) pending.confirm(write, result.revisions[at]);
      return result;
    } catch (error) {
      for (const { pending, write } of writes) pending.rollBack(write);
      throw error;
    } finally {
      this.#settle(this.#revision);
    }
  }

  /**
   * @param {number} shown
   * @param {StateEvent[]} events
   */
  #settle(shown, events = []) {
    for (const pending of this.#pending.values()) pending.settle(shown);
    for (const [room, pending] of this.#pending) {
      pending.notify(
        "server",
        pending.listeners.size === 0 ? [] : events.filter((event) => event.room === room).map(({ key }) => key),
      );
    }
  }

  /** @param {number} revision */
  #advance(revision) {
    if (this.#revision !== Infinity) this.#revision = revision;
    for (const waiter of this.#waiting) if (waiter.revision <= revision) waiter.wake();
  }
}

/** The object that applications know as `room.state`. */
class SharedState {
  #entries;
  #followed;
  #commit;
  #optimistic;
  #pendingCommits;
  /** @type {LastSnapshot} */
  #lastSnapshot = { revision: 0, erased: 0, listeners: new Set() };

  /**
   * @param {Map<string, Entry>} entries
   * @param {FollowedKeys} followed
   * @param {(commit: unknown) => Promise<{ revisions: number[], values?: number[] }>} commit
   * @param {OptimisticState} optimistic
   * @param {PendingCommits} pendingCommits
   */
  constructor(entries, followed, commit, optimistic, pendingCommits) {
    this.#pendingCommits = pendingCommits;
    this.#followed = followed;
    this.#optimistic = optimistic;
    this.#entries = entries;
    this.#commit = commit;
    bindHandle(this);
  }

  get optimistic() {
    return this.#optimistic;
  }

  get [PENDING_COMMITS]() {
    return this.#pendingCommits;
  }

  get [LAST_SNAPSHOT]() {
    return this.#lastSnapshot;
  }

  get size() {
    return this.#entries.size;
  }

  /** @param {unknown} key */
  get(key) {
    return this.#entries.get(this.#followed.toKey(key))?.value;
  }

  /** @param {unknown} key */
  has(key) {
    return this.#entries.has(this.#followed.toKey(key));
  }

  /** @param {unknown} key */
  revision(key) {
    return this.#entries.get(this.#followed.toKey(key))?.revision ?? 0;
  }

  /** @param {unknown} prefix */
  entries(prefix = "") {
    const start = this.#followed.toPrefix(prefix);
    const keys = [...this.#entries.keys()].filter((key) => key.startsWith(start));
    return keys.sort(compareCodePoints).map((key) => [key, this.#entries.get(key)?.value]);
  }

  /**
   * @param {unknown} key
   * @param {unknown} value
   * @param {unknown} [options]
   */
  async set(key, value, options) {
    if (value === undefined) throw invalid("value", "is undefined; use null, or delete() to remove the entry");
    const settings = readStrictOptions("state.set", options, ["ifRevision", "ttl_s", "ephemeral"]);
    return this.#write(key, { set: value, ...settings });
  }

  /**
   * @param {unknown} key
   * @param {unknown} text
   * @param {unknown} [options]
   */
  async append(key, text, options) {
    if (typeof text !== "string") throw invalid("text", `must be a string, got ${describe(text)}`);
    const settings = readStrictOptions("state.append", options, ["ifRevision", "offset"]);
    return this.#write(key, { append: checkJson("text", text), ...settings });
  }

  /**
   * @param {unknown} key
   * @param {unknown} by
   * @param {unknown} [options]
   */
  async increment(key, by = 1, options) {
    const settings = readStrictOptions("state.increment", options, ["ifRevision"]);
    return this.#write(key, { increment: checkInteger("by", by), ...settings });
  }

  /**
   * @param {unknown} key
   * @param {unknown} [options]
   */
  async delete(key, options) {
    refuseSurplus("state.delete", arguments, 2);
    return this.#write(key, { delete: true, ...readStrictOptions("state.delete", options, ["ifRevision"]) });
  }

  /** @param {unknown} commit */
  async commit(commit) {
    refuseSurplus("state.commit", arguments, 1);
    return this.#commit(commit);
  }

  /**
   * @param {unknown} name
   * @param {Options} change
   */
  async #write(name, { ifRevision, ...change }) {
    const key = toName("key", name);
    if (ifRevision !== undefined && !(Number.isSafeInteger(ifRevision) && Number(ifRevision) >= 0)) {
      throw invalid("ifRevision", `must be a revision, or 0 for an absent entry, got ${describe(ifRevision)}`);
    }
    const conditions = ifRevision === undefined ? undefined : [{ key, revision: ifRevision }];
    const { revisions, values } = await this.#commit({ conditions, changes: [{ key, ...change }] });
    return values ? { revision: revisions[0], value: values[0] } : { revision: revisions[0] };
  }
}

/** A commit has succeeded even if the connection fails before its event arrives, so its caller waits only this long. */
const MAX_ECHO_WAIT_MS = 5000;
