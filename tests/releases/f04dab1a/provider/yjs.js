// @ts-self-types="./yjs.d.ts"
// Entry `rollcall-client/yjs`: synchronizes a Yjs document with a room's state. This module decides when to write and
// retry; yjs_log.js decides what.

import * as Y from "yjs";
import { describe, failure, invalid, readOptions } from "./arguments.js";
import { Awareness, AwarenessChannel } from "./yjs_awareness.js";
import { PART_BYTES, PREFIX, UpdateLog } from "./yjs_log.js";

/** @import { Room, StateEvent } from "rollcall-client" */
/** @import { Write } from "./yjs_log.js" */
/** @typedef {Error & { code?: string }} Failure */
/** @typedef {{ resolve: () => void, reject: (error: unknown) => void }} Waiter */

export class YjsProvider extends Y.AbstractConnector {
  /** @type {UpdateLog} */
  #log;
  #channel;
  #unsubscribe;
  #isReadOnly;
  #abort = new AbortController();
  /** @type {Uint8Array[] | undefined} The unsent updates. Without them, the next write compares the documents. */
  #queue;
  #isSaved = true;
  /** @type {Waiter[]} The calls of `flush` that the next write satisfies. */
  #waiters = [];
  /** @type {Waiter[]} Those that the current write satisfies. */
  #writingFor = [];
  #isSaving = false;
  #awaitsLock = false;
  #isFull = false;
  /** The writes that were refused since the last successful one. */
  #refusals = 0;
  #hasLostEntries = false;
  #isCompacting = false;
  #isCompactionDue = false;
  #mayCompact;
  /** The time before which the whole document is not rewritten. */
  #rewriteAt = 0;

  /**
   * @param {Room<any, any>} room
   * @param {Y.Doc} doc
   * @param {unknown} [options]
   */
  constructor(room, doc, options) {
    if (typeof room?.on !== "function" || !room.state) throw invalid("room", `must be the result of await join(name, { state: true }), got ${describe(room)}`);
    if (!(doc instanceof Y.Doc)) throw invalid("doc", `must be a Y.Doc from the application's only copy of yjs, got ${describe(doc)}`);
    const { awareness = new Awareness(doc) } = readOptions("YjsProvider", options, ["awareness"]);
    if (!(/** @type {Awareness} */ (awareness).states instanceof Map)) throw invalid("awareness", `must be an Awareness, got ${describe(awareness)}`);
    super(doc, awareness);
    this.#isReadOnly = !room.send;
    this.#mayCompact = !this.#isReadOnly;
    this.#log = new UpdateLog(room.state, doc.gc);
    doc.transact(() => room.state.entries(PREFIX).forEach(([key, value]) => this.#read(key, value)), this);
    this.#channel = new AwarenessChannel(room, this.awareness, (error) => this.#report(error));
    this.#unsubscribe = [room.on("state", (event) => this.#onState(event)), room.on("error", (error) => this.#end(error))];
    /** @type {AbortSignal | undefined} */
    const leaving = Reflect.get(room, Symbol.for("rollcall.leaving"));
    // A handle that fails leaves first, and then emits the error that says why.
    const onLeave = () => queueMicrotask(() => this.#handleLeave());
    if (leaving?.aborted) onLeave();
    else leaving?.addEventListener("abort", onLeave, { signal: this.#abort.signal });
    doc.on("update", this.#onUpdate);
    doc.on("destroy", this.destroy);
    if (this.#log.planDifference(doc, false)) this.#markUnsaved();
    else this.#queue = [];
    this.#compact();
  }

  get saved() {
    return this.#isSaved;
  }

  /** @returns {Promise<void>} */
  async flush() {
    this.#abort.signal.throwIfAborted();
    // The caller may be an observer, which Yjs runs before it emits the transaction's update.
    if (this.#isSaved) await undefined;
    if (this.#isSaved) return;
    this.#abort.signal.throwIfAborted();
    await new Promise((resolve, reject) => this.#waiters.push({ resolve: () => resolve(undefined), reject }));
  }

  /** @override */
  destroy = () => {
    // A provider that has only stopped still follows edits, so that `saved` turns false.
    this.doc.off("update", this.#onUpdate);
    this.doc.off("destroy", this.destroy);
    this.#stop(failure("closed", "the provider was destroyed; a new one for the same document saves any remaining edits"));
  };

  #handleLeave() {
    const error = failure("not_owner", "the provider's handle has left the room; a new provider on a new handle saves any remaining edits");
    if (!this.#isSaved) this.#report(error);
    this.#stop(error);
  }

  /** @param {unknown} reason */
  #stop(reason) {
    if (this.#abort.signal.aborted) return;
    this.#abort.abort(reason);
    for (const unsubscribe of this.#unsubscribe) unsubscribe();
    this.#channel.close();
    this.#reject(reason);
  }

  /** @param {unknown} error */
  #end(error) {
    this.#report(error);
    this.#stop(error);
  }

  /** @param {StateEvent<unknown>} event */
  #onState({ key, value, deleted, by, more }) {
    if (!deleted) this.#read(key, value);
    // A merge has an author. An expiry, a back end's deletion and a gap in the subscription have none.
    else if (this.#log.remove(key) && by === undefined) this.#hasLostEntries = true;
    if (more) return;
    if (this.#hasLostEntries && !this.#isReadOnly) {
      this.#hasLostEntries = false;
      this.#log.rebuild();
      this.#queue = undefined;
      this.#markUnsaved();
    }
    if (this.#awaitsLock && !this.#log.isLocked) {
      this.#awaitsLock = false;
      this.#save();
    }
    this.#compact();
  }

  /**
   * @param {string} key
   * @param {unknown} value
   */
  #read(key, value) {
    try {
      const update = this.#log.add(key, value);
      if (update) Y.applyUpdate(this.doc, update, this);
    } catch (cause) {
      this.#report(Object.assign(failure("malformed", `cannot apply the update in the state key "${key}": ${cause}`), { cause }));
    }
  }

  /**
   * @param {Uint8Array} update
   * @param {unknown} origin
   */
  #onUpdate = (update, origin) => {
    if (origin === this) return;
    // A large update may come from a local database, and be stored already.
    if (update.length > PART_BYTES || this.#queue?.length === MAX_QUEUED_UPDATES) this.#queue = undefined;
    this.#queue?.push(update);
    this.#markUnsaved();
  };

  #markUnsaved() {
    this.#setSaved(false);
    this.#save();
  }

  /** @param {boolean} isSaved */
  #setSaved(isSaved) {
    if (isSaved === this.#isSaved) return;
    this.#isSaved = isSaved;
    this.#notify("saved", isSaved);
  }

  /** Writes until every edit is stored, one commit at a time. */
  async #save() {
    if (this.#isSaving) return;
    this.#isSaving = true;
    // The edits of one task share a commit.
    await undefined;
    while (!this.#isSaved && !this.#awaitsLock && !this.#abort.signal.aborted) {
      const pause = await this.#saveOnce().then(() => WRITE_PAUSE_MS, (error) => this.#handleFailure(error));
      await sleep(pause, this.#abort.signal);
    }
    this.#isSaving = false;
  }

  async #saveOnce() {
    const queue = this.#queue;
    this.#queue = [];
    this.#writingFor.push(...this.#waiters.splice(0));
    /** @type {Write | undefined} */
    const write = queue?.length ? { update: Y.mergeUpdates(queue), replaces: [] } : this.#log.planDifference(this.doc, this.#isFull);
    if (write && this.#isReadOnly) throw failure("forbidden", "a provider on a listen() handle is read-only; use join() to save edits");
    this.#awaitsLock = write !== undefined && this.#log.needsLock(write) && this.#log.isLocked;
    if (this.#awaitsLock) return void (this.#queue = undefined);
    if (write && !(await this.#log.write(write, this.#abort.signal))) this.#queue = undefined;
    this.#refusals = 0;
    this.#isFull = false;
    this.#mayCompact = !this.#isReadOnly;
    if (this.#queue?.length === 0) {
      this.#writingFor.push(...this.#waiters.splice(0));
      this.#setSaved(true);
    }
    for (const { resolve } of this.#writingFor.splice(0)) resolve();
  }

  /**
   * Returns the pause before the next attempt.
   * @param {Failure} error
   */
  #handleFailure(error) {
    this.#queue = undefined;
    if (error.code === "closed") this.#end(error);
    if (error.code === "conflict") return WRITE_PAUSE_MS;
    if (TEMPORARY.includes(error.code ?? "")) return RETRY_PAUSE_MS;
    this.#isFull = error.code === "too_large";
    // After an outage, one write can overtake the client's restoring of the membership.
    if (this.#refusals > 0 || error.code !== "not_owner") {
      this.#report(error);
      this.#reject(error);
    }
    return Math.min(RETRY_PAUSE_MS * 2 ** this.#refusals++, MAX_RETRY_PAUSE_MS);
  }

  /** Compacts until nothing is due. It runs beside `#save`, so a long merge does not delay edits. */
  async #compact() {
    this.#isCompactionDue = true;
    if (this.#isCompacting) return;
    this.#isCompacting = true;
    let cost = 0;
    while (this.#isCompactionDue && this.#mayCompact) {
      // The random pause makes one client the first, and grows with the time that planning takes.
      await sleep(Math.max(COMPACTION_PAUSE_MS, 50 * cost) * (0.5 + Math.random()), this.#abort.signal);
      if (this.#abort.signal.aborted) return;
      this.#isCompactionDue = false;
      try {
        const start = Date.now();
        const write = this.#log.isLocked ? undefined : this.#log.planCompaction(start >= this.#rewriteAt);
        cost = Math.min(Date.now() - start, MAX_PLANNING_COST_MS);
        if (write) await this.#log.write(write, this.#abort.signal);
      } catch (error) {
        this.#handleCompactionFailure(/** @type {Failure} */ (error));
      }
    }
    this.#isCompacting = false;
  }

  /** @param {Failure} error */
  #handleCompactionFailure(error) {
    if (["conflict", ...TEMPORARY].includes(error.code ?? "")) this.#isCompactionDue = true;
    else if (error.code === "forbidden") this.#mayCompact = false;
    else if (error.code !== "not_owner" && error.code !== "closed") {
      this.#rewriteAt = Date.now() + REWRITE_RETRY_MS;
      this.#report(error);
    }
  }

  /** @param {unknown} error */
  #reject(error) {
    for (const { reject } of [...this.#writingFor.splice(0), ...this.#waiters.splice(0)]) reject(error);
  }

  /** @param {unknown} error */
  #report(error) {
    if (!this.#abort.signal.aborted) this.#notify("error", error);
  }

  /**
   * Emits an event in a microtask, so that handlers added after the constructor receive it and cannot interrupt a write.
   * @param {"saved" | "error"} type
   * @param {unknown} value
   */
  #notify(type, value) {
    queueMicrotask(() => {
      if (type === "error" && !this._observers.has(type)) console.error("rollcall: Yjs provider:", value);
      this.emit(type, [value]);
    });
  }
}

/**
 * Resolves after a time, or as soon as the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
  });
}

/** At most ten commits a second leave most of a session's rate limit to the application. */
const WRITE_PAUSE_MS = 100;
const RETRY_PAUSE_MS = 500;
const MAX_RETRY_PAUSE_MS = 30_000;
const COMPACTION_PAUSE_MS = 1000;
const MAX_PLANNING_COST_MS = 100;
const REWRITE_RETRY_MS = 300_000;
const MAX_QUEUED_UPDATES = 100;
const TEMPORARY = ["timeout", "unreachable", "no_quorum", "overloaded", "rate_limited", "outcome_unknown", "stale_request"];
