// @ts-self-types="./react.d.ts"
// Entry `rollcall-client/react`: a provider and hooks for rooms, presence, notifications and unread counts.
"use client";

export {
  RollcallProvider,
  useFeed,
  useNotifications,
  usePresence,
  useRollcall,
  useRoom,
  useRoomKey,
  useRooms,
  useUnread,
} from "./react/hooks.js";
