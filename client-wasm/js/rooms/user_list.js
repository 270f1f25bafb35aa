// The `users` list of a subscription whose events the application iterates over. The list is updated in JavaScript from
// each event, because fetching it from the WebAssembly module again would serialize and parse every user.

import { compareCodePoints, sortedIndex } from "../common/values.js";

/** @import { Address, Change, User } from "../common/roster.js" */
/** @typedef {{ revision: number, cursor: string }} Watch */

export class UserList {
  #watch;
  #copyUsers;
  /** @type {User[] | undefined} Absent until the application reads them. */
  #users;
  /** The watch's revision when `#users` was last up to date. */
  #revision = 0;

  /**
   * @param {Watch} watch
   * @param {(this: Watch) => User[]} copyUsers
   */
  constructor(watch, copyUsers) {
    this.#watch = watch;
    this.#copyUsers = copyUsers;
  }

  /**
   * Returns a copy of the user list, so that the application cannot alter the names and devices that `apply` relies on
   * to update the list. Only the `meta` objects are shared between the copies.
   */
  read() {
    const { revision } = this.#watch;
    // Copy the users from the module again unless the list is at the watch's revision. That revision is 0 once the
    // subscription has ended, and ahead of the list while an event is on its way to `apply`.
    if (!this.#users || revision === 0 || revision !== this.#revision) this.#users = this.#copyUsers.call(this.#watch);
    this.#revision = revision;
    return this.#users.map(({ username, addresses }) => ({ username, addresses: addresses.map((it) => ({ ...it })) }));
  }

  /** @param {Change} change An event that the application is about to receive. */
  apply(change) {
    const users = this.#users;
    if (!users) return;
    const { revision, cursor } = this.#watch;
    this.#revision = revision;

    const { type, username } = change;
    // Skip a replayed event, which the initial user list already reflects. A replay is recognized by the cursor being
    // behind the subscription's revision. An old revision on the event itself does not indicate a replay, because the
    // events that bring the list up to date after a gap have old revisions too.
    if (!type.startsWith("User") || Number(cursor.split(":").pop()) !== revision) return;

    const at = sortedIndex(users, (user) => compareCodePoints(user.username, username));
    const [before] = users[at]?.username === username ? users.splice(at, 1) : [];
    const addresses = before?.addresses.filter(({ device }) => device !== change.device) ?? [];
    if (type !== "UserDisconnected") addresses.push(addressOf(change));
    addresses.sort((a, b) => compareCodePoints(a.device, b.device));
    if (addresses.length > 0) users.splice(at, 0, { username, addresses });
  }
}

/**
 * Extracts a device's address from an event. Converting it to JSON and back omits absent fields, and copies `meta`,
 * which the event's reader may modify.
 * @param {Address & Record<string, unknown>} change
 * @returns {Address}
 */
const addressOf = ({ device, ip, port, meta, connected_at_ms, revision }) =>
  JSON.parse(JSON.stringify({ device, ip, port, meta, connected_at_ms, revision }));
