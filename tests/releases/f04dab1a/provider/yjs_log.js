// The layout of a Yjs document in room state: reading its entries, choosing merges, and writing them.
//
// An update is stored in the immutable keys `yjs/ID/INDEX/COUNT`. A write that needs several commits holds `yjs/lock`,
// so an update that is incomplete while the lock is free can never be completed.

import * as Y from "yjs";

/** @import { SharedState, StateChange } from "rollcall-client" */
/** @typedef {{ count: number, parts: Map<string, Uint8Array>, status: "incomplete" | "read" | "invalid" }} Stored */
/** @typedef {{ update?: Uint8Array, replaces: string[] }} Write An update, and the keys that it makes unnecessary. */

export class UpdateLog {
  #state;
  #gc;
  /** @type {Map<string, Stored>} */
  #stored = new Map();
  /** The document that the stored updates amount to. Unlike the editor's, it has no unsaved edits and no undo history. */
  #copy;
  /** Halved after a timeout, so that a slow connection makes progress. */
  #partsPerCommit = MAX_PARTS_PER_COMMIT;

  /**
   * @param {SharedState<any>} state
   * @param {boolean} gc Whether merges may discard deleted content.
   */
  constructor(state, gc) {
    this.#state = state;
    this.#gc = gc;
    this.#copy = new Y.Doc({ gc });
  }

  get isLocked() {
    return this.#state.has(LOCK);
  }

  /**
   * Records an entry, and returns the update that it completes. Throws if that is not a Yjs update.
   * @param {string} key
   * @param {unknown} value
   */
  add(key, value) {
    const [, id, count] = PART_KEY.exec(key) ?? [];
    if (!id || !(value instanceof Uint8Array)) return undefined;
    /** @type {Stored} */
    const stored = this.#stored.get(id) ?? { count: Number(count), parts: new Map(), status: "incomplete" };
    this.#stored.set(id, stored);
    stored.parts.set(key, value);
    if (stored.status !== "incomplete" || stored.parts.size < stored.count) return undefined;
    stored.status = "invalid";
    const update = concatenate(stored);
    Y.applyUpdate(this.#copy, update);
    stored.status = "read";
    return update;
  }

  /**
   * Records a deletion, and returns whether the entry was part of the document.
   * @param {string} key
   */
  remove(key) {
    const id = PART_KEY.exec(key)?.[1] ?? "";
    const stored = this.#stored.get(id);
    if (!stored?.parts.delete(key)) return false;
    const wasRead = stored.status === "read";
    stored.status = "incomplete";
    if (stored.parts.size === 0) this.#stored.delete(id);
    return wasRead;
  }

  /** Rebuilds the stored document, after entries were deleted by something other than a merge. */
  rebuild() {
    this.#copy = new Y.Doc({ gc: this.#gc });
    for (const stored of this.#with("read")) Y.applyUpdate(this.#copy, concatenate(stored));
  }

  /**
   * Plans the write of everything that `doc` has and the room lacks.
   * @param {Y.Doc} doc A document to which every stored update was applied.
   * @param {boolean} isFull Whether the room refuses growth, so that the write should also free space.
   * @returns {Write | undefined}
   */
  planDifference(doc, isFull) {
    if (Y.equalSnapshots(Y.snapshot(doc), Y.snapshot(this.#copy))) return undefined;
    const known = Y.encodeStateVector(this.#copy);
    const update = Y.encodeStateAsUpdate(doc, known);
    if (update.length <= PART_BYTES && !isFull) return { update, replaces: [] };
    // An undo manager retains deleted content, which another document discards.
    const collected = new Y.Doc({ gc: this.#gc });
    Y.applyUpdate(collected, Y.encodeStateAsUpdate(doc));
    const whole = { update: Y.encodeStateAsUpdate(collected), replaces: keysOf(this.#with("read")) };
    if (isFull && whole.update.length <= this.#partsPerCommit * PART_BYTES) return whole;
    return { update: Y.encodeStateAsUpdate(collected, known), replaces: [] };
  }

  /**
   * Plans the next step of compaction, if one is due. Call it only while the lock is free.
   * @param {boolean} mayRewrite Whether the whole document may be rewritten.
   * @returns {Write | undefined}
   */
  planCompaction(mayRewrite) {
    const abandoned = keysOf(this.#with("incomplete"));
    if (abandoned.length > 0) return { replaces: abandoned.slice(0, MAX_DELETES_PER_COMMIT) };
    const all = this.#with("read");
    const bytes = all.reduce((sum, stored) => sum + storedBytes(stored), 0);
    if (mayRewrite && bytes > SLACK_BYTES) {
      const update = Y.encodeStateAsUpdate(this.#copy);
      if (bytes > MAX_GROWTH * update.length + SLACK_BYTES) return { update, replaces: keysOf(all) };
    }
    const small = all.filter((stored) => storedBytes(stored) < PART_BYTES / 2).slice(0, MAX_DELETES_PER_COMMIT);
    if (small.length < MIN_MERGED_UPDATES) return undefined;
    return { update: Y.mergeUpdates(small.map(concatenate)), replaces: keysOf(small) };
  }

  /** @param {Write} write */
  needsLock({ update, replaces }) {
    return (update?.length ?? 0) > this.#partsPerCommit * PART_BYTES || replaces.length > MAX_DELETES_PER_COMMIT;
  }

  /**
   * Performs a write, and returns whether the local state shows it. Rejects with `conflict` if another client was faster.
   * @param {Write} write
   * @param {AbortSignal} signal
   */
  async write({ update, replaces }, signal) {
    const id = [...crypto.getRandomValues(new Uint32Array(3))].map((it) => it.toString(36).padStart(7, "0")).join("");
    const parts = update ? split(id, update) : [];
    const batches = toBatches(parts, replaces, this.#partsPerCommit);
    // Of two clients that merge the same entries, only one succeeds.
    const conditions = replaces.slice(0, 1).map((key) => ({ key, revision: this.#state.revision(key) }));
    try {
      if (batches.length === 1) await this.#state.commit({ conditions, changes: batches[0] });
      else await this.#writeLocked(id, conditions, batches, signal);
    } catch (error) {
      if (/** @type {{ code?: string }} */ (error).code === "timeout") this.#partsPerCommit = Math.ceil(this.#partsPerCommit / 2);
      throw error;
    }
    if (parts.length > this.#partsPerCommit && this.#partsPerCommit < MAX_PARTS_PER_COMMIT) this.#partsPerCommit++;
    return this.#stored.get(id)?.status === "read";
  }

  /**
   * The first commit takes the lock, each further one requires and renews it, and the last one releases it.
   * @param {string} id
   * @param {{ key: string, revision: number }[]} conditions Those of the first commit.
   * @param {StateChange<Uint8Array>[][]} batches
   * @param {AbortSignal} signal
   */
  async #writeLocked(id, conditions, batches, signal) {
    let revision = 0;
    try {
      for (const batch of batches) {
        signal.throwIfAborted();
        /** @type {StateChange} */
        const lock = batch === batches.at(-1) ? { key: LOCK, delete: true } : { key: LOCK, set: id, ephemeral: true, ttl_s: LOCK_TTL_S };
        const commit = { conditions: [{ key: LOCK, revision }, ...(revision ? [] : conditions)], changes: [lock, ...batch] };
        [revision] = (await this.#state.commit(commit)).revisions;
      }
    } catch (error) {
      // If this release fails too, the lock expires.
      if (this.#state.get(LOCK) === id) await this.#state.delete(LOCK, { ifRevision: this.#state.revision(LOCK) }).catch(() => {});
      throw error;
    }
  }

  /** @param {Stored["status"]} status */
  #with(status) {
    return [...this.#stored.values()].filter((stored) => stored.status === status);
  }
}

/**
 * @param {string} id
 * @param {Uint8Array} update
 */
function split(id, update) {
  const length = Math.ceil(update.length / PART_BYTES);
  return Array.from({ length }, (_, at) => ({ key: `${PREFIX}${id}/${at}/${length}`, set: update.subarray(at * PART_BYTES, (at + 1) * PART_BYTES) }));
}

/**
 * Groups changes into commits. No key is deleted before the commit with the last part.
 * @param {StateChange<Uint8Array>[]} parts
 * @param {string[]} replaces
 * @param {number} partsPerCommit
 */
function toBatches(parts, replaces, partsPerCommit) {
  /** @type {StateChange<Uint8Array>[]} */
  const deletions = replaces.map((key) => ({ key, delete: true }));
  const writes = chunks(parts, partsPerCommit);
  const [first = [], ...others] = chunks(deletions, MAX_DELETES_PER_COMMIT);
  return [...writes.slice(0, -1), [...(writes.at(-1) ?? []), ...first], ...others];
}

/**
 * @template T
 * @param {T[]} items
 * @param {number} size
 */
function chunks(items, size) {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, at) => items.slice(at * size, (at + 1) * size));
}

/** @param {Stored} stored */
function concatenate({ parts }) {
  const sorted = [...parts].sort(([a], [b]) => Number(a.split("/")[2]) - Number(b.split("/")[2]));
  const update = new Uint8Array(sorted.reduce((sum, [, part]) => sum + part.length, 0));
  let at = 0;
  for (const [, part] of sorted) {
    update.set(part, at);
    at += part.length;
  }
  return update;
}

/**
 * The size that the server counts for an update.
 * @param {Stored} stored
 */
function storedBytes({ parts }) {
  return [...parts].reduce((sum, [key, part]) => sum + key.length + (part.length * 4) / 3 + ENTRY_OVERHEAD_BYTES, 0);
}

/** @param {Stored[]} updates */
function keysOf(updates) {
  return updates.flatMap(({ parts }) => [...parts.keys()]);
}

export const PREFIX = "yjs/";
const LOCK = "yjs/lock";
const PART_KEY = /^yjs\/(\w+)\/\d+\/([1-9]\d*)$/;
/** A frozen tab keeps its session, so the lock also needs a time limit. */
const LOCK_TTL_S = 15;
/** As Base64, a part fits the default `data_bytes`. */
export const PART_BYTES = 12_000;
/** Together, these two keep a commit below 256 KiB, also with the longest room name. */
const MAX_PARTS_PER_COMMIT = 8;
const MAX_DELETES_PER_COMMIT = 200;
const ENTRY_OVERHEAD_BYTES = 320;
const MIN_MERGED_UPDATES = 64;
/** A fresh copy takes 1.37 times the document's encoding, so the room stays below three times while both copies exist. */
const MAX_GROWTH = 1.6;
const SLACK_BYTES = 65_536;
