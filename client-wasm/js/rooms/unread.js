// Live unread counts. A room's count is the server's at some revision, plus the messages that arrived after it. The
// server counts again after a gap or an eviction, or if a marker or a deletion falls among the counted messages.
// Neither messages nor markers are replayed, so the cost of a gap does not depend on its length.

import {
  TEMPORARY_CODES,
  checkRange,
  failure,
  invalid,
  readStrictOptions,
  toName,
  toNames,
} from "../common/arguments.js";
import { countAll } from "../common/counts.js";
import { observeMessages } from "./feed.js";
import { bindHandle } from "../common/handle.js";
import { Handlers } from "./handlers.js";
import { MarkerCopies, WRITERS, watchPage } from "./last_markers.js";
import { Markers } from "./markers.js";
import { recentOf } from "./recent.js";
import { subjectOf } from "./requests.js";
import { join } from "./room.js";
import { openRooms } from "./rooms_feed.js";

/** @import { Failure } from "../common/arguments.js" */
/** @import { Counted } from "./recent.js" */
/** @import { Room } from "./room.js" */
/** @import { RoomsFeed } from "./rooms_feed.js" */
/** @typedef {Parameters<typeof join>[0]} Client */
/** @typedef {{ count: number, at_least: boolean, marker: number, error?: Failure }} Count */
/**
 * @typedef {object} Tally
 * @property {Counted} [counted]
 * @property {number[]} live The revisions of the newest messages after those.
 * @property {number} [seen] The newest message that any handle of the client has received.
 * @property {number} [deletedAt] The revision of the last deletion. A count from before it is outdated.
 * @property {boolean} [isStale]
 * @property {Failure} [error]
 */

/**
 * @param {Client} client
 * @param {unknown} given
 * @param {unknown} options
 */
export async function unread(client, given, options) {
  const rooms = toNames(given, "rooms");
  const { markers, as, max = DEFAULT_MAX } = readStrictOptions("unread", options, ["markers", "as", "max"]);
  if (markers === undefined) {
    throw invalid(
      "markers",
      'is required: the name of the room that stores the read markers, as in { markers: "read/ann" }',
    );
  }
  const room = toName("markers", markers);
  const cap = checkRange("max", max, 1, 100);
  const name = toName("as", as ?? (await subjectOf(client, "as")));
  // Without tokens, all of a user's clients would ask for the same device.
  const device = client.device === "default" ? `unread-${Math.random().toString(36).slice(2)}` : undefined;
  watchPage();
  const joining = join(client, room, { as: name, device, state: true, backlog: false }, { skipsReplay: true });
  const listening = openRooms(client, rooms, {
    filter: { messages: 0, presence: false, transient: false, evictions: true, skipsReplay: true, backlog: false },
    isPartial: true,
    isCounting: true,
  });
  let handle;
  try {
    handle = new Unread(client, ...(await Promise.all([joining, listening])), { markers: room, name, max: cap });
    await handle[START](rooms);
    return handle;
  } catch (error) {
    handle?.leave().catch(() => {});
    for (const opening of [joining, listening]) opening.then((opened) => opened.leave()).catch(() => {});
    throw error;
  }
}

const START = Symbol("rollcall.start");

class Unread {
  #client;
  #room;
  #feed;
  #name;
  #max;
  #markers;
  #cluster;
  #stopObserving;
  /** @type {Map<string, Tally>} */
  #tallies = new Map();
  /** @type {Record<string, Count>} */
  #counts = Object.create(null);
  /** @type {Set<string>} The rooms whose entry in `#counts` may be outdated. */
  #touched = new Set();
  #isNoticeDue = false;
  #handlers = new Handlers(["change", "error"]);
  /** @type {Promise<unknown>} The last change of the rooms or recount. Only one runs at a time. */
  #work = Promise.resolve();
  /** @type {ReturnType<typeof setTimeout> | undefined} Set from a recount until the end of the pause after it. */
  #timer;
  /** @type {Failure | undefined} */
  #ended;
  /** @type {Promise<void> | undefined} */
  #left;

  /**
   * @param {Client} client
   * @param {Room} room
   * @param {RoomsFeed} feed
   * @param {{ markers: string, name: string, max: number }} options
   */
  constructor(client, room, feed, { markers, name, max }) {
    this.#client = client;
    this.#room = room;
    this.#feed = feed;
    this.#name = name;
    this.#max = max;
    this.#cluster = client.welcome?.cluster;
    const copies = new MarkerCopies(() => `${this.#cluster} ${markers} ${name}`);
    this.#markers = new Markers(room.state, copies, this.#fail);
    WRITERS.set(this.#markers, client);
    room.on("state", (/** @type {any} */ { key }) => this.#touch(key));
    feed.on("message", (message) => this.#receive(message));
    feed.on("deleted", (deletion) => this.#delete(deletion));
    feed.on("lost", (/** @type {any} */ loss) => this.#lose(loss.room, loss.error));
    for (const handle of [room, feed]) handle.on("error", (error) => this.#fail(/** @type {Failure} */ (error)));
    // The application may show a message, and mark it read, before it arrives on this handle's subscription.
    this.#stopObserving = observeMessages(client, (name, revision) => {
      const tally = this.#tallies.get(name);
      if (tally) tally.seen = Math.max(tally.seen ?? 0, revision);
    });
    client.on("recount", this.#outdate);
    client.on("resync", this.#checkForReset);
    client.on("state", this.#handleState);
    bindHandle(this);
  }

  get counts() {
    const old = this.#counts;
    for (const room of this.#touched) {
      const count = this.#countOf(room);
      if (JSON.stringify(old[room]) === JSON.stringify(count)) continue;
      // The object has no prototype, because users choose the names.
      if (this.#counts === old) this.#counts = Object.assign(Object.create(null), old);
      if (count) this.#counts[room] = count;
      else delete this.#counts[room];
    }
    this.#touched.clear();
    return this.#counts;
  }

  get rooms() {
    return [...this.#tallies.keys()];
  }

  /** @param {unknown} rooms */
  async add(rooms) {
    const names = toNames(rooms, "rooms");
    await this.#run(() => this.#add(names));
  }

  /** @param {unknown} rooms */
  async remove(rooms) {
    const names = toNames(rooms, "rooms");
    await this.#run(() => this.#remove(names));
  }

  /**
   * @param {unknown} room
   * @param {unknown} [revision]
   */
  async markRead(room, revision) {
    const name = toName("room", room);
    const given = revision === undefined ? undefined : checkRange("revision", revision, 0);
    if (!this.#tallies.get(name)?.counted) await this.#work.catch(() => {});
    const { counted, seen = 0, live } = this.#tallyOf(name);
    const newest = Math.max(counted?.last ?? 0, seen, ...live);
    if (given !== undefined && given > Math.max(newest, counted?.at ?? 0)) {
      // A marker in the future counts as absent, so it could never be stored.
      const { revision: current } = await this.#client.sendRequest("GetRooms", { counts: [{ room: name }], max: 1 });
      if (given > current) {
        throw invalid("revision", `must be that of a message, at most the current ${current}, got ${given}`);
      }
      this.#tallyOf(name); // The room or the handle may have ended meanwhile.
    }
    this.#markers.advance(name, given ?? newest);
    this.#touch(name);
    await this.#markers.stored(name);
  }

  /**
   * @param {string} type
   * @param {(event: any) => void} handler
   */
  on(type, handler) {
    return this.#handlers.add(type, handler);
  }

  leave() {
    return (this.#left ??= this.#end(failure("closed", "this handle has ended; call unread() for a new one"), true));
  }

  /** @param {string[]} names The feed's first rooms. It reports those that it was refused in a microtask. */
  [START](names) {
    for (const room of names) this.#tallies.set(room, { live: [], isStale: true });
    return this.#run(() => this.#count());
  }

  /**
   * Throws unless the room's marker can be moved.
   * @param {string} room
   */
  #tallyOf(room) {
    const tally = this.#tallies.get(room);
    const error =
      this.#ended ??
      (tally ? tally.error : invalid("room", "must be one of this handle's rooms; call add(room) first"));
    if (error || !tally) throw error;
    return tally;
  }

  /** @param {string[]} names */
  async #add(names) {
    const added = names.filter((room) => !this.#tallies.get(room)?.counted);
    for (const room of added) this.#tallies.set(room, { live: [], isStale: true });
    try {
      await this.#feed.add(added);
      await this.#count();
    } catch (error) {
      await this.#remove(added).catch(() => {});
      throw error;
    }
  }

  /** @param {string[]} names */
  async #remove(names) {
    for (const room of names) if (this.#tallies.delete(room)) this.#touch(room);
    await this.#feed.remove(names);
  }

  /** @param {() => Promise<void>} work */
  #run(work) {
    const run = () => (this.#ended ? Promise.reject(this.#ended) : work());
    return (this.#work = this.#work.then(run, run));
  }

  /** @param {any} message */
  #receive({ room, name, revision, imported }) {
    const tally = this.#tallies.get(room);
    if (!tally) return;
    if (name === this.#name && !imported) this.#markers.advance(room, revision);
    else if (revision > (tally.counted?.at ?? 0)) tally.live = [...tally.live, revision].slice(-this.#max);
    this.#touch(room);
  }

  /** @param {any} deletion */
  #delete({ room, deleted, revision: at }) {
    const tally = this.#tallies.get(room);
    if (!tally || deleted <= this.#markers.get(room)) return;
    recentOf(this.#client).remove(room, deleted);
    tally.deletedAt = at;
    // A full list may have dropped a message that now counts.
    if (!tally.live.includes(deleted) || tally.live.length === this.#max) tally.isStale = true;
    tally.live = tally.live.filter((revision) => revision !== deleted);
    this.#touch(room);
  }

  /**
   * @param {string} room
   * @param {Failure} error
   */
  #lose(room, error) {
    if (!this.#tallies.has(room)) return;
    this.#tallies.set(room, { live: [], error });
    this.#touch(room);
  }

  #outdate = (/** @type {any} */ { room, through }) => {
    const tally = this.#tallies.get(room);
    if (!tally || tally.error || through <= this.#markers.get(room)) return;
    tally.isStale = true;
    this.#touch(room);
  };

  // The revisions of another cluster incarnation mean nothing.
  #checkForReset = () => {
    const { cluster } = this.#client.welcome ?? {};
    if (cluster === this.#cluster) return;
    this.#cluster = cluster;
    this.#markers.discard(failure("not_found", "the cluster was reset before the marker was stored"));
    recentOf(this.#client).clear();
    for (const [room, tally] of this.#tallies) {
      if (tally.error) continue;
      const counted = { after: 0, at: 0, last: 0, count: 0, isCapped: false };
      Object.assign(tally, { live: [], seen: 0, deletedAt: 0, counted, isStale: true });
      this.#touch(room);
    }
  };

  #handleState = (/** @type {any} */ { state }) => {
    if (state === "closed") this.#left ??= this.#end(failure("closed", "the client was closed"), false);
  };

  /**
   * Notes that a room's count may have changed, and has it counted again if necessary.
   * @param {string} room
   */
  #touch(room) {
    const tally = this.#tallies.get(room);
    if (tally?.counted) {
      const marker = this.#markers.get(room);
      const { after, last } = tally.counted;
      if (marker < after || (marker > after && marker < last)) tally.isStale = true;
      if (tally.isStale && !this.#timer && !this.#ended) this.#timer = setTimeout(() => this.#recount());
    }
    const before = this.#counts;
    this.#touched.add(room);
    if (this.#isNoticeDue) return;
    this.#isNoticeDue = true;
    queueMicrotask(() => {
      this.#isNoticeDue = false;
      if (this.counts !== before) this.#handlers.emit("change", this.counts, () => !this.#ended);
    });
  }

  /**
   * @param {string} room
   * @returns {Count | undefined}
   */
  #countOf(room) {
    const { counted, live = [], error } = this.#tallies.get(room) ?? {};
    const marker = this.#markers.get(room);
    if (error) return { count: 0, at_least: false, marker, error };
    if (!counted) return undefined;
    const isRead = marker >= counted.last;
    const rest = isRead ? 0 : recentOf(this.#client).estimateRest(room, counted, marker);
    const count = rest + live.filter((revision) => revision > marker).length;
    return { count: Math.min(count, this.#max), at_least: count >= this.#max || (!isRead && counted.isCapped), marker };
  }

  async #recount() {
    await this.#run(() => this.#count()).catch((error) => TEMPORARY_CODES.includes(error.code) || this.#fail(error));
    if (this.#ended) return;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      if ([...this.#tallies.values()].some(({ isStale }) => isStale)) this.#timer = setTimeout(() => this.#recount());
    }, PAUSE_MS);
  }

  /** @returns {Promise<void>} */
  async #count() {
    const stale = [...this.#tallies].filter(([, tally]) => tally.isStale);
    if (stale.length === 0) return;
    const counts = stale.map(([room]) => ({ room, after: this.#markers.get(room) || undefined }));
    for (const [, tally] of stale) tally.isStale = false;
    let pages;
    try {
      pages = await countAll({ counts, max: this.#max, by: this.#name }, (payload) =>
        this.#client.sendRequest("GetRooms", payload),
      );
    } catch (thrown) {
      const error = /** @type {Failure} */ (thrown);
      for (const [room, tally] of stale) {
        tally.isStale = true;
        this.#touch(room);
      }
      const room = counts[Number(/^counts\[(\d+)/.exec(error.field ?? "")?.[1])]?.room;
      if (error.code !== "forbidden" || room === undefined) throw error;
      this.#lose(room, error);
      await this.#feed.remove(room);
      return this.#count();
    }
    const results = pages.flatMap(({ rooms, revision }) => rooms.map((room) => ({ ...room, at: revision })));
    for (const [index, [room, tally]] of stale.entries()) {
      const { count, at_least, own = 0, last = 0, at } = results[index];
      // The server finds an own message only while it is in memory.
      this.#markers.advance(room, own);
      tally.counted = { after: Math.max(counts[index].after ?? 0, own), at, last, count, isCapped: Boolean(at_least) };
      tally.live = tally.live.filter((revision) => revision > at);
      if ((tally.deletedAt ?? 0) > at) tally.isStale = true;
      this.#touch(room);
    }
  }

  #fail = (/** @type {Failure} */ error) => {
    if (this.#ended) return;
    this.#left = this.#end(error, false);
    this.#handlers.emit("error", error);
  };

  /**
   * @param {Failure} error
   * @param {boolean} flushes
   */
  async #end(error, flushes) {
    this.#ended = error;
    clearTimeout(this.#timer);
    this.#stopObserving();
    this.#client.off("recount", this.#outdate);
    this.#client.off("resync", this.#checkForReset);
    this.#client.off("state", this.#handleState);
    this.#feed.leave();
    try {
      await this.#markers.stop(error, flushes);
    } finally {
      WRITERS.delete(this.#markers);
      await this.#room.leave().catch(() => {}); // The session repeats a leave that failed.
    }
  }
}

const DEFAULT_MAX = 99;
const PAUSE_MS = 500;
