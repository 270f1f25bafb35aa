// The handle behind `usePresence`: the online users of a subscription without messages.

import { invalid, readStrictOptions } from "../common/arguments.js";
import { Roster } from "../common/roster.js";

/** @import { Rollcall, Watch } from "rollcall-client" */
/** @typedef {{ room?: string, prefix?: string, usernames?: string[] }} Selection */

/**
 * Returns no field if the hook is to watch nobody.
 * @param {unknown} given
 * @returns {Selection}
 */
export function readSelection(given) {
  const selection = readStrictOptions("usePresence", given, ["room", "usernames", "prefix"]);
  const [first, second] = Object.keys(selection);
  if (second) throw invalid(second, `cannot be combined with ${first}; call usePresence() once for each`);
  return selection;
}

export class Presence {
  /** @type {string[]} The usernames of a list. `RoomSet` changes them as it does a feed's rooms. */
  rooms = [];

  #client;
  /** @type {Watch | undefined} */
  #watch;
  /** @type {Roster | undefined} */
  #roster;
  /** @type {Record<string, (event?: any) => void>} */
  #handlers = {};
  /** @type {Promise<unknown>} The last change of the list. */
  #changing = Promise.resolve();
  /** @type {Set<string>} The usernames that were removed, but that the subscription still has. */
  #removed = new Set();
  #hasLeft = false;

  /**
   * @param {Rollcall} client
   * @param {Selection} filter Without a field, the handle follows a list.
   * @param {readonly string[]} usernames
   */
  static async open(client, filter, usernames) {
    const presence = new Presence(client);
    if (filter.room !== undefined) await presence.#subscribe(filter, `${filter.room}/`);
    else if (filter.prefix !== undefined) await presence.#subscribe(filter.prefix ? filter : { all: true }, "");
    else await presence.add(usernames);
    return presence;
  }

  /** @param {Rollcall} client */
  constructor(client) {
    this.#client = client;
  }

  get members() {
    const members = this.#roster?.members;
    return this.#removed.size > 0 ? members?.filter(({ name }) => !this.#removed.has(name)) : members;
  }

  /**
   * @param {string} type
   * @param {(event?: any) => void} handler The feed has one for each type.
   */
  on(type, handler) {
    this.#handlers[type] = handler;
  }

  /**
   * Replaces the subscription. The old one stays live until then, so the other users never seem offline.
   * @param {readonly string[]} usernames
   */
  add(usernames) {
    return this.#change(async () => {
      if (usernames.length === 0 && this.#removed.size === 0) return;
      const all = [...new Set([...this.rooms, ...usernames])];
      if (all.length > 0) await this.#subscribe({ usernames: all }, "");
      else this.#replace(undefined, undefined);
      this.rooms = all;
      this.#removed.clear();
    });
  }

  /** @param {readonly string[]} usernames They stay subscribed until the `add` that follows. */
  remove(usernames) {
    return this.#change(async () => {
      for (const name of this.rooms) if (usernames.includes(name)) this.#removed.add(name);
      this.rooms = this.rooms.filter((name) => !this.#removed.has(name));
    });
  }

  async leave() {
    this.#hasLeft = true;
    this.#replace(undefined, undefined);
  }

  /** @param {() => Promise<void>} work */
  #change(work) {
    const run = () => (this.#hasLeft ? undefined : work());
    return (this.#changing = this.#changing.then(run, run));
  }

  /**
   * @param {any} filter
   * @param {string} prefix The part of a username that a member's name omits.
   */
  async #subscribe(filter, prefix) {
    const watch = await this.#client.subscribe(filter);
    if (this.#hasLeft) return void watch.return();

    const roster = new Roster(prefix, undefined, watch);
    this.#replace(watch, roster);
    // The feed adds its handlers within this task.
    this.#follow(watch, roster).catch((error) =>
      setTimeout(() => watch === this.#watch && this.#handlers.error(error)),
    );
  }

  /**
   * @param {Watch | undefined} watch
   * @param {Roster | undefined} roster
   */
  #replace(watch, roster) {
    this.#watch?.return();
    this.#watch = watch;
    this.#roster = roster;
    this.#handlers.change?.();
  }

  /**
   * @param {Watch} watch
   * @param {Roster} roster
   */
  async #follow(watch, roster) {
    for (let next = await watch.next(); !next.done; next = await watch.next()) {
      if (watch.gaps > 0) roster.endReplay();
      roster.apply(next.value);
      this.#handlers.change?.();
    }
  }
}
