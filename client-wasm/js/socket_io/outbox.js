// The send queue of one process. It packs records into commits, and holds each record until the process has read it
// back.
//
// One commit is in flight at a time, so a retry cannot reorder records, and the records of a busy process share
// messages.

import { Buffer, nextTurn, sleep } from "./builtins.js";
import { CloseDelay } from "./close_delay.js";
import { EVENT, PART_BYTES, decode, encode, split } from "./codec.js";
import { adapterError, isClientClosed, isTemporary, pause } from "./errors.js";

/** @import { Settings } from "./channel.js" */
/** @import { AdapterRecord, Part } from "./codec.js" */
/** @typedef {{ id: number, record: AdapterRecord, bytes: Buffer }} Item */

export class Outbox {
  #settings;
  #name;
  #role;
  #onDrop;
  /** @type {Map<number, Item>} By id, oldest first. */
  #unread = new Map();
  #unreadBytes = 0;
  /** The unread records that are no requests. */
  #unreadPackets = 0;
  #closeDelay;
  /** @type {Map<string, { count: number, lastId: number }>} The unread records that select or exclude each room. */
  #naming = new Map();
  /** @type {Set<{ id: number, action: () => void }>} The calls of `afterRead`, oldest first. */
  #waiters = new Set();
  /** @type {Item[]} */
  #unpacked = [];
  #lastId = 0;
  #nextSeq = 0;
  /** @type {Promise<void> | undefined} */
  #sending;
  /** @type {{ id: number, resolve: () => void }[]} The calls of `flush`, each with its last record. */
  #flushes = [];
  #isStarted = false;
  #isClosing = false;
  /** @type {Error | undefined} Why nothing can be sent any more. */
  #end;
  /** The records that were dropped since the last report. */
  #dropped = 0;

  /**
   * @param {Settings} settings
   * @param {string} name This process's name in the room.
   * @param {"adapter" | "emitter"} role An emitter reads nothing, so its records count as read once they are stored.
   * @param {(id: number, error: Error) => void} onDrop
   */
  constructor(settings, name, role, onDrop) {
    this.#settings = settings;
    this.#name = name;
    this.#role = role;
    this.#onDrop = onDrop;
    this.#closeDelay = new CloseDelay(settings.rollcall);
  }

  get lastId() {
    return this.#lastId;
  }

  /**
   * Queues a record, and returns its id. It throws only if the record cannot be serialized.
   * @param {AdapterRecord} record
   */
  add(record) {
    const id = (record.id = ++this.#lastId);
    const item = { id, record, bytes: encode(record) };
    const { maxQueueBytes } = this.#settings;
    if (this.#end || this.#unreadBytes + item.bytes.length > maxQueueBytes) {
      this.#drop(
        [item],
        this.#end ??
          new Error(
            `${item.bytes.length} bytes do not fit into the send queue; emit less, or raise maxQueueBytes (${maxQueueBytes})`,
          ),
      );
      return id;
    }
    this.#unread.set(id, item);
    this.#unreadBytes += item.bytes.length;
    if (!record.wantsResponse) this.#unreadPackets++;
    for (const room of roomsNamedBy(record)) {
      this.#naming.set(room, { count: (this.#naming.get(room)?.count ?? 0) + 1, lastId: id });
    }
    this.#unpacked.push(item);
    this.#wake();
    this.#updateCloseDelay();
    return id;
  }

  /** Allows sending. Before the process has subscribed, it would miss its own records. */
  start() {
    this.#isStarted = true;
    this.#wake();
  }

  /** @param {number} id A record that was read back, or never will be. */
  remove(id) {
    const item = this.#unread.get(id);
    if (!item) return;
    this.#unreadBytes -= item.bytes.length;
    this.#unread.delete(id);
    for (const room of roomsNamedBy(item.record)) {
      const naming = this.#naming.get(room);
      if (naming && --naming.count === 0) this.#naming.delete(room);
    }
    if (!item.record.wantsResponse) this.#unreadPackets--;
    this.#updateCloseDelay();
  }

  /**
   * Returns the id of the last unread record whose recipients depend on a room.
   * @param {string} room
   */
  lastNaming(room) {
    return this.#naming.get(room)?.lastId;
  }

  /**
   * Whether no record up to `id` is unread.
   * @param {number} id
   */
  hasRead(id) {
    const [oldest = Infinity] = this.#unread.keys();
    return id < oldest;
  }

  /**
   * Runs `action` when the records that are unread now have been handled, and before the next one is.
   * @param {() => void} action
   * @returns {() => void} Cancels it.
   */
  afterRead(action) {
    const waiter = { id: this.#lastId, action };
    this.#waiters.add(waiter);
    return () => void this.#waiters.delete(waiter);
  }

  /** Call it after handling a removed record. */
  runWaiters() {
    for (const waiter of this.#waiters) {
      if (!this.hasRead(waiter.id)) break;
      this.#waiters.delete(waiter);
      waiter.action();
    }
  }

  /** After a gap, the records that have left may never be read back. */
  removeSent() {
    for (const id of this.#unread.keys()) if (id < (this.#unpacked[0]?.id ?? Infinity)) this.remove(id);
  }

  /**
   * The records that were not read back yet. The application may have changed a `value` since, so `read` returns the
   * original.
   * @returns {{ record: AdapterRecord, read: () => AdapterRecord }[]}
   */
  unread() {
    return [...this.#unread.values()].map(({ record, bytes }) => ({ record, read: () => decode(bytes) }));
  }

  /**
   * Waits for the records that are queued now, or for the first failure. Unlike `close`, it leaves them in the queue
   * then.
   */
  async flush() {
    if (this.#sending || this.#unpacked.length > 0) {
      await new Promise((resolve) => this.#flushes.push({ id: this.#lastId, resolve: () => resolve(undefined) }));
    }
  }

  /** Ends the calls of `flush` that wait only for records before this id. */
  endFlushes(before = Infinity) {
    while (this.#flushes[0]?.id < before) this.#flushes.shift()?.resolve();
  }

  /** @param {Error} error Why the queue and all later records are dropped. */
  stop(error) {
    this.#end = error;
    this.#drop(this.#unpacked.splice(0), error);
    this.endFlushes();
  }

  /** Sends the queue, and gives up at the first failure. */
  async close() {
    this.#isClosing = true;
    this.start();
    while (this.#sending) await this.#sending;
    this.#end ??= new Error("the Socket.IO server is closed");
    this.#updateCloseDelay();
  }

  /**
   * The client's `close` waits until each packet has been read back, or reported as dropped. It does not wait for a
   * request, which fails at its caller.
   */
  #updateCloseDelay() {
    const canProgress = !this.#end || this.#sending !== undefined;
    this.#closeDelay.update(this.#dropped > 0 || (this.#unreadPackets > 0 && canProgress));
  }

  #wake() {
    if (this.#isStarted && this.#unpacked.length > 0) this.#sending ??= this.#run();
  }

  async #run() {
    do {
      // Lets the emits of this turn of the event loop share a message.
      await nextTurn();
      if (this.#end) break;
      let size = 0;
      const count = this.#unpacked.findIndex(({ bytes }) => (size += bytes.length) > COMMIT_PARTS * PART_BYTES);
      const items = this.#unpacked.splice(0, count === -1 ? Infinity : Math.max(count, 1));
      const parts = split(Buffer.concat(items.map(({ bytes }) => bytes)), this.#nextSeq);
      this.#nextSeq += parts.length;
      try {
        while (parts.length > 0) await this.#publish(parts.splice(0, COMMIT_PARTS));
        if (this.#role === "emitter") for (const { id } of items) this.remove(id);
      } catch (error) {
        const isFinal = this.#isClosing || isClientClosed(this.#settings.rollcall, error);
        if (isFinal) this.#end ??= /** @type {Error} */ (error);
        this.#drop(
          this.#end ? items.concat(this.#unpacked.splice(0)) : items,
          this.#end ?? /** @type {Error} */ (error),
        );
      }
      this.endFlushes(this.#unpacked[0]?.id);
      if (count === -1 && this.#unpacked.length > 0) await sleep(LINGER_MS);
    } while (this.#unpacked.length > 0);
    this.#sending = undefined;
    this.endFlushes();
    this.#updateCloseDelay();
  }

  /** @param {Part[]} parts */
  async #publish(parts) {
    const { rollcall, room, report } = this.#settings;
    for (let retry = false; ; retry = true) {
      try {
        return await rollcall.commit({
          messages: parts.map((part) => ({
            room,
            event: EVENT,
            from: this.#name,
            data: retry ? { ...part, retry } : part,
          })),
        });
      } catch (error) {
        // If the client has closed, the channel is about to call `stop` with the cause.
        const isStopping = isClientClosed(rollcall, error);
        if (isStopping && this.#role === "emitter") throw error;
        if (this.#isClosing || this.#end || !(isStopping || isTemporary(error))) throw error;
        if (!retry && !isStopping) report(adapterError("unavailable", "packets are waiting for Rollcall", error));
        this.endFlushes();
        await pause();
      }
    }
  }

  /**
   * Reports once for a burst, and after `add` has returned the id.
   * @param {Item[]} items
   * @param {Error} cause
   */
  #drop(items, cause) {
    this.#dropped += items.length;
    for (const { id } of items) this.remove(id);
    this.#updateCloseDelay();
    queueMicrotask(() => {
      const packets = this.#dropped;
      this.#dropped = 0;
      if (packets > 0) {
        this.#settings.report(
          Object.assign(adapterError("not_sent", `could not send ${packets} packet(s)`, cause), { packets }),
        );
      }
      for (const { id } of items) this.#onDrop(id, cause);
      this.#updateCloseDelay();
    });
  }
}

/** @param {AdapterRecord} record */
const roomsNamedBy = ({ rooms = [], except = [] }) => rooms.concat(except);

/** This many full parts fit into a request of 256 KiB. */
const COMMIT_PARTS = 15;
/** A busy process waits this long for more records, because every server and process spends CPU time on each commit. */
const LINGER_MS = 3;
