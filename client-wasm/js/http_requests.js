// Makes the POST requests of one polling connection, and repeats those that fail or are late.
//
// Behind a load balancer, any request may reach a frozen server, so a late one is repeated soon. But the network may
// only be slow, so one late attempt stays in flight beside the newest, and the first response wins. Other late attempts
// are aborted, because on HTTP/1.1 all tabs share six connections, which a frozen server would use up.

import { readBody } from "./http_body.js";

/** @typedef {{ kind: "open" | "poll" | "send", body: Uint8Array<ArrayBuffer>, waitMs: number }} Content */
/**
 * `count` is the number of earlier attempts.
 * @typedef {Content & { controller: AbortController, count: number, startedAt: number, response: Promise<Response> }}
 *   Attempt
 */
/**
 * `stalled`: several attempts in a row were late. `slow`: a response took long. `onset`: that response is the first to
 * reveal a slow line.
 * @typedef {"stalled" | "slow" | "onset"} Delay
 */
/**
 * `maxFailures` is the number of errors after which a request fails.
 * @typedef {{ conditions: import("./http_conditions.js").Conditions, maxFailures?: number }} Options
 */

export class HttpRequests {
  /** The duration of the latest request that did not wait at the server, or that revealed a slow line. */
  latestMs = 0;
  #url;
  #conditions;
  #maxFailures;
  #onDelay;
  #isStopped = false;
  /** The number of late polls and sends since the latest response. */
  #lateCount = 0;
  /** @type {Set<Attempt>} */
  #inFlight = new Set();
  /** @type {Map<() => void, Attempt | undefined>} Ends the wait for an attempt, or a pause. */
  #expiries = new Map();
  /** @type {Promise<unknown> | undefined} Holds back the poll for a moment at the onset of congestion. */
  #onset;

  /**
   * @param {string} url
   * @param {(delay: Delay) => void} onDelay
   * @param {Options} options
   */
  constructor(url, onDelay, { conditions, maxFailures = MAX_FAILURES }) {
    this.#url = url;
    this.#onDelay = onDelay;
    this.#conditions = conditions;
    this.#maxFailures = maxFailures;
  }

  /**
   * Resolves to the response body, or to nothing if the connection is lost. Lateness alone never ends a request: the
   * owner decides when to call `stop`.
   * @param {() => Content} prepare
   * @param {(start: Uint8Array) => void} [onProgress] Receives the growing start of a large body.
   */
  async request(prepare, onProgress) {
    /** @type {Attempt[]} */
    let attempts = [];
    let failures = 0;
    for (let count = 0; failures < this.#maxFailures && !this.#isStopped; count++) {
      this.#abort(attempts.splice(this.#keep(attempts[0]) ? 1 : 0));
      let settled = this.#shouldPause() ? await this.#race(attempts, this.#conditions.pauseMs) : undefined;
      if (this.#lacksConnections && prepare().kind === "poll") await this.#yieldToSend();
      if (this.#isStopped) break;
      if (!settled) {
        const attempt = this.#start(prepare(), count);
        attempts.push(attempt);
        settled = await this.#race(attempts, attempt.waitMs + this.#limitMs(count), attempt);
      }
      if (this.#isStopped) break;
      if (!settled) {
        this.#handleLate(attempts[0]);
        continue;
      }
      try {
        const response = await settled.response;
        // A server of an older release answers 405.
        if (response.status < 500 && response.status !== 405) {
          const delay = response.ok ? this.#measure(settled, attempts) : undefined;
          this.#abort(attempts.splice(0).filter((other) => other !== settled));
          const body = await readBody(response, settled.controller, response.ok ? onProgress : undefined);
          if (!response.ok) return undefined;
          this.#handleResponse(delay);
          if (settled.kind === "poll") this.#repeatOvertaken(settled);
          return body;
        }
        await readBody(response, settled.controller);
      } catch {
        // The offsets make it safe to repeat the request.
      } finally {
        this.#forget(settled);
      }
      attempts = attempts.filter((other) => other !== settled);
      this.#conditions.handleFailure();
      await sleep(failures++ * PAUSE_MS);
    }
    this.#abort(attempts);
    return undefined;
  }

  /** Returns a function that repeats the long poll which is now in flight, unless it has ended by then. */
  watchLongPoll() {
    return [...this.#expiries].find(([, attempt]) => attempt?.waitMs === LONG_WAIT_MS)?.[0];
  }

  /**
   * Makes a request that outlives the page and `stop`, and is not repeated.
   * @param {Uint8Array<ArrayBuffer>} body
   */
  sendLast(body) {
    const controller = new AbortController();
    const timer = setTimeout(() => controller.abort(), 2 * this.#conditions.timeoutMs + uploadMs(body.length));
    this.#post(body, { signal: controller.signal, keepalive: true })
      .catch(() => {})
      .then(() => clearTimeout(timer));
  }

  stop() {
    this.#isStopped = true;
    this.#abort([...this.#inFlight]);
    for (const expire of this.#expiries.keys()) expire();
  }

  /**
   * Decides whether a late attempt stays in flight beside its repeat.
   * @param {Attempt | undefined} late
   */
  #keep(late) {
    if (!late || late.waitMs === LONG_WAIT_MS) return false;
    if (late.kind === "open") return this.#conditions.roundTripMs === undefined;
    // Only a large send that completes can reveal a slow uplink.
    if (isLarge(late)) return true;
    if (this.#onset) return false;
    if (this.#conditions.needsWitness(late)) this.#conditions.witness ??= late;
    return this.#conditions.witness === late;
  }

  /**
   * @param {Content} content
   * @param {number} count
   */
  #start(content, count) {
    const controller = new AbortController();
    const response = this.#post(content.body, { signal: controller.signal });
    const attempt = { ...content, controller, count, startedAt: performance.now(), response };
    this.#inFlight.add(attempt);
    return attempt;
  }

  /** Whether HTTP connections are scarce, or slow to open. */
  get #lacksConnections() {
    return this.#conditions.isLossy || this.latestMs > FAST_SEND_MS;
  }

  /**
   * Gives an idle HTTP connection to the send, whose response also carries output. While losses make connections
   * scarce, the poll waits for that attempt to end.
   */
  async #yieldToSend() {
    // Even without an onset, this lets the send of the same task start.
    await this.#onset;
    const { isLossy, witness } = this.#conditions;
    const send = [...this.#inFlight].find((it) => it.kind === "send" && !isLarge(it));
    if (isLossy && !witness) await send?.response.catch(() => {});
  }

  /** Whether a repeat would probably only take an HTTP connection from a replacement, or from another tab. */
  #shouldPause() {
    const { isLossy, newest, witness } = this.#conditions;
    if (isLossy) return this.#lateCount > 0 && newest !== undefined && newest !== this && !newest.#isStopped;
    return this.#lateCount >= SUSPICIOUS_ATTEMPTS && witness !== undefined && this.#inFlight.has(witness);
  }

  /** @param {Attempt} attempt */
  #handleLate(attempt) {
    if (this.#onset) return;
    this.#conditions.handleLate(attempt);
    if (attempt.kind === "open") return;
    this.#lateCount++;
    const limit = this.#conditions.isLossy ? STALLED_ATTEMPTS : SUSPICIOUS_ATTEMPTS;
    if (this.#lateCount >= limit) this.#onDelay("stalled");
  }

  /**
   * Ends the pauses. At the onset of congestion, aborts have closed every HTTP connection but that of this response,
   * and a new one takes two more round trips. A send gets this connection, because its response also carries output.
   * @param {Delay} [delay]
   */
  #handleResponse(delay) {
    this.#lateCount = 0;
    if (delay === "onset") this.#onset = sleep(PAUSE_MS).then(() => (this.#onset = undefined));
    for (const [expire, attempt] of this.#expiries) if (!attempt || delay === "onset") expire();
    if (delay) this.#onDelay(delay);
  }

  /** Whether a late send is presumed lost. If the uplink is slow after all, this costs a few copies of one send. */
  get #isHasty() {
    return this.#conditions.isLossy && this.latestMs < this.#conditions.quickMs;
  }

  /**
   * Repeats a send that a later poll has waited for in vain. A recent one may still be opening its HTTP connection.
   * @param {Attempt} poll
   */
  #repeatOvertaken({ startedAt, waitMs }) {
    if (!this.#isHasty || performance.now() < startedAt + waitMs) return;
    const latestStart = Math.min(startedAt, performance.now() - this.#conditions.timeoutMs);
    for (const [expire, send] of this.#expiries) {
      if (send && send.startedAt <= latestStart && send.count < QUICK_ATTEMPTS) expire();
    }
  }

  /**
   * The time after which an attempt is late, besides its wait at the server.
   * @param {number} count The number of earlier attempts.
   */
  #limitMs(count) {
    // A poll shares the uplink with the send.
    const bytes = Math.max(...[...this.#inFlight].map(({ body }) => body.length));
    const allowanceMs = uploadMs(bytes) / (this.#isHasty ? LOSSY_SPEEDUP : 1);
    const quickAttempts = this.#conditions.isLossy ? LOSSY_QUICK_ATTEMPTS : QUICK_ATTEMPTS;
    return (this.#conditions.timeoutMs + allowanceMs) * 2 ** Math.max(0, count + 1 - quickAttempts);
  }

  /**
   * Resolves to the first attempt that gets a response or fails, or to nothing after `limitMs`.
   * @param {Attempt[]} attempts
   * @param {number} limitMs
   * @param {Attempt} [newest] The attempt that is then late. A pause has none.
   * @returns {Promise<Attempt | undefined>}
   */
  #race(attempts, limitMs, newest) {
    return new Promise((resolve) => {
      /** @param {Attempt} [settled] */
      const end = (settled) => {
        clearTimeout(timer);
        this.#expiries.delete(expire);
        resolve(settled);
      };
      const expire = () => end();
      const timer = setTimeout(expire, limitMs);
      this.#expiries.set(expire, newest);
      for (const attempt of attempts) attempt.response.catch(() => {}).then(() => end(attempt));
    });
  }

  /**
   * @param {Attempt} winner
   * @param {Attempt[]} attempts All attempts of its request that are in flight, the oldest first.
   * @returns {Delay | undefined}
   */
  #measure(winner, attempts) {
    const conditions = this.#conditions;
    const allowanceMs = uploadMs(winner.body.length);
    const tookMs = performance.now() - winner.startedAt;
    const isWitness = winner === conditions.witness;
    if (isWitness) conditions.witness = undefined;
    if (winner.kind === "open") conditions.newest = this;
    if (tookMs < conditions.quickMs) {
      if (winner.kind === "open") conditions.handleQuickOpen();
      if (winner !== attempts[0]) conditions.handleLoss();
    }
    // A slow line keeps the order of requests.
    const { witness } = conditions;
    if (witness && witness.startedAt + witness.waitMs < winner.startedAt) conditions.handleLoss();
    if (winner.waitMs === 0) {
      this.latestMs = tookMs;
      conditions.addSample(tookMs, allowanceMs);
    }
    if (tookMs - winner.waitMs - allowanceMs <= FAST_SEND_MS) return undefined;
    if (!isWitness) return winner.waitMs === 0 ? "slow" : undefined;
    this.latestMs = tookMs;
    conditions.handleOnset(tookMs);
    return "onset";
  }

  /** @param {Attempt[]} attempts */
  #abort(attempts) {
    for (const attempt of attempts) {
      attempt.controller.abort();
      this.#forget(attempt);
    }
  }

  /** @param {Attempt} attempt */
  #forget(attempt) {
    this.#inFlight.delete(attempt);
    if (this.#conditions.witness === attempt) this.#conditions.witness = undefined;
  }

  /**
   * @param {Uint8Array<ArrayBuffer>} body
   * @param {RequestInit} options
   */
  async #post(body, options) {
    // A redirect would take the id elsewhere.
    return fetch(this.#url, { ...options, method: "POST", body, redirect: "error" });
  }
}

/**
 * How much longer than a small request a body may take.
 * @param {number} bytes
 */
function uploadMs(bytes) {
  return Math.max(0, Math.min(bytes, SLOW_SEND_BYTES) - SMALL_BYTES) * MS_PER_BYTE;
}

/** @param {Attempt} attempt */
const isLarge = ({ body }) => uploadMs(body.length) > FAST_SEND_MS;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export const LONG_WAIT_MS = 25_000;
/**
 * The largest send on an uplink that is not known to be fast. The server reports progress only between sends, and the
 * session waits for that as long as 16 KiB take.
 */
export const SLOW_SEND_BYTES = 12 * 1024;
/** The slowest supported uplink, 4 kB/s, with a margin. */
const MS_PER_BYTE = 0.3;
const SMALL_BYTES = 256;
/** A send that takes longer shows a slow uplink. */
export const FAST_SEND_MS = 1000;
/** While requests get lost, a late upload is probably lost too, so timeouts assume an uplink this much faster. */
const LOSSY_SPEEDUP = 8;
/** These are probably late by the load balancer's choice. Later ones suggest the network, so their timeouts double. */
const QUICK_ATTEMPTS = 3;
const LOSSY_QUICK_ATTEMPTS = 5;
/** After this many late attempts, a new connection shows whether requests get lost, which releases the witness. */
const SUSPICIOUS_ATTEMPTS = 2;
/** While requests are known to get lost, it takes this many to suspect the connection's own server. */
const STALLED_ATTEMPTS = 6;
const MAX_FAILURES = 6;
const PAUSE_MS = 50;
