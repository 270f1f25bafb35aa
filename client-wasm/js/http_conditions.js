// What a polling client knows about its network. Its connections share this, so that a new one also repeats a request
// soon.
//
// A late request was either lost at a frozen server or delayed by a slow line. One late attempt, the witness, stays in
// flight to decide: the line is slow if it is answered, and loses requests if a later one is answered first.

/** @import { Attempt, HttpRequests } from "./http_requests.js" */

export class Conditions {
  /** @type {number | undefined} The smoothed round trip. */
  roundTripMs;
  /** @type {Attempt | undefined} */
  witness;
  /** @type {HttpRequests | undefined} The connection that opened last. */
  newest;
  #failedAt = -Infinity;
  #lateAt = -Infinity;
  /** The number of late attempts in the current series. */
  #seriesLength = 0;
  #lostAt = -Infinity;
  #quickOpenAt = -Infinity;

  /** The time after which a small request is late. */
  get timeoutMs() {
    return this.roundTripMs === undefined ? FIRST_TIMEOUT_MS : Math.max(MIN_TIMEOUT_MS, 3 * this.roundTripMs);
  }

  /** A response within this time rules out a slow line. */
  get quickMs() {
    return Math.min(Math.max(MIN_QUICK_MS, this.timeoutMs), MAX_QUICK_MS);
  }

  /** The pause between a stalled connection's repeats. It lets a replacement open and answer, despite some losses. */
  get pauseMs() {
    return Math.max(MIN_PAUSE_MS, 8 * this.timeoutMs);
  }

  /** Whether a request failed, or was late or lost, recently. */
  get isTroubled() {
    return performance.now() < Math.max(this.#failedAt, this.#lateAt, this.#lostAt) + RECENT_MS;
  }

  /** Whether a request was lost recently, as opposed to delayed. */
  get isLossy() {
    return performance.now() < this.#lostAt + RECENT_MS;
  }

  /**
   * Whether a slow line may explain the attempt that has just become late. In a long series of losses, witnesses would
   * only use up the HTTP connections.
   * @param {Attempt} late
   */
  needsWitness({ count }) {
    return !this.isLossy || (count === 0 && this.#seriesLength <= SHORT_SERIES);
  }

  /**
   * The witness was answered, so the line is slow and has lost nothing.
   * @param {number} tookMs
   */
  handleOnset(tookMs) {
    this.roundTripMs = tookMs;
    this.#lostAt = -Infinity;
  }

  /** An error is no evidence of a frozen server: a server also closes connections that a slow line leaves unused. */
  handleFailure() {
    this.#failedAt = performance.now();
  }

  /** @param {Attempt} attempt */
  handleLate({ startedAt }) {
    if (performance.now() > this.#lateAt + SERIES_MS + this.timeoutMs) this.#seriesLength = 0;
    this.#seriesLength++;
    this.#lateAt = performance.now();
    if (startedAt < this.#quickOpenAt) this.handleLoss();
  }

  /** A slow line would also have delayed the connection that replaces a late one. */
  handleQuickOpen() {
    this.#quickOpenAt = performance.now();
    if (performance.now() < this.#lateAt + REPLACEMENT_MS) this.handleLoss();
  }

  handleLoss() {
    this.#lostAt = performance.now();
    this.witness?.controller.abort();
  }

  /**
   * @param {number} tookMs
   * @param {number} allowanceMs An upload takes an unknown part of this, so its duration only bounds the round trip.
   */
  addSample(tookMs, allowanceMs) {
    const known = this.roundTripMs ?? tookMs;
    const sample = Math.min(tookMs, Math.max(known, tookMs - allowanceMs));
    // While requests get lost, the others wait for a free HTTP connection and its handshakes.
    const weight = this.isLossy && sample > known ? 1 / 16 : 1 / 4;
    this.roundTripMs = known + weight * (sample - known);
  }
}

/** A connection that opens this soon after a late attempt is its replacement. */
const REPLACEMENT_MS = 5000;
/** Late attempts with shorter pauses between them are one series. */
const SERIES_MS = 5000;
/** One lost request, and the first that congestion delays. */
const SHORT_SERIES = 2;
const MIN_QUICK_MS = 1000;
const MAX_QUICK_MS = 3000;
const MIN_PAUSE_MS = 2000;
const RECENT_MS = 15_000;
const FIRST_TIMEOUT_MS = 1000;
/** One repeat fits into the time after which the session counts a response as late. */
const MIN_TIMEOUT_MS = 150;
