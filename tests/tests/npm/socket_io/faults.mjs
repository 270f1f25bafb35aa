// Large packets, bursts, failed publishes and stalled processes: each loses nothing, or is reported.

import { deepEqual, equal, rejects } from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { PATIENCE, cluster, connect, drain, newRoom, range, reconnect, rightsFor, serve, spawn, until } from "./support.mjs";

const failure = (code) => Object.assign(new Error(code), { code });
const codes = ({ errors }) => errors.map(({ code }) => code);

test("large packets, bursts and long lists fit the default limits", async (t) => {
  const nodes = await cluster(t, 2, { room: newRoom("plain"), recovery: {} });
  const [{ io }, client] = [nodes[0], await connect(t, nodes[1].url)];
  for (const data of ['"😀\n'.repeat(150_000), randomBytes(900_000)]) {
    io.emit("large", data);
    deepEqual(await drain(io, [client]), [[["large", data]]]);
  }
  for (const n of range(5000)) io.emit("n", n);
  deepEqual(await drain(io, [client]), [range(5000).map((n) => ["n", n])]);
  const others = await Promise.all(range(149).map(() => connect(t, nodes[1].url)));
  deepEqual((await io.fetchSockets()).map(({ id }) => id).sort(), [client, ...others].map(({ id }) => id).sort());
  deepEqual(nodes.flatMap(codes), []);
});

test("writes with an unknown outcome are repeated without duplicates", async (t) => {
  const counts = new Map();
  // Of three attempts, the first is not applied, and the second is applied but reports a timeout.
  const replace = (rollcall) => ({
    async commit(commit) {
      const kind = commit.messages ? "messages" : "changes";
      const attempt = counts.set(kind, (counts.get(kind) ?? 0) + 1).get(kind);
      if (attempt === 1) throw failure("unreachable");
      const result = await rollcall.commit(commit);
      if (attempt === 2 || attempt === 4) throw failure("timeout");
      return result;
    },
  });
  const nodes = await cluster(t, 1, { replace, recovery: {} });
  const [[node], [other]] = [nodes, await cluster(t, 1, { room: nodes.room, recovery: {} })];
  const client = await connect(t, node.url);
  const events = [["first"], ["large", "x".repeat(400_000)], ["last"]];
  for (const event of events) node.io.emit(...event);
  deepEqual(await drain(node.io, [client]), [events]);
  await until(() => counts.get("changes") >= 5);
  await Promise.all([once(client, "disconnect"), node.close()]);
  equal(await reconnect(client, other), true);
  deepEqual(new Set(codes(node)), new Set(["unavailable"]));
});

test("the queue is bounded during an outage, and reports what it drops", async (t) => {
  let isDown = true;
  const replace = (rollcall) => ({ commit: async (commit) => (isDown ? Promise.reject(failure("no_quorum")) : rollcall.commit(commit)) });
  const [node] = await cluster(t, 1, { replace, maxQueueBytes: 35_000 });
  const client = await connect(t, node.url);
  for (const n of range(10)) node.io.emit("n", n, "x".repeat(10_000));
  await until(() => node.errors.length === 2);
  deepEqual(node.errors.map(({ code, packets }) => [code, packets]), [["not_sent", 7], ["unavailable", undefined]]);
  await rejects(node.io.serverSideEmitWithAck("ask", "x".repeat(10_000)), /maxQueueBytes/);
  isDown = false;
  deepEqual((await drain(node.io, [client]))[0].map(([, n]) => n), [0, 1, 2]);
  node.io.emit("fits again", "x".repeat(30_000));
  equal((await drain(node.io, [client]))[0].length, 1);
  isDown = true;
  node.io.emit("unsent");
  await node.io.close();
  deepEqual([node.errors.at(-1).code, node.errors.at(-1).packets], ["not_sent", 1]);
});

test("missing permissions and a closed client are reported", async (t) => {
  const room = newRoom();
  const [mute] = await cluster(t, 1, { room, rights: { ...rightsFor(room), publish: [] } });
  mute.io.emit("refused");
  await rejects(mute.io.fetchSockets(), { code: "forbidden" });
  deepEqual(mute.errors.map(({ code, packets, cause }) => [code, packets, cause.code]), [["not_sent", 2, "forbidden"]]);

  let isRefused = true;
  const replace = (rollcall) => ({ subscribe: async (filter) => (isRefused ? Promise.reject(failure("forbidden")) : rollcall.subscribe(filter)) });
  const late = await serve({ room, replace, isAwaited: false });
  t.after(late.close);
  const client = await connect(t, late.url);
  isRefused = false;
  await once(client, "disconnect");
  deepEqual(codes(late), ["unavailable", "gap"]);

  const [closed] = await cluster(t, 1);
  closed.rollcall.close();
  closed.io.emit("late");
  await until(() => codes(closed).includes("not_sent"));
});

test("a gap without a later message is reported too", async (t) => {
  let [isLost, onResync] = [false, undefined];
  // The client emits `resync`, and marks the next message, whenever that comes.
  const replace = (rollcall) => ({
    on: (_, listener) => (onResync = listener),
    async subscribe(filter) {
      const watch = await rollcall.subscribe(filter);
      const next = () => watch.next().then(({ done, value }) => ({ done, value: { ...value, lost: isLost } }));
      return { revision: watch.revision, users: watch.users, next, return: () => watch.return() };
    },
  });
  const [node] = await cluster(t, 1, { replace });
  const client = await connect(t, node.url);
  isLost = true;
  onResync();
  equal((await once(client, "disconnect"))[0], "transport close");
  deepEqual(codes(node), ["gap"]);
});

test("a process that stalls for 6 s at 1.2 MB/s loses nothing under the rule, and reports a gap without it", async (t) => {
  const [ruled, plain] = await Promise.all(
    [newRoom(), newRoom("plain")].map(async (room) => {
      const [[sender], app] = await Promise.all([cluster(t, 1, { room }), spawn({ room })]);
      t.after(() => app.child.kill("SIGKILL"));
      const client = await connect(t, app.url);
      await until(() => client.log.splice(0).length > 0);
      app.child.kill("SIGSTOP");
      return { io: sender.io, app, client };
    }),
  );
  const text = "x".repeat(120_000);
  for (const n of range(60)) {
    for (const { io } of [ruled, plain]) io.emit("n", n, text);
    await setTimeout(100);
  }
  // Once a request waits only for the stalled process, the earlier packets are in the room.
  await Promise.all([ruled, plain].map(({ io }) => until(() => io.timeout(100).fetchSockets().catch(({ message }) => message.includes("process")))));
  const resumedAt = Date.now();
  for (const { app } of [ruled, plain]) app.child.kill("SIGCONT");

  await until(() => plain.app.errors.includes("gap"));
  t.diagnostic(`the gap was reported after ${Date.now() - resumedAt} ms`);
  await until(() => !plain.client.connected);
  const numbers = plain.client.log.map(([, n]) => n);
  deepEqual(numbers, range(numbers.length));
  equal(await reconnect(plain.client, plain.app), false);
  equal((await plain.io.timeout(PATIENCE).fetchSockets()).length, 1);

  deepEqual((await drain(ruled.io, [ruled.client]))[0].map(([, n]) => n), range(60));
  deepEqual(ruled.app.errors, []);
});
