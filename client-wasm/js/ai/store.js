// The producer's commits, over HTTP. Each requires the revision of the lease, so a producer that has lost it changes nothing.

import { TEMPORARY_CODES, failure } from "../arguments.js";
import { LEASE, STOP, SUMMARY, boundary, partKey } from "./log.js";
import { delay } from "./wait.js";

/** @import { RunApi } from "rollcall-client/ai" */
/** @import { Summary } from "./log.js" */
/** @typedef {{ key: string } & Record<string, unknown>} Item A condition or a change, without its room. */
/** @typedef {{ parts: number, length: number, bytes: number }} Tail The number of parts, and the size of the last one. */

export class RunStore {
  id = crypto.randomUUID();
  /** How much of the log is stored, in UTF-16 units. */
  stored = 0;
  #api;
  #ttlS;
  #leaseS;
  #startedAt = Date.now();
  #renewedAt = Date.now();
  /** The lease's revision, and the number of writes that its value counts. */
  #lease = { revision: 0, writes: 0 };
  /** @type {Tail} */
  #tail = { parts: 0, length: 0, bytes: 0 };

  /**
   * @param {RunApi} api
   * @param {string} room
   * @param {{ ttl_s: number, lease_s: number }} times
   */
  constructor(api, room, { ttl_s, lease_s }) {
    this.#api = api;
    this.room = room;
    this.#ttlS = ttl_s;
    this.#leaseS = lease_s;
  }

  /** Takes the lease, and deletes the previous run, so that a reload transfers only this one. */
  async start() {
    const { summary } = await readControl(this.#api, this.room);
    const previous = Array.from({ length: summary?.value.parts ?? 0 }, (_, index) => ({ key: partKey(index), delete: true }));
    const changes = [this.#renewal(0), this.#summary({ parts: 0, status: "active" }), { key: STOP, delete: true }, ...previous];
    try {
      [this.#lease.revision] = await commit(this.#api, this.room, [{ key: LEASE, revision: 0 }], changes);
    } catch (error) {
      if (codeOf(error) !== "conflict") throw error;
      throw Object.assign(failure("conflict", `another run is active in room ${this.room}; wait for its end, or stop it`), { field: "room" });
    }
  }

  /**
   * Renews the lease, and stores as much of the log as fits into one request. Returns false, without either, after a stop.
   * @param {string} log
   * @param {boolean} [isStoppable]
   */
  async write(log, isStoppable = true) {
    if (this.#secondsLeft() <= 1) throw failure("timeout", `the run has reached its ttl_s of ${this.#ttlS}; raise it`);
    const text = log.slice(this.stored, boundary(log, this.stored + WRITE_LENGTH));
    const { tail, appends } = this.#split(text);
    const writes = this.#lease.writes + 1;
    const conditions = [{ key: LEASE, revision: this.#lease.revision }, ...(isStoppable ? [{ key: STOP, revision: 0 }] : [])];
    const summary = tail.parts > this.#tail.parts ? [this.#summary({ parts: tail.parts, status: "active" })] : [];
    const revision = await this.#commitOnce(conditions, [this.#renewal(writes), ...summary, ...appends], writes);
    if (revision === undefined) return false;
    this.#lease = { revision, writes };
    this.#renewedAt = Date.now();
    this.#tail = tail;
    this.stored += text.length;
    return true;
  }

  /**
   * Records how the run ended, and releases the lease.
   * @param {Summary["status"]} status
   * @param {string} [error]
   */
  async finish(status, error) {
    const changes = [{ key: LEASE, delete: true }, { key: STOP, delete: true }, this.#summary({ parts: this.#tail.parts, status, error })];
    await commit(this.#api, this.room, [{ key: LEASE, revision: this.#lease.revision }], changes).catch((cause) => {
      throw this.#interruption(cause);
    });
  }

  /**
   * Returns the lease's new revision, or nothing after a stop. A few dozen runs would use up a subject's idempotency keys,
   * so this commit has none: a repetition fails its condition, and the lease shows whether an earlier attempt applied.
   * @param {Item[]} conditions
   * @param {Item[]} changes
   * @param {number} writes
   */
  async #commitOnce(conditions, changes, writes) {
    for (;;) {
      try {
        return await commit(this.#api, this.room, conditions, changes, { atMostOnce: true }).then(([revision]) => revision, async (error) => {
          if (codeOf(error) !== "conflict" || !error.field?.startsWith("conditions")) throw error;
          const { lease } = await readControl(this.#api, this.room);
          if (lease?.value.id !== this.id) throw this.#interruption(error);
          return lease.value.writes === writes ? lease.revision : undefined;
        });
      } catch (error) {
        if (!TEMPORARY_CODES.includes(codeOf(error))) throw error;
        if (Date.now() - this.#renewedAt > this.#leaseS * 1000) throw this.#interruption(error);
        await delay(RETRY_MS);
      }
    }
  }

  /** @param {string} text */
  #split(text) {
    let tail = this.#tail;
    /** @type {Item[]} */
    const appends = [];
    while (text !== "") {
      if (tail.parts === 0 || tail.length >= PART_LENGTH - 1) {
        if (tail.parts === MAX_PARTS) throw failure("too_large", `the run exceeds ${MAX_PARTS * PART_LENGTH} characters; store large results elsewhere`);
        // Only `set` gives a lifetime, and only `append` may exceed the room's `data_bytes`.
        appends.push({ key: partKey(tail.parts), set: "", ttl_s: this.#secondsLeft() + 1 });
        tail = { parts: tail.parts + 1, length: 0, bytes: 0 };
      }
      const append = text.slice(0, boundary(text, PART_LENGTH - tail.length));
      // The offset keeps an expired part from returning without a lifetime.
      appends.push({ key: partKey(tail.parts - 1), append, offset: tail.bytes });
      tail = { parts: tail.parts, length: tail.length + append.length, bytes: tail.bytes + new TextEncoder().encode(append).length };
      text = text.slice(append.length);
    }
    return { tail, appends };
  }

  /** @param {number} writes */
  #renewal(writes) {
    return { key: LEASE, set: { id: this.id, writes }, ttl_s: this.#leaseS };
  }

  /** @param {Omit<Summary, "id">} fields */
  #summary(fields) {
    return { key: SUMMARY, set: { id: this.id, ...fields }, ttl_s: this.#secondsLeft() };
  }

  #secondsLeft() {
    return Math.max(this.#ttlS - Math.floor((Date.now() - this.#startedAt) / 1000), 1);
  }

  /** @param {unknown} cause */
  #interruption(cause) {
    const why = codeOf(cause) === "conflict" ? `its lease expired or was deleted; call pipe() and finish onEnd within lease_s (${this.#leaseS})` : Object(cause).message;
    return failure("interrupted", `the run in room ${this.room} was interrupted: ${why}`, cause);
  }
}

/**
 * Asks the producer to stop, and waits until it has saved the answer or its lease has expired. From the request on, no
 * text is added.
 * @param {RunApi} api
 * @param {string} room
 * @param {string} [runId]
 */
export async function requestStop(api, room, runId) {
  for (let wasActive = false; ; wasActive = true) {
    const { summary, lease, stop } = await readControl(api, room);
    runId ??= lease?.value.id;
    if (!lease || lease.value.id !== runId) return wasActive;
    // The summary changes when a run starts or ends, so the request cannot reach a later run.
    const conditions = [{ key: SUMMARY, revision: summary?.revision ?? 0 }];
    if (stop) await delay(RETRY_MS);
    else await commit(api, room, conditions, [{ key: STOP, set: true, ttl_s: STOP_TTL_S }]).catch((error) => codeOf(error) === "conflict" || Promise.reject(error));
  }
}

/**
 * @param {RunApi} api
 * @param {string} room
 */
async function readControl(api, room) {
  /** @type {{ entries: { key: string, value: any, revision: number }[] }} */
  const { entries } = await api.getState({ room, prefix: SUMMARY });
  const [summary, lease, stop] = [SUMMARY, LEASE, STOP].map((key) => entries.find((entry) => entry.key === key));
  return { summary, lease, stop };
}

/**
 * @param {RunApi} api
 * @param {string} room
 * @param {Item[]} conditions
 * @param {Item[]} changes
 * @param {{ atMostOnce: true }} [options]
 */
async function commit(api, room, conditions, changes, options) {
  /** @type {(items: Item[]) => any[]} */
  const inRoom = (items) => items.map((item) => ({ room, ...item }));
  return (await api.commit({ conditions: inRoom(conditions), changes: inRoom(changes) }, options)).revisions;
}

/**
 * @param {unknown} error
 * @returns {string}
 */
export const codeOf = (error) => Object(error).code;

/** A UTF-16 unit takes up to 6 bytes in JSON. A value holds 128 KiB, and a request 256 KiB. */
const PART_LENGTH = 20_000;
export const WRITE_LENGTH = 2 * PART_LENGTH;
/** The next run deletes all parts in one commit, which has at most 1,000 changes. */
const MAX_PARTS = 900;
const RETRY_MS = 100;
const STOP_TTL_S = 60;
