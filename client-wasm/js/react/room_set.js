// The rooms of `useFeed` and `useUnread`, which change while their handle stays open, and the messages of `useFeed`.

import { AMENDMENTS, amendList, identify } from "../common/amendments.js";
import { TEMPORARY_CODES } from "../common/arguments.js";
import { TOKEN_TOO_LARGE } from "../common/token_failures.js";
import { LostRooms } from "./lost_rooms.js";
import { toObject } from "./snapshot.js";

/** @import { RollcallError, RoomLoss, RoomsFeed, Unread } from "rollcall-client" */
/** @import { RoomMessage } from "rollcall-client/react" */
/** @import { Snapshot } from "./snapshot.js" */
/**
 * Access to the feed's next snapshot. `retry` calls a function after a delay.
 * @typedef {{
 *   read: () => Snapshot,
 *   set: (changes: Partial<Snapshot>) => void,
 *   report: (error: RollcallError) => void,
 *   retry: (work: () => void) => void,
 * }} Store
 */

export class RoomSet {
  /** @type {readonly string[]} The rooms of the last render. */
  wanted = [];

  #store;
  /** @type {Unread | RoomsFeed<any, any, RoomLoss> | undefined} */
  #handle;
  /** @type {readonly string[]} The rooms that the handle has been given. */
  #synced = this.wanted;
  #lost;
  /** @type {unknown[] | undefined} The amendments since the running `restore` began. Its pages may lack them. */
  #journal;
  /** @type {Set<string>} The messages that `restore` has added, whose events may still arrive. */
  #restored = new Set();

  /** @param {Store} store */
  constructor(store) {
    this.#store = store;
    this.#lost = new LostRooms(store.read, (rooms) => this.#sync(rooms));
  }

  /**
   * @param {Unread | RoomsFeed<any, any, RoomLoss>} handle
   * @param {readonly string[]} rooms Those that it was opened with.
   */
  attach(handle, rooms) {
    this.#handle = handle;
    this.#synced = rooms;
    this.#sync();
  }

  detach() {
    this.#lost.cancel();
    this.#handle = undefined;
    this.#restored.clear();
  }

  /**
   * Returns whether the rooms have changed.
   * @param {readonly string[]} rooms
   */
  setWanted(rooms) {
    if (JSON.stringify(rooms) === JSON.stringify(this.wanted)) return false;
    const freesSpace = rooms.length < this.wanted.length;
    this.wanted = rooms;
    this.#sync(freesSpace ? this.#lost.names(TOKEN_TOO_LARGE) : []);
    return true;
  }

  retry() {
    this.#sync(this.#lost.names());
  }

  scheduleLost() {
    if (this.#handle) this.#lost.schedule();
  }

  /** @param {RoomsFeed<any, any, RoomLoss>} handle */
  followMessages(handle) {
    const { read, set } = this.#store;
    handle.on("message", (message) => {
      if (message.store === false || this.#restored.has(identify(message))) return;
      set({ messages: [...read().messages.slice(1 - MAX_MESSAGES), message] });
    });
    for (const type of AMENDMENTS) {
      handle.on(/** @type {"deleted"} */ (type), (event) => {
        this.#journal?.push(event);
        set({ messages: amendList(read().messages, event) });
      });
    }
    handle.on("lost", ({ room, error }) => this.#drop([room], [[room, error]]));
  }

  /**
   * Adds the current versions of the messages that an earlier handle has delivered, and of those that followed them.
   * @param {readonly RoomMessage[]} earlier
   * @param {string | true | undefined} user The option of `useFeed`.
   * @param {string | undefined} subject
   */
  async restore(earlier, user, subject) {
    const handle = /** @type {RoomsFeed<any, any, RoomLoss>} */ (this.#handle);
    const isRead = (/** @type {string | undefined} */ room) => room === undefined || handle.rooms.includes(room);
    const rooms = [...new Set(earlier.map(roomOf))].filter(isRead);
    const readRoom = async (/** @type {string | undefined} */ room) => {
      const shown = earlier.filter((message) => roomOf(message) === room);
      const target = room === undefined ? { user: String(user === true ? subject : user) } : { room };
      const page = await handle.history({ ...target, limit: Math.min(shown.length + MAX_MISSED, MAX_MESSAGES) });
      return page.messages.filter(({ revision }) => revision >= shown[0].revision);
    };

    /** @type {unknown[]} */
    const journal = (this.#journal = []);
    const pages = await Promise.all(rooms.map(readRoom)).finally(() => {
      if (this.#journal === journal) this.#journal = undefined;
    });
    if (handle !== this.#handle) return;

    const current = this.#store.read().messages;
    const known = new Set(current.map(identify));
    const missing = pages.flat().filter((message) => !known.has(identify(message)) && isRead(roomOf(message)));
    /** @type {readonly RoomMessage[]} */
    let added = missing;
    for (const event of journal) added = amendList(added, event);
    const messages = [...added, ...current].sort((a, b) => a.revision - b.revision).slice(-MAX_MESSAGES);
    this.#restored = new Set(missing.map(identify));
    this.#store.set({ messages });
  }

  /**
   * @param {readonly string[]} rooms
   * @param {[string, RollcallError][]} losses
   */
  #drop(rooms, losses = []) {
    const { messages, lost } = this.#store.read();
    this.#store.set({
      messages: messages.filter((message) => !rooms.includes(Object(message).room)),
      lost: toObject([...Object.entries(lost).filter(([room]) => !rooms.includes(room)), ...losses]),
    });
  }

  /**
   * Removes the errors of the rooms that are live again, or no longer wanted.
   * @param {readonly string[]} live
   */
  #clearLosses(live) {
    const losses = Object.entries(this.#store.read().lost);
    const kept = losses.filter(([room]) => this.wanted.includes(room) && !live.includes(room));
    if (kept.length < losses.length) this.#store.set({ lost: toObject(kept) });
  }

  /**
   * Makes the handle's rooms those of the last render.
   * @param {string[]} retried The lost rooms to add again.
   */
  async #sync(retried = []) {
    const handle = this.#handle;
    const rooms = this.wanted;
    if (!handle || (rooms === this.#synced && retried.length === 0)) return;
    const before = new Set(this.#synced);
    const after = new Set(rooms);
    const removed = [...before].filter((room) => !after.has(room));
    const added = rooms.filter((room) => !before.has(room) || retried.includes(room));
    this.#synced = rooms;
    const isCurrent = () => handle === this.#handle;
    try {
      await Promise.all([
        handle.remove(removed).then(() => isCurrent() && removed.length > 0 && this.#drop(removed)),
        handle.add(added),
      ]);
      if (!isCurrent()) return;
      this.#clearLosses(handle.rooms);
      // An overlapping change may have failed.
      const synced = new Set(this.#synced);
      if (this.#store.read().error && this.wanted.every((room) => synced.has(room))) this.#store.set({ error: null });
    } catch (thrown) {
      const error = /** @type {RollcallError} */ (thrown);
      if (!isCurrent()) return;
      // The other rooms stay live, and the next attempt adds these again.
      this.#synced = this.#synced.filter((room) => !added.includes(room));
      this.#store.report(error);
      if (TEMPORARY_CODES.includes(error.code)) this.#store.retry(() => this.#sync());
    }
  }
}

/**
 * @param {RoomMessage} message
 * @returns {string | undefined} A notification has no room.
 */
const roomOf = (message) => Object(message).room;

const MAX_MESSAGES = 1000;
/** A room that has received more during a pause loses as many of its oldest messages. */
const MAX_MISSED = 100;
