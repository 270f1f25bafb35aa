// The subscription behind a feed. If a partial feed loses a room, the session ends its subscription, and this module
// continues it for the other rooms. reader.js turns its changes into events.

import { TEMPORARY_CODES } from "./arguments.js";
import { userChanged } from "./membership.js";

/** @import { Failure, Options } from "./arguments.js" */
/** @import { Requester } from "./requests.js" */
/** @import { Change, Snapshot } from "./roster.js" */
/** @import { StateUpdate } from "./state.js" */
/** @typedef {Snapshot & { cursor: string, recovered?: boolean, truncated: boolean, gaps: number }} Position */
/** @typedef {Position & { next(): Promise<IteratorResult<Change>>, return(): unknown, fork(): Watch, detach(): void }} Watch */
/** @typedef {{ watches: [Watch, Watch], snapshot: Snapshot }} Opened One watch for the iterator, and one for the handlers. */
/** @typedef {Opened & { subscription: Subscription, state: StateUpdate | undefined }} Start */
/** @typedef {{ type: "lost", room: string, error: Failure }} Loss */
/**
 * What follows the end of a watch: lost rooms, and then another watch or the feed's end. `snapshot` is present after a gap.
 * @typedef {{ losses: Loss[], rooms: string[], watches: Watch[], snapshot?: Snapshot, error?: Failure }} Sequel
 */

/**
 * @param {Requester} client
 * @param {Options} filter
 * @param {string[]} rooms The rooms of a partial feed.
 * @param {Loss[]} losses Those that it has lost already.
 * @returns {Promise<Start>}
 */
export async function subscribe(client, filter, rooms = [], losses = []) {
  const opened = await open(client, filter);
  // The session queues the state as the first event.
  const state = filter.state === true ? (await opened.watches[1].next()).value : undefined;
  return { ...opened, state, subscription: new Subscription(client, filter, opened.watches, rooms, losses) };
}

/**
 * Starts a partial feed without the rooms that are refused.
 * @param {Requester} client
 * @param {Options} filter
 * @param {string[]} rooms
 * @param {Failure} error The refusal of these rooms.
 * @param {Loss[]} losses
 * @returns {Promise<Start>}
 */
export function subscribeToRest(client, filter, rooms, error, losses = []) {
  const room = lostRoom(rooms, error);
  if (room === undefined || rooms.length === 1) throw error;
  const rest = rooms.filter((other) => other !== room);
  losses.push({ type: "lost", room, error });
  return subscribe(client, { ...filter, rooms: rest }, rest, losses).catch((next) => subscribeToRest(client, filter, rest, next, losses));
}

export class Subscription {
  #client;
  #filter;
  #subject;
  /** @type {Watch[]} */
  #watches;
  /** @type {Map<string, Loss>} */
  #losses = new Map();
  /** @type {Map<string, Promise<Sequel>>} Those that wait for their second reader, by position. */
  #sequels = new Map();
  /** @type {{ error: Failure | undefined } | undefined} */
  #end;

  /**
   * @param {Requester} client
   * @param {Options} filter
   * @param {Watch[]} watches
   * @param {string[]} rooms
   * @param {Loss[]} refused
   */
  constructor(client, filter, watches, rooms, refused) {
    this.#client = client;
    this.#filter = filter;
    this.#subject = client.welcome?.subject;
    this.#watches = [...watches];
    this.rooms = rooms;
    this.refused = refused;
  }

  /**
   * Continues after a watch has failed.
   * @param {string[]} rooms Those of the failed watch.
   * @param {string} since
   * @param {Failure} error
   * @param {boolean} isShared Whether a second reader at the same position may use the new subscription.
   */
  resume(rooms, since, error, isShared) {
    const position = `${rooms.length} ${since}`;
    const sequel = (isShared && this.#sequels.get(position)) || this.#reopen(rooms, since, error);
    if (isShared && !this.#sequels.delete(position)) this.#sequels.set(position, sequel);
    return sequel;
  }

  /**
   * Unsubscribes. Returns whether the watches were cut off, so that they will not report the error themselves.
   * @param {Failure} [error]
   */
  close(error) {
    // The session no longer discards the unread events of a watch that ended with a lost room.
    const discards = !this.#end && this.#losses.size > 0 && (!error || error.field === "sub");
    this.#end ??= { error };
    for (const watch of this.#watches.splice(0)) {
      watch.return();
      if (discards) watch.detach();
    }
    return discards;
  }

  /**
   * @param {string[]} before
   * @param {string} since
   * @param {Failure} error
   * @returns {Promise<Sequel>}
   */
  async #reopen(before, since, error) {
    let rooms = before;
    const getLosses = () => [...this.#losses.values()].filter(({ room }) => before.includes(room));
    for (;;) {
      const room = lostRoom(rooms, error);
      const others = rooms.filter((other) => other !== room && !this.#losses.has(other));
      const isTemporary = rooms !== before && TEMPORARY_CODES.includes(error.code) && error.field !== "sub";
      if (room === undefined ? !isTemporary : others.length === 0) return { losses: getLosses(), rooms, watches: [], error };
      if (room === undefined) await new Promise((resolve) => setTimeout(resolve, RETRY_MS * (1 + Math.random())));
      else if (!this.#losses.has(room)) this.#losses.set(room, { type: "lost", room, error });
      rooms = others;
      try {
        return { rooms, ...(await this.#continue(rooms, since)), losses: getLosses().filter(({ room }) => !rooms.includes(room)) };
      } catch (thrown) {
        error = /** @type {Failure} */ (thrown);
      }
    }
  }

  /**
   * @param {string[]} rooms
   * @param {string} since
   * @returns {Promise<Omit<Sequel, "losses" | "rooms">>}
   */
  async #continue(rooms, since) {
    const opened = this.#end ? undefined : await open(this.#client, { ...this.#filter, rooms, since });
    const isOtherUser = this.#subject !== this.#client.welcome?.subject;
    if (!opened || this.#end || isOtherUser) {
      opened?.watches[0].return();
      return { watches: [], error: this.#end ? this.#end.error : userChanged() };
    }
    const { watches, snapshot } = opened;
    this.#watches.push(...watches);
    return { watches, snapshot: watches[0].recovered ? undefined : snapshot };
  }
}

/**
 * @param {Requester} client
 * @param {Options} filter
 * @returns {Promise<Opened>}
 */
async function open(client, filter) {
  const watches = await client.subscribePair({ ...filter, deletions: true, edits: true });
  const { users, revision } = watches[0];
  return { watches, snapshot: { users, revision } };
}

/**
 * The room that a refusal names.
 * @param {string[]} rooms
 * @param {Failure} error
 */
function lostRoom(rooms, { code, field = "" }) {
  return code === "forbidden" ? rooms[Number(/^rooms\[(\d+)\]$/.exec(field)?.[1])] : undefined;
}

const RETRY_MS = 500;
