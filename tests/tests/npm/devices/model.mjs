// After random steps, both devices of a user must show what a fresh client shows. A seed fixes the steps, not their
// timing. devices.rs starts the server.

import assert from "node:assert/strict";
import process from "node:process";
import { describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { Device, WHOLE_HISTORY } from "./device.mjs";
import { World, api } from "./world.mjs";

const [FIRST_SEED, LAST_SEED = FIRST_SEED] = (process.env.DEVICE_SEEDS ?? "1-4").split("-").map(Number);
const ROUNDS = 2;
const STEPS_PER_ROUND = 85;
const TIMEOUT_MS = 60_000;

assert.ok(FIRST_SEED <= LAST_SEED, "DEVICE_SEEDS must be a number, or a range such as 1-100");
describe("two devices agree with a fresh client", { concurrency: 4 }, () => {
  for (let seed = FIRST_SEED; seed <= LAST_SEED; seed++) test(`seed ${seed}`, (t) => run(t, seed));
});

async function run(t, seed) {
  const world = new World(seed);
  try {
    await Promise.all(world.devices.map((device) => device.open(5, world.boardOptions.get(device))));
    for (let round = 0; round < ROUNDS; round++) {
      for (let step = 0; step < STEPS_PER_ROUND; step++) await world.step();
      // A later reload would hide a room that stays silent.
      await world.step("addRoomWithoutToken");
      world.log.push("compare");
      await Promise.all(world.devices.map((device) => device.recover()));
      await eventually(async () =>
        assert.deepEqual((await api.getMessages({ room: world.expiringRoom })).messages, []),
      );
      await eventually(() => compareWithFreshClient(world));
      await eventually(() => compareBoards(world));
    }
    assert.deepEqual(world.errors, []);
  } catch (error) {
    for (const line of world.log) t.diagnostic(line);
    t.diagnostic(`repeat with: DEVICE_SEEDS=${seed} cargo xtask test npm devices::`);
    throw error;
  } finally {
    for (const device of world.devices) device.unload();
  }
}

/** No event says that all markers are stored and all repairs are done. */
async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (let pauseMs = 250; ; pauseMs *= 1.5) {
    try {
      return await check();
    } catch (error) {
      if (!(error instanceof assert.AssertionError) || Date.now() > deadline) throw error;
    }
    await pause(pauseMs);
  }
}

async function compareWithFreshClient(world) {
  const fresh = new Device(world);
  try {
    await fresh.open(WHOLE_HISTORY, []);
    for (const room of world.rooms) {
      const { marker, error } = fresh.unread.snapshot.counts[room];
      assert.ifError(error);
      const lostMarks = [...world.marks].filter((mark) => mark.room === room && mark.marker > marker);
      assert.deepEqual({ lostMarks }, { lostMarks: [] });
      for (const device of world.devices) compareRoom(world, room, device, fresh);
    }
  } finally {
    fresh.unload();
  }
}

async function compareBoards({ boardRoom, devices }) {
  const { entries } = await api.getState({ room: boardRoom });
  for (const { feed, key, keys } of devices.flatMap(({ board }) => board.hooks).filter(({ isShown }) => isShown)) {
    const { status, error, keys: shown } = feed.read();
    const expected = entries.filter((entry) => keys.includes(entry.key)).map((entry) => [entry.key, entry.value]);
    assert.deepEqual(
      { [key]: [status, error, shown.pendingKeys, Object.entries(shown.overlay())] },
      { [key]: ["connected", null, [], expected] },
    );
  }
}

function compareRoom(world, room, device, fresh) {
  const compare = (hook, actual, expected) => {
    const label = `${hook} of device ${world.devices.indexOf(device)} in ${room}`;
    assert.deepEqual({ [label]: actual }, { [label]: expected });
  };
  compare("useUnread", device.unread.snapshot.counts[room], fresh.unread.snapshot.counts[room]);

  const feedOf = ({ feed }) => feed.snapshot.messages.filter((message) => message.room === room);
  const history = feedOf(fresh);
  // Retention takes no message off an open page, or a room that retains nothing would show nothing.
  const oldest = room.startsWith("kept/") ? 0 : (history[0]?.revision ?? Infinity);
  const isCompared = ({ revision }) => revision >= oldest || world.deleted.has(revision);
  compare("useFeed's error", device.feed.snapshot.lost[room] ?? device.feed.snapshot.error, null);
  compare("useFeed", feedOf(device).filter(isCompared).map(content), history.map(content));

  if (!device.lists.has(room)) return;
  const { messages, hasOlder, hasNewer, status } = device.lists.get(room).snapshot;
  const from = hasOlder ? (messages[0]?.revision ?? Infinity) : 0;
  const to = hasNewer ? (messages.at(-1)?.revision ?? 0) : Infinity;
  const expected = fresh.lists.get(room).snapshot.messages.filter(({ revision }) => revision >= from && revision <= to);
  compare("useRoom's status", status, "connected");
  compare("useRoom", messages.filter(isCompared).map(content), expected.map(content));
}

/** A repair does not restore the order of a reaction's names, and a summary's names are a sample. */
function content({ revision, name, data, edit_revision, reactions, reaction_summary }) {
  const { count, own } = reaction_summary?.["+"] ?? {};
  return JSON.stringify({ revision, name, data, edit_revision, count, own, names: reactions?.["+"].toSorted() });
}
