// What a feed publishes.

import { NO_STATE } from "./state_copy.js";

/** @import { RollcallError, UnreadCounts } from "rollcall-client" */
/** @import { RoomState } from "rollcall-client/react" */
/** @import { StateSnapshot } from "./state_copy.js" */
/**
 * @typedef {Pick<
 *   RoomState,
 *   "members" | "messages" | "status" | "error" | "truncated" | "handle" | "hasOlder" | "hasNewer"
 * > & { keys: StateSnapshot, counts: UnreadCounts, lost: Record<string, RollcallError> }} Snapshot
 */

/** @type {Snapshot} */
export const IDLE = {
  members: [],
  messages: [],
  status: "idle",
  error: null,
  keys: NO_STATE,
  truncated: false,
  handle: null,
  hasOlder: false,
  hasNewer: false,
  counts: toObject([]),
  lost: toObject([]),
};
/** @type {Snapshot} */
export const CONNECTING = { ...IDLE, status: "connecting" };

/** @param {Snapshot | undefined} snapshot */
export const hasValues = (snapshot) => snapshot?.status === "connected" || snapshot?.status === "reconnecting";

/**
 * The object has no prototype, because users choose the keys.
 * @template Value
 * @param {[string, Value][]} entries
 * @returns {Record<string, Value>}
 */
export function toObject(entries) {
  return Object.setPrototypeOf(Object.fromEntries(entries), null);
}
