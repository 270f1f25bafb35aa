// The console's data about rooms. Members come from its presence subscription, and usage and state sizes from polling.
// In a large cluster, the console does not download the users until asked to ("deferred"). Until then, the polled room
// lists also supply the numbers of members.

import { reason } from "./call.js";
import { roomOf } from "./store.js";

/** @import { Rollcall, RoomList as Page, RoomUsage as Usage } from "rollcall-client" */
/** @import { Held } from "./held.js" */
/** @import { Operator } from "./operator.js" */
/** @import { Store } from "./store.js" */
/** @typedef {{ room: string, entries: number, bytes: number, limit_bytes: number }} StateSize */
/**
 * @typedef {object} Listing
 * @property {Map<string, Usage> | null} usage Null if the server does not provide it.
 * @property {Map<string, number>} sizes The number of members of each listed room.
 * @property {boolean} more Whether rooms after the last listed one were left out.
 * @property {string} note Why `usage` is null.
 */
/** @typedef {{ text?: string, asOf?: number }} Answer `asOf` is when the server computed it, by this page's clock. */
/**
 * @typedef {{
 *   held: Held,
 *   operator: Operator,
 *   readAsOperator: (path: string) => Promise<Answer>,
 *   isDeferred: () => boolean,
 * }} Sources
 */

/** The most rooms that one request returns. */
export const PAGE = 1000;
/**
 * The console shows a room as full once its state reaches this percentage of its size limit, because writes are refused
 * before the limit is reached.
 */
const FULL_PERCENT = 90;
/**
 * The time between requests for the server's ranking of the top rooms by a column of the room list. A server with many
 * rooms recomputes that ranking less often than this.
 */
const RANKING_MS = 5000;

export class RoomIndex {
  /** @type {Map<string, Set<string>>} The member names of each occupied room. */
  members = new Map();
  /** @type {StateSize[] | null} The rooms with the most state, largest first. Null except for operators. */
  largest = null;
  /** When the server computed `largest`. */
  largestAsOf = 0;

  #sources;
  /** Whether the server has refused (`forbidden`) to report the rooms' usage statistics on the console's WebSocket. */
  #isForbidden = false;
  /** @type {{ path: string, at: number, asOf: number } & ReturnType<typeof byRoom> | null} */
  #ranking = null;

  /**
   * @param {Store} store
   * @param {Sources} sources
   */
  constructor(store, sources) {
    this.#sources = sources;
    store.onChange(
      (
        /** @type {{ kind: string, entry: { username: string }, wholePerson?: boolean }} */ {
          kind,
          entry,
          wholePerson,
        },
      ) => {
        if (kind === "reset") {
          this.members.clear();
          for (const username of store.usernames()) this.#set(username, true);
        } else if (wholePerson) {
          this.#set(entry.username, kind === "joined");
        }
      },
    );
  }

  /** Whether `members` is empty only because the console has put off downloading a large cluster's online users. */
  get isDeferred() {
    return this.#sources.isDeferred();
  }

  connected() {
    this.#isForbidden = false;
  }

  async isEmpty() {
    return (await this.list("", 1)).usage?.size === 0;
  }

  /**
   * Reads the usage of the first rooms, by name, with this prefix. Never rejects.
   * @param {string} prefix
   * @param {number} [limit]
   * @returns {Promise<Listing>}
   */
  async list(prefix, limit = PAGE) {
    try {
      const { rooms, more } = await this.#page(prefix, limit);
      return { ...byRoom(rooms), more, note: "" };
    } catch (thrown) {
      const error = /** @type {Error & { code: string }} */ (thrown);
      const note =
        error.code === "forbidden"
          ? "Only operators see activity, retained bytes, rules and rooms without members."
          : `Cannot read the usage of rooms. ${reason(error) ?? error.message}`;
      const client = this.isDeferred ? /** @type {Rollcall} */ (this.#sources.held.client) : null;
      const page = await client?.getRooms({ prefix: prefix || undefined, limit }).catch(() => null);
      const { rooms = [], more = false } = page ?? {};
      return { ...byRoom(rooms), usage: null, more, note };
    }
  }

  /**
   * Reads the usage of the rooms with this prefix that rank highest in the column `by`. Null except for operators.
   * @param {string} prefix
   * @param {string} by
   * @param {number} limit
   */
  async rank(prefix, by, limit) {
    const path = `./top/rooms?${new URLSearchParams({ by, prefix, limit: String(limit), shared: "true" })}`;
    if (this.#ranking?.path !== path || performance.now() - this.#ranking.at >= RANKING_MS) {
      const ranked = await this.#readRanking(path);
      this.#ranking = ranked && { path, at: performance.now(), asOf: ranked.asOf, ...byRoom(ranked.rooms) };
    }
    return this.#ranking;
  }

  async readLargest() {
    const ranked = await this.#readRanking(`./v1/state/rooms?limit=${PAGE}&shared=true`);
    this.largest = ranked?.rooms ?? null;
    this.largestAsOf = ranked?.asOf ?? 0;
  }

  /** @param {string} path */
  async #readRanking(path) {
    const answer = await this.#sources.readAsOperator(path).catch(() => null);
    return answer?.text ? { rooms: JSON.parse(answer.text).rooms, asOf: answer.asOf ?? Date.now() } : null;
  }

  /**
   * @param {string} prefix
   * @param {number} limit
   * @returns {Promise<Page>}
   */
  async #page(prefix, limit) {
    const { held, operator } = this.#sources;
    if (!this.#isForbidden) {
      try {
        return await /** @type {Rollcall} */ (held.client).getRooms({
          usage: true,
          prefix: prefix || undefined,
          limit,
        });
      } catch (error) {
        if (/** @type {{ code?: string }} */ (error).code !== "forbidden") throw error;
        this.#isForbidden = true;
      }
    }
    if (operator.node === null) throw Object.assign(new Error(), { code: "forbidden" });
    const response = await operator.page(
      `./v1/rooms?${new URLSearchParams({ usage: "true", prefix, limit: String(limit) })}`,
    );
    const body = await response.json();
    if (!response.ok) throw Object.assign(new Error(), body);
    return body;
  }

  /**
   * @param {string} username
   * @param {boolean} isOnline
   */
  #set(username, isOnline) {
    const room = roomOf(username);
    if (room === "") return;
    const names = this.members.get(room) ?? new Set();
    names[isOnline ? "add" : "delete"](username.slice(room.length + 1));
    if (names.size > 0) this.members.set(room, names);
    else this.members.delete(room);
  }
}

/** @param {Page["rooms"]} rooms */
const byRoom = (rooms) => ({
  usage: new Map(rooms.map(({ room, usage }) => [room, /** @type {Usage} */ (usage)])),
  sizes: new Map(rooms.map(({ room, members }) => [room, members])),
});

/**
 * A warning such as "97% full", or nothing for a room with enough space.
 * @param {StateSize} [state]
 */
export function fullness(state) {
  const percent = state ? Math.floor((100 * state.bytes) / Math.max(1, state.limit_bytes)) : 0;
  return percent >= FULL_PERCENT ? `${Math.min(100, percent)}% full` : "";
}

/** @param {Usage} usage */
export const ruleOf = ({ rule }) => (rule === undefined ? "default" : rule === "" ? "all rooms" : JSON.stringify(rule));
