// The retry decisions for one HTTP call: which server is next, when, and how the call ends. It performs no I/O.

import { failure } from "../common/arguments.js";

/** @import { Failure } from "../common/arguments.js" */
/** @import { Copies } from "./copies.js" */

/**
 * An HTTP request. Every attempt sends the same bytes.
 * @typedef {object} Call
 * @property {string} method
 * @property {string} path
 * @property {string} result The field that the result must have. A `200` without it comes from another program.
 * @property {string} [body]
 * @property {string} [key] The `Idempotency-Key`.
 * @property {number} [holdMs] How long a healthy server may wait before it responds.
 * @property {string} [doneCode] The error code that a retry gets if this write was already applied. If an earlier
 *   attempt may have been applied, this error counts as success with an empty result.
 * @property {boolean} [isRead] Whether the request changes nothing, although its method is not `GET`.
 * @property {boolean} [isStream] The result is `{ lines }`, which yields JSON Lines. Once they begin, nothing is retried.
 * @property {boolean} [isAtMostOnce] No attempt may follow one that a server may have applied.
 */

/** @param {Call} call */
export const isWrite = (call) => call.method !== "GET" && !call.isRead;

/** @param {number} timeoutMs */
export const firstAttemptMs = (timeoutMs) => Math.min(FIRST_ATTEMPT_MS, timeoutMs / 4);

/** The state of one call. The driver waits until `readyAt`, calls `begin`, tries `server`, and reports the result. */
export class Attempts {
  #call;
  #isWrite;
  #servers;
  #timeoutMs;
  #patienceMs;
  #copies;
  #sentAt = 0;
  #isQueued = false;
  #failures = 0;
  #mayBeApplied = false;
  /**
   * The last error that a server has reported about its archive storage. It is appended to the error message if the
   * call times out.
   */
  #cause = "";
  /** @type {Set<number>} */
  #misdirected = new Set();
  #error = failure("unreachable", "no server could be reached");

  /**
   * @param {Call} call
   * @param {{ servers: number, first: number, timeoutMs: number, copies: Copies }} settings
   * @param {number} now
   */
  constructor(call, { servers, first, timeoutMs, copies }, now) {
    this.server = first;
    this.readyAt = now;
    this.deadline = now + timeoutMs + (call.holdMs ?? 0);
    this.#call = call;
    this.#isWrite = isWrite(call);
    this.#copies = copies;
    this.#servers = servers;
    this.#timeoutMs = timeoutMs;
    this.#patienceMs = firstAttemptMs(timeoutMs);
  }

  /**
   * Starts an attempt and returns true, or postpones it and returns false. After `outcome_unknown`, the write may still
   * be in the cluster's queue, and a retry would add to the load. So such a retry waits until the client's limit on
   * retries (`#copies`) allows it, unless a write that was sent later has already succeeded.
   * @param {number} now
   */
  begin(now) {
    if (this.#isQueued && !this.#copies.hasServedSince(this.#sentAt) && !this.#copies.take(now)) {
      this.readyAt = now + this.#copies.periodMs / RECHECKS;
      return false;
    }
    this.#sentAt = now;
    this.#isQueued = false;
    return true;
  }

  /**
   * How much longer to wait for an overdue response before asking again. With 0, the attempt ends.
   * @param {number} now
   */
  extension(now) {
    const copies = this.#copies;
    if (now >= this.deadline || copies.hasFailed(now, this.server, this.#sentAt) || copies.take(now)) return 0;
    return Math.min(copies.periodMs / RECHECKS, this.deadline - now);
  }

  /**
   * How long the next attempt may take. A request that cannot be repeated gains nothing by giving up early.
   * @param {number} now
   */
  timeLimit(now) {
    const limit = this.#call.isAtMostOnce ? Infinity : this.#patienceMs + (this.#call.holdMs ?? 0);
    return Math.max(Math.min(limit, this.deadline - now), 1);
  }

  /**
   * The `Prefer` header, which makes a server that waits for its archive respond before the attempt ends.
   * @param {number} now
   */
  preference(now) {
    return `wait=${Math.min(Math.floor(this.timeLimit(now) / 2000), 60)}`;
  }

  /**
   * Records an attempt that got no response from Rollcall, and chooses the next server.
   * @param {number} now
   * @param {string} why
   * @param {"unsent" | "lost" | "timeout"} kind
   */
  handleFailure(now, why, kind) {
    this.#mayBeApplied ||= kind !== "unsent" && this.#isWrite;
    if (kind === "timeout") this.#patienceMs *= 2;
    if (kind === "lost" && this.#call.isAtMostOnce) this.#error = failure("outcome_unknown", why);
    else if (kind !== "unsent") {
      this.#error = failure("timeout", `no response within ${this.#timeoutMs} ms: ${why}${this.#cause}`);
    } else if (this.#error.code === "unreachable") {
      this.#error = failure("unreachable", `no server could be reached: ${why}`);
    }
    const failed = this.server;
    const overtaker = this.#copies.overtaker(this.#sentAt) ?? failed;
    this.#nextServer(now);
    if (kind === "timeout" && overtaker !== failed) this.server = overtaker;
  }

  /**
   * Returns the result, or nothing to try again. Throws an error that no retry can fix.
   * @param {number} now
   * @param {string} server
   * @param {number} status
   * @param {string} body
   * @returns {Record<string, any> | undefined}
   */
  handleResponse(now, server, status, body) {
    const payload = readObject(body);
    this.#copies.handleResponse(now, this.server);
    if (status === 200 && (payload[this.#call.result] ?? null) !== null) {
      this.#copies.handleSuccess(this.server, this.#sentAt);
      return payload;
    }
    const { code, message, field, reason, retry, retry_after_ms } = payload;
    if (typeof code !== "string" || typeof message !== "string" || typeof retry !== "boolean") {
      return void this.#handleForeign(now, server, status);
    }
    if (status === 405 || reason === "unknown_route") {
      const request = `${this.#call.method} ${this.#call.path.split("?")[0]}`;
      throw failure("unknown_type", `${server} does not support ${request}; check the URL, or upgrade the server`);
    }
    this.#error = Object.assign(
      failure(code, message),
      field && { field },
      reason && { reason },
      retry_after_ms && { retry_after_ms },
    );
    this.#isQueued = code === "outcome_unknown";
    // Room data that the request needs was moved to the archive (disk or object storage), and is lost there. Do not
    // retry: nothing was applied, and every server would return the same error.
    if (reason === "archive_damaged") throw this.#error;
    this.#mayBeApplied ||= (UNCERTAIN_CODES.includes(code) || (retry && reason === "partly_applied")) && this.#isWrite;
    if (this.#mayBeApplied && code === this.#call.doneCode) return {};
    // All servers pass writes to the same leader, so another server would not help. The random factor spreads the
    // retries of calls that were refused together.
    if (reason === "write_backlog") this.#wait(now, (retry_after_ms ?? 0) * (1 + Math.random() / 2));
    // After `rate_limited`, wait and retry on the same server, because moving to another would evade the rate limit.
    else if (code === "rate_limited") this.readyAt = now + Math.max(retry_after_ms ?? 0, SHORTEST_DELAY_MS);
    else if (reason === "archive_pending" || reason === "archive_unreachable") {
      this.#waitForArchive(now, reason, retry_after_ms ?? 0);
    } else if (retry || status === 408 || status >= 500) this.#nextServer(now);
    else throw this.#error;
    return undefined;
  }

  /** @param {number} now */
  isOver(now) {
    return Math.max(now, this.readyAt) >= this.deadline || (this.#mayBeApplied && Boolean(this.#call.isAtMostOnce));
  }

  /**
   * The error of the call. It never claims that a write was refused if an earlier attempt may have applied it.
   * @param {Failure} [refusal]
   */
  finalError(refusal) {
    if (!this.#mayBeApplied) return refusal ?? this.#error;
    const subject = this.#error.code === "overloaded" ? "an earlier attempt" : "the request";
    if (!refusal) {
      return failure(
        this.#error.code === "timeout" ? "timeout" : "outcome_unknown",
        `${this.#error.message}; ${subject} may have been applied`,
      );
    }
    // An operator may have lowered the room's size limit (`data_bytes`) between two attempts. So `too_large` for a
    // retry does not prove that the earlier attempt was refused too.
    const isOfRule = refusal.code === "too_large" && /\b(?:set|data)$/.test(refusal.field ?? "");
    return CONTENT_CODES.includes(refusal.code) && !isOfRule
      ? refusal
      : failure("outcome_unknown", `${refusal.message}; an earlier attempt may have been applied`);
  }

  /**
   * Schedules a retry on the same server, which is still fetching from the archive, unless it cannot reach it.
   * @param {number} now
   * @param {string} reason
   * @param {number} afterMs
   */
  #waitForArchive(now, reason, afterMs) {
    // If this server cannot reach the archive, try the next server. The cause may be this server's own storage
    // credentials or network route.
    if (reason === "archive_unreachable") this.server = (this.server + 1) % this.#servers;
    this.#cause = `; a server last reported: ${this.#error.message.split(";")[0]}`;
    this.#wait(now, afterMs);
  }

  /**
   * Delays a retry, or gives up if too little time would remain for it. The server may wait before it responds, and a
   * retry that is unanswered at the deadline would end the call with `timeout` instead of the server's error.
   * @param {number} now
   * @param {number} afterMs
   */
  #wait(now, afterMs) {
    this.readyAt = now + Math.max(afterMs, SHORTEST_DELAY_MS);
    if (this.deadline - this.readyAt < 2 * SHORTEST_WAIT_MS) this.readyAt = this.deadline;
  }

  /**
   * Handles a response that came from a proxy or another program instead of a Rollcall server.
   * @param {number} now
   * @param {string} server
   * @param {number} status
   */
  #handleForeign(now, server, status) {
    const why = `${server} returned HTTP ${status} without a Rollcall response`;
    if (status < 500 && status !== 408 && status !== 429) this.#misdirected.add(this.server);
    this.handleFailure(now, why, status >= 500 || (status >= 200 && status < 300) ? "lost" : "unsent");
    if (this.#misdirected.size === this.#servers) {
      throw failure("unreachable", `${why}; check the URL`);
    }
  }

  /** @param {number} now */
  #nextServer(now) {
    this.#failures += 1;
    this.server = (this.server + 1) % this.#servers;
    this.readyAt = now;
    if (this.#failures % this.#servers > 0) return;
    const longest = Math.min(SHORTEST_DELAY_MS * 2 ** (this.#failures / this.#servers - 1), LONGEST_DELAY_MS);
    this.readyAt += Math.min(SHORTEST_DELAY_MS + Math.random() * (longest - SHORTEST_DELAY_MS), this.#timeoutMs / 8);
  }
}

/**
 * @param {string} text
 * @returns {Record<string, any>}
 */
function readObject(text) {
  try {
    return Object(JSON.parse(text));
  } catch {
    return {};
  }
}

/** The first attempt gets this long, or a quarter of the timeout. Each attempt that times out doubles it. */
const FIRST_ATTEMPT_MS = 2000;
/** How long a server waits for its archive even with `Prefer: wait=0`. */
const SHORTEST_WAIT_MS = 150;
/** How many times a call checks the retry budget (`Copies`) in the time that the budget takes to earn one retry. */
const RECHECKS = 10;
const SHORTEST_DELAY_MS = 100;
const LONGEST_DELAY_MS = 5000;
const UNCERTAIN_CODES = ["outcome_unknown", "internal"];
/**
 * The errors that prove that no attempt was applied, because the retry of an applied request does not get them. The
 * exception is a `too_large` that the room's `data_bytes` limit may have caused.
 */
const CONTENT_CODES = ["conflict", "invalid_argument", "too_large"];
