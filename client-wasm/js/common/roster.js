// The members of a room, updated change by change, and the room event that each change amounts to.

import { compareCodePoints, sortedIndex } from "./values.js";

/** @import { Reactions } from "./amendments.js" */
/** @import { Summary } from "./reaction_summary.js" */
/** @typedef {{ device: string, revision: number }} Address */
/** @typedef {{ username: string, addresses: Address[] }} User */
/** @typedef {{ users: User[], revision: number, isResumed?: boolean }} Snapshot */
/**
 * @typedef {Address & {
 *   type: string,
 *   username: string,
 *   online?: boolean,
 *   origin?: string,
 *   room?: string,
 *   to?: string,
 *   published?: true,
 *   deleted?: number,
 *   evicted?: number,
 *   edited?: number,
 *   reacted?: number,
 *   by?: string,
 *   key?: string,
 *   reactions?: Reactions,
 *   reaction_summary?: Summary,
 *   user?: string,
 *   store?: false,
 *   ordered?: false,
 *   data?: unknown,
 *   sent_at_ms?: number,
 *   edit_revision?: number,
 * }} Change
 */
/** @typedef {Address & { name: string, room?: string, addresses: Address[] }} Member */
/**
 * @typedef {Address & {
 *   type: string,
 *   name: string,
 *   to?: string,
 *   own?: true,
 *   history?: true,
 *   lost?: true,
 *   store?: false,
 *   room?: string,
 *   data?: unknown,
 *   sent_at_ms?: number,
 *   edit_revision?: number,
 *   edited_by_author?: true,
 *   reactions?: Reactions,
 *   reaction_summary?: Summary,
 * }} RoomEvent
 */

export class Roster {
  #prefix;
  #username;
  #snapshotRevision;
  /** Whether to report a replayed change as a room event although the initial member list already reflects it. */
  #reportsReplay = false;
  /** @type {Map<string, Member>} By username. */
  #members = new Map();
  /**
   * The values of `#members` as an array. It is kept up to date only while the application reads the member list after
   * every change.
   * @type {Member[] | undefined}
   */
  #list;
  /** @type {Member[] | undefined} The application's copy. Changes never modify it, so it can be React state. */
  #copy;

  /**
   * @param {string | undefined} prefix Absent for several rooms, whose events and members then have `room`, and whose
   *   members are sorted.
   * @param {string | undefined} username This client's own, if it has joined.
   * @param {Snapshot} snapshot
   */
  constructor(prefix, username, { users, revision }) {
    this.#prefix = prefix;
    this.#username = username;
    this.#snapshotRevision = revision;
    for (const user of users) {
      this.#set(
        user.username,
        user.addresses.sort((a, b) => a.revision - b.revision),
      );
    }
  }

  get members() {
    if (!this.#list) {
      this.#list = [...this.#members.values()];
      if (this.#prefix === undefined) this.#list.sort(byUsername);
    }
    // The length also differs if the application has added to or removed from its copy.
    if (this.#copy?.length !== this.#list.length) this.#copy = this.#list.slice();
    return this.#copy;
  }

  /** @param {{ reportsReplay?: boolean }} [options] */
  copy({ reportsReplay = this.#reportsReplay } = {}) {
    const copy = new Roster(this.#prefix, this.#username, { users: [], revision: this.#snapshotRevision });
    copy.#reportsReplay = reportsReplay;
    copy.#members = new Map(this.#members);
    return copy;
  }

  /**
   * Stops treating changes with old revisions as replays of the snapshot. This is needed after missed events, because a
   * restored cluster reports registrations with their old revisions.
   */
  endReplay() {
    this.#snapshotRevision = -1;
  }

  /**
   * Forgets the members of a room, without events.
   * @param {string} room
   */
  removeRoom(room) {
    for (const [username, member] of this.#members) if (member.room === room) this.#set(username, []);
  }

  /**
   * @param {Change} change
   * @returns {RoomEvent | undefined} Nothing for a deletion, an edit, state, or a change from before the handle
   *   started.
   */
  apply(change) {
    const { type, username, online } = change;
    if (username === undefined) return undefined;

    const sender = change.user === undefined ? this.#identify(username) : { name: username };
    /** @type {RoomEvent} */
    const event = addDetails({ type: "message", ...sender }, change);
    if (username === this.#username && !change.published) event.own = true;
    if (change.to) event.to = this.#nameOf(change.to);
    if (type === "Message") return event;

    const details = addDetails({}, change);
    const before = this.#members.get(username);
    const addresses = before?.addresses.filter(({ device }) => device !== details.device) ?? [];
    // If a member is still online on another device, the event has that device's fields, as `members` does.
    const isKept = type === "UserDisconnected" && online;
    if (isKept) Object.assign(event, addresses[addresses.length - 1], details);

    if (details.revision <= this.#snapshotRevision) {
      if (!this.#reportsReplay) return undefined;
      const hasOlderDevice = before?.addresses.some(({ revision }) => revision < details.revision);
      if (type === "UserConnected" && !hasOlderDevice) return { ...event, type: "joined" };
      return { ...event, type: type === "UserDisconnected" && !online ? "left" : "updated" };
    }

    if (type !== "UserDisconnected") addresses.push(details);
    this.#set(username, addresses);
    if (before) event.type = addresses.length > 0 ? "updated" : "left";
    else event.type = "joined";
    return event;
  }

  /**
   * @param {string} username
   * @param {Address[]} addresses In order of their last change.
   */
  #set(username, addresses) {
    const before = this.#members.get(username);
    const after =
      addresses.length > 0 ? [{ ...this.#identify(username), ...addresses[addresses.length - 1], addresses }] : [];
    if (after[0]) this.#members.set(username, after[0]);
    else this.#members.delete(username);
    if (!this.#copy) this.#list = undefined;
    this.#copy = undefined;
    if (before) this.#list?.splice(this.#list.indexOf(before), 1, ...after);
    else if (this.#prefix !== undefined) this.#list?.push(...after);
    else if (after[0]) this.#list?.splice(positionOf(this.#list, after[0]), 0, after[0]);
  }

  /** @param {string} username */
  #identify(username) {
    const name = this.#nameOf(username);
    return this.#prefix === undefined ? { room: roomOf(username), name } : { name };
  }

  /**
   * The sender of a direct message may be outside the room.
   * @param {string} username
   */
  #nameOf(username) {
    const prefix = this.#prefix ?? `${roomOf(username)}/`;
    return username.startsWith(prefix) ? username.slice(prefix.length) : username;
  }
}

/**
 * Copies the fields of a change that the application sees. A rest pattern and a spread take several times as long.
 * @template {Record<string, unknown>} T
 * @param {T} target
 * @param {Change} change
 */
function addDetails(target, change) {
  for (const key of Object.keys(change)) {
    if (key === "type" || key === "username" || key === "online" || key === "origin") continue;
    /** @type {Record<string, unknown>} */ (target)[key] = change[/** @type {keyof Change} */ (key)];
  }
  return /** @type {T & Address} */ (target);
}

/**
 * Compares members of several rooms.
 * @param {Member} a
 * @param {Member} b
 */
export const byUsername = (a, b) => compareCodePoints(`${a.room}/${a.name}`, `${b.room}/${b.name}`);

/**
 * The position of a new member in a sorted list.
 * @param {Member[]} list
 * @param {Member} member
 */
const positionOf = (list, member) => sortedIndex(list, (other) => byUsername(other, member));

/** @param {string} username */
export const roomOf = (username) => username.slice(0, Math.max(username.lastIndexOf("/"), 0));
