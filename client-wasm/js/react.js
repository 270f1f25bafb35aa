// @ts-self-types="./react.d.ts"
// Entry `rollcall-client/react`: a provider and hooks for rooms, notifications and unread counts.
"use client";

export {
  RollcallProvider,
  useFeed,
  useNotifications,
  useRollcall,
  useRoom,
  useRoomKey,
  useRooms,
  useUnread,
} from "./react/hooks.js";
