// Reads and writes sessions as entries of the room's state.
//
// Every write is conditional, so a process that has lost a session to another one cannot overwrite or delete it.

import { Buffer, createHash, nextTurn } from "./builtins.js";
import { CloseDelay } from "./close_delay.js";
import { PART_BYTES, decode, encode } from "./codec.js";
import { adapterError, isClientClosed, isTemporary, pause } from "./errors.js";

/** @import { Settings } from "./channel.js" */
/** @import { Saved, Session } from "./sessions.js" */
/**
 * @typedef {object} Keeper
 * @property {(session: Session) => { saved: Saved, ttl_s: number } | undefined} describe Nothing if it must be deleted.
 * @property {(session: Session) => void} onLost Another connection has claimed the session.
 * @property {(session: Session) => void} onSettled No write of the session is outstanding.
 * @property {() => Promise<void>} sync
 */
/** @typedef {{ session: Session, done: Promise<void>, resolve: () => void, queuedAt: number }} Write */

export class SessionStore {
  #settings;
  #keeper;
  #lifetimeMs;
  /** @type {Map<Session, Write>} At most one write for each connected or recently disconnected socket. */
  #queue = new Map();
  /** @type {Promise<void> | undefined} */
  #writing;
  #closeDelay;
  #isClosing = false;
  #isFailing = false;
  /** Whether the queue has writes from before the adapter stopped, whose loss is not reported yet. */
  #owesReport = false;

  /**
   * @param {Settings} settings
   * @param {number} lifetimeMs After this long in the queue, the write of a disconnected session is useless.
   * @param {Keeper} keeper
   */
  constructor(settings, lifetimeMs, keeper) {
    this.#settings = settings;
    this.#lifetimeMs = lifetimeMs;
    this.#keeper = keeper;
    this.#closeDelay = new CloseDelay(settings.rollcall);
  }

  /**
   * @param {string} key
   * @returns {Promise<{ saved: Saved, revision: number } | undefined>}
   */
  async read(key) {
    const { rollcall, room } = this.#settings;
    const [entry] = (await rollcall.getState({ room, prefix: key, limit: 1 })).entries;
    return entry && { saved: decode(Buffer.from(String(entry.value), "base64")), revision: entry.revision };
  }

  /**
   * Writes a session at once, and rejects with `conflict` if its entry has changed.
   * @param {Session} session
   */
  claim(session) {
    return this.#commit([session], [this.#changeOf(session)]);
  }

  /**
   * Queues a write of the session as it will be then. Resolves when that has succeeded, or its failure was reported.
   * @param {Session} session
   */
  save(session) {
    let write = this.#queue.get(session);
    if (!write) {
      let resolve = () => {};
      const done = new Promise((settle) => (resolve = () => settle(undefined)));
      this.#queue.set(session, (write = { session, done, resolve, queuedAt: 0 }));
    }
    write.queuedAt = Date.now();
    this.#writing ??= this.#run();
    return write.done;
  }

  /** Writes the queue, and gives up at the first failure. */
  async close() {
    this.#isClosing = true;
    while (this.#writing) await this.#writing;
  }

  async #run() {
    this.#closeDelay.update(true);
    do {
      // Lets a connection handler finish its joins and set `socket.data`.
      await nextTurn();
      this.#owesReport ||= !this.#isClosing && this.#settings.rollcall.state !== "closed";
      const { writes, changes } = this.#takeBatch();
      const sessions = writes.map(({ session }) => session);
      const isDone = await this.#write(sessions, changes).catch((error) => this.#handleFailure(error, writes, changes));
      for (const write of writes) {
        if (isDone) this.#settle(write);
        else this.#requeue(write);
      }
    } while (this.#queue.size > 0);
    this.#writing = undefined;
    this.#owesReport = false;
    this.#closeDelay.update(false);
  }

  #takeBatch() {
    /** @type {Write[]} */
    const writes = [];
    /** @type {Change[]} */
    const changes = [];
    let bytes = 0;
    for (const write of this.#queue.values()) {
      if (writes.length === BATCH_SESSIONS || bytes > BATCH_BYTES) break;
      const { session, queuedAt } = write;
      this.#queue.delete(session);
      if (session.state === "lost" || (session.state !== "open" && queuedAt < Date.now() - this.#lifetimeMs)) {
        this.#settle(write);
        continue;
      }
      const change = this.#changeOf(session);
      bytes += change.set?.length ?? 0;
      writes.push(write);
      changes.push(change);
    }
    return { writes, changes };
  }

  /**
   * A session that cannot be saved is deleted, because an outdated one would be recovered with the wrong rooms.
   * @param {Session} session
   * @returns {Change}
   */
  #changeOf(session) {
    const target = { room: this.#settings.room, key: session.key };
    const content = !session.isRefused && this.#keeper.describe(session);
    if (!content) return { ...target, delete: true };
    try {
      const bytes = encode(content.saved);
      if (bytes.length > PART_BYTES) {
        throw new Error(`its rooms and data have ${bytes.length} bytes, the limit is ${PART_BYTES}`);
      }
      return { ...target, set: bytes.toString("base64"), ttl_s: content.ttl_s };
    } catch (error) {
      session.isRefused = true;
      this.#settings.report(
        adapterError("session_failed", `could not save the session of the socket ${session.sid}`, error),
      );
      return { ...target, delete: true };
    }
  }

  /**
   * @param {Session[]} sessions
   * @param {Change[]} changes
   * @returns {Promise<boolean>} False if the writes must be repeated.
   */
  async #write(sessions, changes) {
    try {
      if (sessions.length > 0) await this.#commit(sessions, changes);
      this.#isFailing = false;
      return true;
    } catch (error) {
      if (Object(error).code !== "conflict") throw error;
    }
    // An entry has expired or was claimed, or a write with an unknown outcome was applied.
    const entries = await Promise.all(sessions.map(({ key }) => this.read(key)));
    // Another process may have claimed and then deleted a missing one. The stream tells.
    if (sessions.some(({ revision }, at) => revision > 0 && !entries[at])) await this.#keeper.sync();
    for (const [at, session] of sessions.entries()) {
      const entry = entries[at];
      if (entry && entry.saved.owner !== session.owner) this.#keeper.onLost(session);
      else session.revision = entry?.revision ?? 0;
    }
    return false;
  }

  /**
   * @param {Session[]} sessions
   * @param {Change[]} changes
   */
  async #commit(sessions, changes) {
    const { rollcall, room } = this.#settings;
    const { revisions } = await rollcall.commit({
      conditions: sessions.map(({ key, revision }) => ({ room, key, revision })),
      changes,
    });
    for (const [at, session] of sessions.entries()) session.revision = changes[at].delete ? 0 : revisions[at];
  }

  /**
   * @param {unknown} error
   * @param {Write[]} writes
   * @param {Change[]} changes
   * @returns {Promise<boolean>} Whether to give up on these writes.
   */
  async #handleFailure(error, writes, changes) {
    // The saved sessions remain, as after a killed process.
    if (isClientClosed(this.#settings.rollcall, error)) {
      if (this.#owesReport) this.#settings.report(adapterError("session_failed", "could not save sessions", error));
      this.#owesReport = false;
      return true;
    }
    const isRetried = isTemporary(error) && !this.#isClosing;
    if (!isRetried || !this.#isFailing) {
      this.#settings.report(
        adapterError(isRetried ? "unavailable" : "session_failed", "could not save sessions", error),
      );
    }
    this.#isFailing = isRetried;
    if (!isTemporary(error)) {
      for (const { session } of writes) session.isRefused = true;
      return changes.every((change) => change.delete);
    }
    // An application that awaits `join` continues during an outage.
    for (const { resolve } of [...writes, ...this.#queue.values()]) resolve();
    if (this.#isClosing) {
      const abandoned = [...this.#queue.values()];
      this.#queue.clear();
      for (const write of abandoned) this.#settle(write);
    } else await pause();
    return !isRetried;
  }

  /** @param {Write} write */
  #requeue(write) {
    const newer = this.#queue.get(write.session);
    if (newer) newer.done.then(write.resolve);
    else this.#queue.set(write.session, write);
  }

  /** @param {Write} write */
  #settle({ session, resolve }) {
    if (!this.#queue.has(session)) this.#keeper.onSettled(session);
    resolve();
  }
}

/**
 * @typedef {{ room: string, key: string } & (
 *   { set: string, ttl_s: number, delete?: undefined } | { delete: true, set?: undefined }
 * )} Change
 */

/**
 * The recovery id is a credential, so a reader of the room's state must not learn it.
 * @param {string} nsp
 * @param {string} pid
 */
export const keyOf = (nsp, pid) =>
  `session/${createHash("sha256")
    .update(JSON.stringify([nsp, pid]))
    .digest("base64url")}`;

const BATCH_SESSIONS = 100;
/** With one more session, the keys and the conditions, a commit stays below 256 KiB. */
const BATCH_BYTES = 160_000;
