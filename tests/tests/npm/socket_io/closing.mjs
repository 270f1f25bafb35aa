// `rollcall.close()` first sends the queues of emitters and adapters, and reports what its deadline cuts off.

import { deepEqual, equal, match, rejects } from "node:assert/strict";
import { test } from "node:test";
import { Rollcall } from "rollcall-client";
import { createEmitter } from "rollcall-client/socket.io";
import {
  PATIENCE,
  cluster,
  connect,
  connectRollcall,
  drain,
  newRoom,
  range,
  reconnect,
  rightsFor,
  servers,
  sign,
  socketOf,
  until,
} from "./support.mjs";

const PUBLISHER = { publish: ["socket.io/*"] };
const DEADLINE_MS = 5000;
/** These fill several commits. */
const PACKETS = range(3000).map((number) => ["n", number, "x".repeat(200)]);

/** Calls `close` with a clock that advances by `elapsedMs` and then stops, so a slow machine reaches no deadline. */
function close(t, rollcall, elapsedMs = DEADLINE_MS - 1) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const closing = rollcall.close();
  t.mock.timers.tick(elapsedMs);
  t.mock.timers.reset();
  return closing;
}

async function startReader(t) {
  const nodes = await cluster(t, 1);
  return { room: nodes.room, io: nodes[0].io, client: await connect(t, nodes[0].url) };
}

const withCommit = (rollcall, commit) =>
  new Proxy({}, { get: (_, name) => (name === "commit" ? commit : rollcall[name]) });

test("close sends the queues of all emitters", async (t) => {
  const { room, io, client } = await startReader(t);
  const rollcall = await connectRollcall(PUBLISHER);
  const errors = [];
  const [first, second] = range(2).map(() => createEmitter(rollcall, { room, onError: (error) => errors.push(error) }));
  for (const packet of PACKETS) first.emit(...packet);
  second.emit("second");
  const closing = close(t, rollcall);
  await rollcall.close();
  equal(rollcall.state, "closed");
  equal(await closing, undefined);
  const [log] = await drain(io, [client]);
  deepEqual([log.filter(([event]) => event === "n"), log.length, errors], [PACKETS, PACKETS.length + 1, []]);
});

test("close waits for the first connection, and repeats a failed commit", async (t) => {
  const { room, io, client } = await startReader(t);
  const rollcall = await Rollcall.connect({ servers, token: sign(PUBLISHER), timeout: PATIENCE, lazy: true });
  let attempts = 0;
  const commit = (commit) => (attempts++ === 0 ? Promise.reject({ code: "no_quorum" }) : rollcall.commit(commit));
  const codes = [];
  createEmitter(withCommit(rollcall, commit), { room, onError: ({ code }) => codes.push(code) }).emit("late");
  equal(rollcall.state, "connecting");
  await close(t, rollcall);
  deepEqual([await drain(io, [client]), codes], [[[["late"]]], ["unavailable"]]);
});

test("at the deadline, close logs the lost packets before it resolves", async (t) => {
  const logged = t.mock.method(console, "error", () => {});
  // Without a token, this client stays disconnected.
  const rollcall = await Rollcall.connect({ servers, getToken: () => null, timeout: PATIENCE, lazy: true });
  const emitter = createEmitter(rollcall, { room: newRoom() });
  for (const packet of PACKETS) emitter.emit(...packet);
  await close(t, rollcall, DEADLINE_MS);
  equal(rollcall.state, "closed");
  equal(logged.mock.callCount(), 1);
  match(logged.mock.calls[0].arguments[0], /could not send 3000 packet\(s\): .*closed the client/);
});

test("close resolves although Rollcall refuses the packets", async (t) => {
  const rollcall = await connectRollcall({});
  const errors = [];
  createEmitter(rollcall, { room: newRoom(), onError: (error) => errors.push(error) }).emit("refused");
  await close(t, rollcall);
  deepEqual(
    errors.map(({ code, packets, cause }) => [code, packets, cause.code]),
    [["not_sent", 1, "forbidden"]],
  );
});

test("with empty queues, close takes effect at once, and resolves after the registrations have ended", async (t) => {
  const room = newRoom();
  const [rollcall, observer] = await Promise.all(range(2).map(() => connectRollcall(rightsFor(room))));
  t.after(() => observer.close());
  await rollcall.connectUser(`${room}/worker`);
  const emitter = createEmitter(rollcall, { room });
  emitter.emit("stored");
  await emitter.flush();
  const closing = close(t, rollcall, 0);
  await rejects(rollcall.ping(), { code: "closed" });
  await closing;
  deepEqual([rollcall.state, (await observer.subscribe({ room })).users], ["closed", []]);
});

test("without io.close, close delivers an adapter's queue to the clients of all processes", async (t) => {
  const nodes = await cluster(t, 2);
  const [own, other] = await Promise.all(nodes.map(({ url }) => connect(t, url)));
  for (const packet of PACKETS) nodes[0].io.emit(...packet);
  await close(t, nodes[0].rollcall);
  deepEqual(await drain(nodes[1].io, [other]), [PACKETS]);
  await until(() => !own.connected);
  deepEqual([own.log, nodes[0].errors.map(({ code }) => code)], [PACKETS, ["stopped"]]);
});

test("at the deadline, an adapter reports its queue before close resolves", async (t) => {
  const replace = () => ({ commit: () => Promise.reject({ code: "no_quorum" }) });
  const [{ io, rollcall, errors }] = await cluster(t, 1, { replace });
  for (const packet of PACKETS) io.emit(...packet);
  await until(() => errors.length > 0);
  await close(t, rollcall, DEADLINE_MS);
  equal(
    errors.reduce((sum, { packets = 0 }) => sum + packets, 0),
    PACKETS.length,
  );
});

test("close saves an adapter's queued sessions", async (t) => {
  const nodes = await cluster(t, 2, { recovery: {} });
  const client = await connect(t, nodes[0].url);
  await drain(nodes[0].io, [client]);
  socketOf(nodes[0], client).join("late");
  await close(t, nodes[0].rollcall);
  await until(() => !client.connected);
  equal(await reconnect(client, nodes[1]), true);
  equal(socketOf(nodes[1], client).rooms.has("late"), true);
});

test("at the deadline, an adapter reports its unsaved sessions before close resolves", async (t) => {
  let isStalled = false;
  const replace = (rollcall) => ({
    commit: (commit) => (isStalled ? Promise.reject({ code: "no_quorum" }) : rollcall.commit(commit)),
  });
  const [node] = await cluster(t, 1, { recovery: {}, replace });
  const client = await connect(t, node.url);
  await drain(node.io, [client]);
  isStalled = true;
  socketOf(node, client).join("late");
  await until(() => node.errors.length > 0);
  await close(t, node.rollcall, DEADLINE_MS);
  equal(node.errors.filter(({ code }) => code === "session_failed").length, 1);
});
