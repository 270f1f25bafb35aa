// Generates sends in a closed or an open loop, for any system, and counts their outcomes.

import { sleep } from "../socket_io/systems.mjs";

/** @typedef {(text: string) => Promise<unknown>} Send Resolves when the system acknowledges the message. */

/** The default timeout of Rollcall's client. */
export const DEADLINE_MS = 5000;

export class Load {
  /** @type {Record<string, number>} Sends by outcome: `ok`, `late`, or an error code. */
  outcomes = { ok: 0 };
  /** @type {number[]} Timely acknowledgements in each second. */
  timeline = [];
  /** When the last unsuccessful send was due, in milliseconds from the start. */
  lastFailureMs = 0;
  /** How far the generator fell behind its schedule. */
  maxLagMs = 0;
  /** @type {number[]} */
  #latencies = [];
  /** @type {Set<Promise<void>>} Bounded by the rate and the clients' timeout. */
  #pending = new Set();
  #startedAt = performance.now();
  #scheduledMs = 0;
  #sent = 0;
  #users;
  #text;

  /**
   * @param {Send[]} users They take turns.
   * @param {number} [bytes] The size of each message.
   */
  constructor(users, bytes = 200) {
    this.#users = users;
    this.#text = "x".repeat(bytes);
  }

  async sendOnceEach() {
    await Promise.all(this.#users.map(() => this.#send(this.#elapsedMs())));
  }

  /**
   * @param {number} length
   * @param {number} seconds
   */
  async keepPending(length, seconds) {
    const loop = async () => {
      while (this.#elapsedMs() < seconds * 1000) await this.#send(this.#elapsedMs());
    };
    await Promise.all(Array.from({ length }, loop));
  }

  /**
   * Continues the schedule at `rate` sends a second, whatever the responses.
   * @param {number} rate
   * @param {number} seconds
   */
  async offer(rate, seconds) {
    const endMs = this.#scheduledMs + seconds * 1000;
    while (this.#scheduledMs < endMs) {
      await sleep(5);
      const nowMs = this.#elapsedMs();
      this.maxLagMs = Math.max(this.maxLagMs, nowMs - this.#scheduledMs);
      for (; this.#scheduledMs < Math.min(nowMs, endMs); this.#scheduledMs += 1000 / rate) {
        const send = this.#send(this.#scheduledMs).finally(() => this.#pending.delete(send));
        this.#pending.add(send);
      }
    }
  }

  /**
   * Timely acknowledgements per second, between two whole seconds.
   * @param {number} from
   * @param {number} to
   */
  goodput(from, to) {
    return Math.round(this.timeline.slice(from, to).reduce((sum, count) => sum + count, 0) / (to - from));
  }

  /** Waits for the pending sends, and summarizes the run. */
  async finish() {
    await Promise.all(this.#pending);
    const sorted = Float64Array.from(this.#latencies).sort();
    return {
      sent: this.#sent,
      outcomes: this.outcomes,
      p50Ms: Math.round(sorted[Math.floor(sorted.length * 0.5)]),
      p99Ms: Math.round(sorted[Math.floor(sorted.length * 0.99)]),
      generatorLagMs: Math.round(this.maxLagMs),
      eachSecond: Array.from(this.timeline, (count) => count ?? 0).join(" "),
    };
  }

  /** @param {number} dueMs */
  async #send(dueMs) {
    const outcome = await this.#users[this.#sent++ % this.#users.length](this.#text).then(
      () => (this.#elapsedMs() - dueMs <= DEADLINE_MS ? "ok" : "late"),
      (error) => error.code ?? error.message,
    );
    this.outcomes[outcome] = (this.outcomes[outcome] ?? 0) + 1;
    if (outcome === "ok") {
      const second = Math.floor(this.#elapsedMs() / 1000);
      this.timeline[second] = (this.timeline[second] ?? 0) + 1;
      this.#latencies.push(this.#elapsedMs() - dueMs);
    } else {
      this.lastFailureMs = Math.max(this.lastFailureMs, dueMs);
      // A client that fails at once must not starve the event loop.
      await sleep(0);
    }
  }

  #elapsedMs() {
    return performance.now() - this.#startedAt;
  }
}
