// Decides how often providers may send, so that all documents of a client together stay within its rate limits.

/** A token bucket that serves its callers in turn. */
class Bucket {
  #intervalMs;
  #burst;
  #fullAt = 0;

  /**
   * @param {number} tokensPerS
   * @param {number} burst
   */
  constructor(tokensPerS, burst) {
    this.#intervalMs = 1000 / tokensPerS;
    this.#burst = burst;
  }

  /** Takes tokens, and returns the milliseconds until they are valid. */
  reserve(tokens = 1) {
    const now = performance.now();
    this.#fullAt = Math.max(this.#fullAt, now) + tokens * this.#intervalMs;
    return this.#fullAt - now - this.#burst * this.#intervalMs;
  }
}

/** What the providers of one client share. */
export class Budget {
  commits = new Bucket(COMMITS_PER_S, COMMIT_BURST);
  reports = new Bucket(REPORTS_PER_S, REPORT_BURST);
  /** The tokens of the awareness messages that await their response. */
  inFlight = 0;
  acceptedAt = -Infinity;
  #backoffMs = 0;
  #droppedAt = -Infinity;

  /** @param {object} client */
  static of(client) {
    const budget = BUDGETS.get(client) ?? new Budget();
    BUDGETS.set(client, budget);
    return budget;
  }

  /** The pause that dropped awareness messages impose on each document. Edits use the same `user_bytes_s`. */
  get backoffMs() {
    return this.#backoffMs / 2 ** ((performance.now() - this.#droppedAt) / BACKOFF_HALF_LIFE_MS);
  }

  /** @param {number} sentAt Messages that were in flight together count once. */
  handleDrop(sentAt) {
    if (sentAt <= this.#droppedAt) return;

    // A rate limit admits some messages. If none is admitted, a longer pause would only delay the recovery.
    const growth = this.acceptedAt > this.#droppedAt ? 2 : 1;
    this.#backoffMs = Math.min(Math.max(growth * this.backoffMs, MIN_BACKOFF_MS), MAX_PAUSE_MS);
    this.#droppedAt = performance.now();
  }

  /** Drops during an outage say nothing about the limits. */
  handleReconnect() {
    this.#backoffMs = 0;
    this.#droppedAt = performance.now();
  }
}

/** Times the awareness messages of one document. */
export class AwarenessPace {
  sentAt = -Infinity;
  budget;
  #fixedPauseMs;
  /** The cost of the last accepted message, which stands in for that of the next. */
  #tokens = 1;
  /** @type {number | undefined} When the tokens that were reserved for the next message are valid. */
  #turnAt;

  /**
   * @param {Budget} budget
   * @param {number | undefined} fixedPauseMs Without it, the pause follows the room's size.
   */
  constructor(budget, fixedPauseMs) {
    this.budget = budget;
    this.#fixedPauseMs = fixedPauseMs;
  }

  /**
   * Returns the milliseconds after which to ask again, or at most 0 if a message may be sent now.
   * @param {number} users The room's size.
   */
  poll(users) {
    const { backoffMs, inFlight, reports } = this.budget;
    const congestionMs = inFlight >= MAX_IN_FLIGHT ? SLOW_PAUSE_MS : 0;
    const pauseMs = Math.max(this.#fixedPauseMs ?? pauseFor(users), backoffMs, congestionMs);
    const now = performance.now();
    if (now < this.sentAt + pauseMs) return this.sentAt + pauseMs - now;

    this.#turnAt ??= now + reports.reserve(this.#tokens);
    return this.#turnAt - now;
  }

  /**
   * Records a message that was just sent, and returns whether the server accepted it.
   * @param {unknown} data
   * @param {Promise<object>} response
   */
  async track(data, response) {
    const sentAt = performance.now();
    const tokens = this.#tokens;
    this.sentAt = sentAt;
    this.#turnAt = undefined;
    this.budget.inFlight += tokens;

    const isDropped = "dropped" in (await response.finally(() => (this.budget.inFlight -= tokens)));
    if (isDropped) {
      this.budget.handleDrop(sentAt);
      return false;
    }

    this.budget.acceptedAt = performance.now();
    this.#tokens = Math.ceil(new TextEncoder().encode(JSON.stringify(data)).length / BYTES_PER_TOKEN);
    return true;
  }
}

/**
 * Deliveries grow with the square of a room's size. With this pause, no smaller room causes more than a large one.
 * @param {number} users
 */
function pauseFor(users) {
  if (users < 2 || users >= LARGE_ROOM_USERS) return SLOW_PAUSE_MS;
  return FAST_PAUSE_MS + ((SLOW_PAUSE_MS - FAST_PAUSE_MS) * (users - 2)) / (LARGE_ROOM_USERS - 2);
}

/** @type {WeakMap<object, Budget>} */
const BUDGETS = new WeakMap();
/** Enough for a held key. With merges, this leaves 8 of a session's 50 messages a second to the application. */
const COMMITS_PER_S = 32;
const COMMIT_BURST = 16;
/** This leaves 20 of a session's 120 transient messages a second to the application. */
const REPORTS_PER_S = 100;
const REPORT_BURST = 100;
/** Large states thus take at most 200 of a user's 512 KiB a second. */
const BYTES_PER_TOKEN = 2048;
/** On a slow uplink, an edit waits behind these tokens. They suffice for 60 Hz at a round trip of 130 ms. */
const MAX_IN_FLIGHT = 8;
/** Shorter than a frame at 60 Hz, so that an early frame does not wait. */
const FAST_PAUSE_MS = 12;
const SLOW_PAUSE_MS = 100;
const LARGE_ROOM_USERS = 12;
const MIN_BACKOFF_MS = 200;
const BACKOFF_HALF_LIFE_MS = 4000;
/** A reconnect's `sync` and a newcomer's first cursors also wait for the pause. */
export const MAX_PAUSE_MS = 1000;
