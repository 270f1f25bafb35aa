// A position in a subscription, and the members at that position. Every event reaches the application through a reader.
// The WebAssembly module pauses a reader that falls behind, and resumes it from the server's history.

/** @import { Failure } from "./arguments.js" */
/** @import { Change, Roster } from "./roster.js" */
/** @import { Subscription, Watch } from "./subscription.js" */
/** @typedef {{ type: string, revision?: number, store?: false, history?: true, deleted?: unknown, edited?: unknown, data?: unknown, room?: unknown }} FeedEvent */
/**
 * A change, the event that it amounts to, and the cursor after it. A lost room has no change, and a change that the
 * snapshot contains has no event.
 * @typedef {{ change?: Change, event?: FeedEvent, cursor: string }} Step
 */

export class Reader {
  #subscription;
  #watch;
  #roster;
  #rooms;
  #isResumed;
  #isFork = false;
  /** Whether this fork has moved to a subscription of its own. */
  #isAlone = false;
  /** What the watches before a lost room have missed. */
  #earlier = { gaps: 0, truncated: false };
  /** @type {(() => FeedEvent)[]} The events before a watch's first change. */
  #prelude;

  /**
   * @param {Subscription} subscription
   * @param {Watch} watch
   * @param {Roster} roster
   */
  constructor(subscription, watch, roster) {
    this.#subscription = subscription;
    this.#watch = watch;
    this.#roster = roster;
    this.#rooms = subscription.rooms;
    this.#prelude = subscription.refused.map((loss) => () => ({ ...loss }));
    this.#isResumed = watch.recovered !== undefined;
    this.cursor = watch.cursor;
  }

  get members() {
    return this.#roster.members;
  }

  get revision() {
    return this.#watch.revision;
  }

  get gaps() {
    return this.#earlier.gaps + this.#watch.gaps;
  }

  get recovered() {
    return this.#isResumed ? this.gaps === 0 : undefined;
  }

  get truncated() {
    return this.#earlier.truncated || this.#watch.truncated;
  }

  /** Returns an independent reader at the same position. */
  fork() {
    const fork = new Reader(this.#subscription, this.#watch.fork(), this.#roster.copy());
    fork.#rooms = this.#rooms;
    fork.#prelude = [];
    fork.#isFork = true;
    return fork;
  }

  /** Ends a fork, but not the feed. */
  detach() {
    if (this.#isAlone) this.#watch.return();
    else this.#watch.detach();
  }

  /**
   * Calls must not overlap.
   * @returns {Promise<Step | undefined>} Nothing at the end.
   */
  async next() {
    const early = this.#prelude.shift();
    if (early) return { event: early(), cursor: this.cursor };
    let next;
    try {
      next = await this.#watch.next();
    } catch (error) {
      if (this.#rooms.length === 0) throw error;
      await this.#resume(/** @type {Failure} */ (error));
      return this.next();
    }
    if (next.done) return undefined;
    this.cursor = this.#watch.cursor;
    return { change: next.value, event: this.#toEvent(next.value), cursor: this.cursor };
  }

  /**
   * @param {Change} change
   * @returns {FeedEvent | undefined}
   */
  #toEvent(change) {
    if (change.deleted) return { ...change, type: "deleted" };
    if (change.edited) return { ...change, type: "edited" };
    return this.#roster.apply(change);
  }

  /** @param {Failure} cause */
  async #resume(cause) {
    const { losses, rooms, watches, snapshot, error } = await this.#subscription.resume(this.#rooms, this.#watch.cursor, cause, !this.#isFork);
    const watch = watches.pop();
    this.#rooms = rooms;
    this.#prelude = losses.map((loss) => () => (this.#roster.removeRoom(loss.room), { ...loss }));
    if (snapshot) this.#prelude.push(...this.#roster.planResync(snapshot, rooms));
    if (error && error.code !== "closed") {
      this.#prelude.push(() => {
        throw error;
      });
    }
    if (!watch) return;
    this.#earlier = { gaps: this.gaps, truncated: this.truncated };
    this.#isAlone = this.#isFork;
    this.#watch = watch;
  }
}
