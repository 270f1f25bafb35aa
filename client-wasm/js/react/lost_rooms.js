// The forbidden rooms of `useFeed` and `useUnread`, and when to try those again that only lack a new token.

import { TOKEN_UNAVAILABLE } from "../common/token_failures.js";

/** @import { RollcallError } from "rollcall-client" */
/** @import { Snapshot } from "./snapshot.js" */

/**
 * @param {Snapshot} snapshot
 * @returns {{ room: string, error: RollcallError }[]}
 */
export function lossesOf({ lost, counts }) {
  return [
    ...Object.entries(lost).map(([room, error]) => ({ room, error })),
    ...Object.entries(counts).flatMap(([room, count]) => (count?.error ? [{ room, error: count.error }] : [])),
  ];
}

export class LostRooms {
  #read;
  #add;
  #delayMs = MIN_DELAY_MS;
  /** @type {ReturnType<typeof setTimeout> | undefined} Set until the attempt has finished. */
  #timer;

  /**
   * @param {() => Snapshot} read
   * @param {(rooms: string[]) => Promise<void>} add
   */
  constructor(read, add) {
    this.#read = read;
    this.#add = add;
  }

  /** @param {string} [reason] Selects the rooms whose error has this reason. */
  names(reason) {
    const losses = lossesOf(this.#read()).filter(({ error }) => reason === undefined || error.reason === reason);
    return losses.map(({ room }) => room);
  }

  /** Schedules an attempt if a room waits for a token. */
  schedule() {
    if (this.#timer !== undefined) return;
    if (this.names(TOKEN_UNAVAILABLE).length === 0) this.#delayMs = MIN_DELAY_MS;
    else this.#timer = setTimeout(() => this.#attempt(), this.#delayMs * (0.5 + Math.random()));
  }

  cancel() {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  async #attempt() {
    const timer = this.#timer;
    this.#delayMs = Math.min(2 * this.#delayMs, MAX_DELAY_MS);
    await this.#add(this.names(TOKEN_UNAVAILABLE));
    if (timer !== this.#timer) return;
    this.#timer = undefined;
    this.schedule();
  }
}

const MIN_DELAY_MS = 500;
const MAX_DELAY_MS = 15_000;
