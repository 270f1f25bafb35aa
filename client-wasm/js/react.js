// @ts-self-types="./react.d.ts"
// Entry `rollcall-client/react`: a provider and hooks for rooms and notifications.
"use client";

export { RollcallProvider, useNotifications, useRollcall, useRoom, useRooms } from "./react/hooks.js";
