// Decides whether a cluster has so many online users that the console should download their list only on request. The
// client library delivers the whole list at once, which blocks the page for about 10 ms per 1,000 users.

import { PAGE } from "./room_index.js";

/** @import { Rollcall } from "rollcall-client" */

const MAX_USERS = 20_000;

/**
 * Whether the cluster has too many users to download. Only an operator's status counts them, so for other logins the
 * members of rooms are counted instead.
 * @param {Pick<Rollcall, "getStatus" | "getRooms">} rollcall
 */
export async function hasManyUsers(rollcall) {
  const { registrations } = await rollcall.getStatus();
  if (registrations !== undefined) return registrations > MAX_USERS;

  let members = 0;
  for (let after; members <= MAX_USERS;) {
    const { rooms, more } = await rollcall.getRooms({ after, limit: PAGE });
    for (const room of rooms) members += room.members;
    if (!more) break;
    after = rooms.at(-1)?.room;
  }
  return members > MAX_USERS;
}
