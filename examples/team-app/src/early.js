// What `templates/early_join.html` has put into a signed-in user's page.

import { useEffect, useState } from "react";

/** @import { RoomMessage } from "rollcall-client" */
/** @import { Session, TeamRoom } from "./api.js" */

/** @type {{ session?: Session, rooms?: TeamRoom[], token?: string, room?: string, messages?: RoomMessage[] }} */
export let early = Object(globalThis).early ?? {};

/** The next user must not get this one's data. */
export function forgetEarly() {
  early = {};
  Object.assign(globalThis, { early });
  delete Object(globalThis).rollcallEarly?.messages;
}

/** Returns the page's token once. With the same token, the client continues the early join without a round trip. */
export function takeToken() {
  const { token } = early;
  delete early.token;
  return token;
}

/**
 * The history from the early join, until the client has joined that room.
 * @param {string} room
 * @param {boolean} isJoining
 */
export function usePreview(room, isJoining) {
  const [messages, setMessages] = useState(early.messages);
  useEffect(() => {
    if (!isJoining) delete early.room;
    else if (early.room) Object(globalThis).rollcallEarly.messages.then(setMessages);
  }, [isJoining]);
  return isJoining && room === early.room ? messages : undefined;
}
