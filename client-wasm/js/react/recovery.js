// When a feed that was refused tries again without a call of `retry()`: for a new component, and for a new permission.

import { MIN_RETRY_MS, backOff, jitter } from "../common/retries.js";

/** @import { Welcome } from "rollcall-client" */
/** @typedef {(name: string) => boolean} Gain Whether a new permission may cover a username, a prefix or `ROOM/`. */

/** Compares each token's permissions with the previous one's, so that a reconnect or a routine refresh retries nothing. */
export class Grants {
  /** @type {Map<string, string> | undefined} */
  #grants;

  /**
   * @param {Welcome["rights"]} rights
   * @returns {Gain | undefined} Nothing without a new permission.
   */
  update(rights) {
    const before = this.#grants;
    this.#grants = rights && listGrants(rights);
    if (!before || !this.#grants) return undefined;

    // Only the server knows the exact rules, so a pattern counts for every name that shares its literal start.
    const starts = [...this.#grants].filter(([id]) => !before.has(id)).map(([, pattern]) => pattern.split(/[*{]/)[0]);
    if (starts.length === 0) return undefined;
    return (name) => starts.some((start) => name.startsWith(start) || start.startsWith(name));
  }
}

/**
 * Schedules the retries of a refused feed. The first starts at once, and further ones back off. Without that they could
 * loop: a refused retry fetches a token and renders the hooks, and either can cause the next retry.
 */
export class Recovery {
  #refused;
  #retry;
  /**
   * The permissions that the last token added. They are kept for a refusal that arrives after the token.
   * @type {Gain | undefined}
   */
  #gain;
  /** @type {Set<string> | undefined} The refused names to retry when the backoff ends. */
  #due;
  #pauseMs = MIN_RETRY_MS;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {() => string[]} refused Returns the forbidden names.
   * @param {(names: Set<string>) => void} retry
   */
  constructor(refused, retry) {
    this.#refused = refused;
    this.#retry = retry;
  }

  /** @param {Gain | undefined} gain */
  setGain(gain) {
    this.#gain = gain;
    this.check();
  }

  /** Requests a retry of the refused names that the last token may allow. Call it after each refusal. */
  check() {
    const names = this.#gain ? this.#refused().filter(this.#gain) : [];
    if (names.length === 0) return;
    this.#gain = undefined;
    this.request(names);
  }

  /** @param {string[]} names */
  request(names = []) {
    this.#due = new Set([...(this.#due ?? []), ...names]);
    if (this.#timer === undefined) this.#run();
  }

  cancel() {
    clearTimeout(this.#timer);
    this.#timer = this.#due = this.#gain = undefined;
  }

  #run() {
    const due = this.#due;
    this.#timer = this.#due = undefined;
    if (!due) return void (this.#pauseMs = MIN_RETRY_MS);

    this.#timer = setTimeout(() => this.#run(), jitter(this.#pauseMs));
    this.#pauseMs = backOff(this.#pauseMs);
    this.#retry(due);
  }
}

/**
 * The permissions that a hook can lack, each with its pattern. `useUnread` needs `write` for its markers.
 * @param {NonNullable<Welcome["rights"]>} rights
 */
function listGrants({ register, look_up, watch, rooms = [], room_groups = [], write = {} }) {
  /** @type {Map<string, string>} */
  const grants = new Map();
  const add = (/** @type {string} */ permission, /** @type {string} */ pattern) =>
    grants.set(`${permission} ${pattern}`, pattern);

  for (const [permission, patterns] of Object.entries({ register, look_up, watch })) {
    for (const pattern of patterns) add(permission, pattern);
  }
  for (const group of [{ rooms, write: [] }, ...room_groups]) {
    for (const room of group.rooms) add(`rooms ${group.write ?? ""}`, `${room}/`);
  }
  for (const [pattern, keys] of Object.entries(write)) add(`write ${keys}`, `${pattern}/`);
  return grants;
}
