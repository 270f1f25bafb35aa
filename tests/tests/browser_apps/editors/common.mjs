// What the scripts of this directory share. Their first arguments are a server's URL and the secret of its tokens.

import assert from "node:assert/strict";
import { RollcallServer } from "rollcall-client/server";

export const TIMEOUT_MS = 120_000;
const secret = process.argv[3];
export const server = process.argv[2];
export const api = new RollcallServer({ servers: [server], secret, timeout: TIMEOUT_MS });

/** Vera is a viewer, and everyone else an editor. */
export function tokenFor(subject, rooms) {
  const write = Object.fromEntries(rooms.map((room) => [room, ["yjs/*"]]));
  // hook.tsx keeps its name when its user changes.
  const register = rooms.map((room) => `${room}/member`);
  return api.signToken({ subject, rights: subject === "vera" ? { rooms, register } : { rooms, register, write } });
}

export async function eventually(read, expected) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await new Promise((resolve) => setTimeout(resolve, 50))) {
    const found = await read();
    try {
      return assert.deepEqual(found, expected);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}
