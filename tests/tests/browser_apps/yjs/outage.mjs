// An outage that outlasts the session, the timeout of calls and the provider's longest pause, in simulated time.

import { fastForward } from "./timers.mjs";
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, until, users } from "./support.mjs";

const DEFAULT_TIMEOUT_MS = 5000;

/** Fails on the simulated clock, which a real socket cannot keep up with. */
class RefusedSocket extends EventTarget {
  static OPEN = 1;
  readyState = 3;

  constructor() {
    super();
    setTimeout(() => this.dispatchEvent(Object.assign(new Event("close"), { code: 1006, reason: "" })));
  }

  close() {}
}

async function openEditor(t, name, options) {
  const editor = await open(t, "outage", name, undefined, options);
  editor.provider.awareness.setLocalStateField("user", name);
  return editor;
}

test("edits and cursors converge after a minute offline", async (t) => {
  const ann = await openEditor(t, "ann");
  const carl = await openEditor(t, "carl", { timeout: DEFAULT_TIMEOUT_MS });
  await until(() => users(ann) === "ann,carl" && users(carl) === "ann,carl");
  carl.client.setOffline(true);
  await until(() => ann.room.members.length === 1 && carl.provider.status !== "connected");
  ann.text.insert(0, "missed");
  await ann.provider.flush();
  ann.provider.destroy();
  await ann.room.leave();
  await ann.client.close();

  const { WebSocket } = globalThis;
  globalThis.WebSocket = RefusedSocket;
  for (let second = 0; second < 60; second++) {
    // The edits end early, so that no new one prompts the write after the outage.
    if (second < 30) for (let count = 0; count < 200; count++) carl.text.insert(carl.text.length, "γ");
    await fastForward(1000);
    assert.deepEqual([carl.provider.synced, carl.provider.saved], [false, false]);
  }
  globalThis.WebSocket = WebSocket;

  const bob = await openEditor(t, "bob");
  carl.client.setOffline(false);
  await until(() => carl.provider.saved && carl.provider.synced);
  await until(() => users(bob) === "bob,carl" && users(carl) === "bob,carl");
  const { text } = await open(t, "outage");
  assert.deepEqual(text.toString().split("missed").sort(), ["", "γ".repeat(6000)]);
  await until(() => [bob, carl].every((editor) => editor.text.toString() === text.toString()));
  assert.deepEqual([bob.errors, carl.errors], [[], []]);
});
