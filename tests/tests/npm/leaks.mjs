// What the garbage collector must be able to free, and what the client must not buffer, copy or parse twice. mod.rs
// starts the server, and passes `--expose-gc`.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { setImmediate, setTimeout } from "node:timers/promises";
import { RunFeed } from "../../../target/npm/rollcall-client/ai/feed.js";
import { Rollcall, initSync } from "../../../target/npm/rollcall-client/node.js";
import { Connection } from "../../../target/npm/rollcall-client/react/connection.js";
import { signToken } from "../../../target/npm/rollcall-client/server.js";

const options = { servers: [process.env.SERVER], timeout: 60_000 };
const token = await signToken({
  secret: process.env.SECRET,
  subject: "ann",
  rights: { rooms: ["hall", "read"], write: { read: ["*"] } },
});
const RealSocket = WebSocket;
// As in a page, a forgotten listener keeps its object.
const page = new EventTarget();
for (const method of ["addEventListener", "removeEventListener"]) globalThis[method] = page[method].bind(page);

/** A finalizer can release further objects, so this takes several collections. */
async function assertFreed(references) {
  assert.ok(references.length > 0);
  const kept = () => references.filter((reference) => reference.deref()).length;
  for (let round = 0; round < 50 && kept() > 0; round++) {
    await setImmediate();
    globalThis.gc();
  }
  assert.equal(kept(), 0);
}

function replaceSocket(context, Socket) {
  globalThis.WebSocket = Socket;
  context.after(() => (globalThis.WebSocket = RealSocket));
}

/** Closes a client with open handles, and returns references to it and to the object of its callbacks. */
async function useAndClose(more) {
  const application = { token };
  const client = await Rollcall.connect({ ...options, ...more, getToken: () => application.token });
  const listener = () => application;
  client.on("state", listener);
  application.client = client;
  application.room = await client.join("hall", { state: true });
  application.room.on("message", listener);
  (await client.listen(["hall"])).on("message", listener);
  (await client.unread(["hall"], { markers: "read" })).on("change", listener);
  (await client.subscribe({ room: "hall" })).next().then(listener);
  await application.room.send(randomUUID());
  await client.close();
  client.on("error", listener);
  await assert.rejects(client.ping(), { code: "closed" });
  return [new WeakRef(client), new WeakRef(application)];
}

for (const transport of ["websocket", "polling"]) {
  test(`a closed ${transport} client is freed`, async () => assertFreed(await useAndClose({ transport })));
}

test("a socket that never finishes closing does not keep its client", async (context) => {
  class Lingering extends RealSocket {
    close() {
      context.after(() => super.close());
    }
  }
  replaceSocket(context, Lingering);
  await assertFreed(await useAndClose());
});

test("a client that gave up on its token callback is freed", async () => {
  const references = [];
  const connect = (getToken) => {
    references.push(new WeakRef(getToken));
    return Rollcall.connect({ ...options, timeout: 1, getToken }).then(assert.fail, () => {});
  };
  await connect(() => new Promise(() => {}));
  await assertFreed(references);
});

test("an unmounted provider is freed", async () => {
  async function mountAndUnmount() {
    const connection = new Connection(undefined, { ...options, getToken: () => token });
    const unmount = connection.subscribe(() => {});
    await connection.feed("hall", { room: "hall", as: "ann", history: 0 }).send("hello");
    const closed = new Promise((resolve) => connection.client.on("state", resolve));
    unmount();
    await closed;
    return [new WeakRef(connection)];
  }
  await assertFreed(await mountAndUnmount());
});

test("failed attempts are freed without a close event", async (context) => {
  const sockets = [];
  const enough = Promise.withResolvers();
  class Failing extends EventTarget {
    readyState = 0;
    constructor() {
      super();
      if (sockets.push(new WeakRef(this)) > 3) enough.resolve();
      queueMicrotask(() => this.dispatchEvent(new Event("error")));
    }
    close() {}
  }
  replaceSocket(context, Failing);
  const delays = { minReconnectDelay: 1, maxReconnectDelay: 1 };
  const client = await Rollcall.connect({ ...options, ...delays, lazy: true, transport: "websocket" });
  context.after(() => client.close());
  await enough.promise;
  await assertFreed(sockets.slice(0, 3));
});

test("the callbacks of a token call are freed", async (context) => {
  const client = await Rollcall.connect({ ...options, getToken: () => token });
  context.after(() => client.close());
  const callbacks = [];
  const { then } = Promise.prototype;
  Promise.prototype.then = function (...handlers) {
    for (const handler of handlers) if (handler?._wbg_cb_unref) callbacks.push(new WeakRef(handler));
    return then.apply(this, handlers);
  };
  await client.refreshToken();
  Promise.prototype.then = then;
  await assertFreed(callbacks);
});

/** A client whose `buffers` counts the readers that still collect events, beside the one that serves the handlers. */
async function connectCounting(context) {
  const client = await Rollcall.connect({ ...options, token });
  context.after(() => client.close());
  const { mock } = context.mock.method(client, "subscribePair");
  async function buffers() {
    // Timers fire in order, so this follows those of the handles.
    await setTimeout();
    const pairs = await Promise.all(mock.calls.map(({ result }) => result));
    const steps = await Promise.all(pairs.map(([, second]) => Promise.race([second.fork().next(), setImmediate()])));
    return { of: pairs.length, open: steps.filter((step) => !step?.done).length };
  }
  return { client, buffers };
}

/** Returns a function that resolves to the data of a handle's first messages. */
function handled(handle) {
  const received = [];
  let wake;
  handle.on("message", ({ data }) => (received.push(data), wake?.()));
  return async (count) => {
    while (received.length < count) await new Promise((resolve) => (wake = resolve));
    return received;
  };
}

async function nextMessage(handle) {
  for (;;) {
    const { value } = await handle.next();
    if (value.type === "message") return value.data;
  }
}

test("a handle without backlog keeps no events, and starts late readers now", async (context) => {
  const { client, buffers } = await connectCounting(context);
  const lean = { history: 1, backlog: false };
  const sender = await client.join("hall", { backlog: false });
  await sender.send("old");
  const room = await client.join("hall", { ...lean, state: true });
  const early = [handled(room), handled(await client.listen(["hall"], lean))];
  const unread = [await client.listen("hall", lean), await client.listen(["hall"], lean)];
  for (const handle of [sender, ...unread, await client.notifications(lean)]) handle.on("error", assert.fail);
  assert.deepEqual(await buffers(), { of: 6, open: 0 });
  await sender.send("live");
  for (const first of early) assert.deepEqual(await first(2), ["old", "live"]);
  await client.ping();
  assert.equal(unread[0].messageList().hasOlder, true);
  const late = [...unread.map((handle) => handled(handle)(1)), ...[room, ...unread].map(nextMessage)];
  assert.equal(room.members.length, 1);
  await sender.send("new");
  assert.deepEqual(await Promise.all(late), [["new"], ["new"], "new", "new", "new"]);
  await assert.rejects(client.listen("hall", { backlog: 0 }), { code: "invalid_argument", field: "backlog" });
});

test("a declined backlog waits for the first reader", async (context) => {
  const { client, buffers } = await connectCounting(context);
  const sender = await client.join("hall");
  const { revision: since } = await sender.send("first");
  await sender.send("old");
  const lean = { history: 1, backlog: false };
  const open = () => [
    client.join("hall", lean),
    client.listen("hall", lean),
    client.listen(["hall"], lean),
    client.listen("hall", { since, backlog: false }),
  ];
  const handles = await Promise.all([...open(), ...open()]);
  await setTimeout();
  const firsts = handles.map((handle) => handled(handle)(1).then(([data]) => data));
  firsts.push(...handles.slice(4).map(nextMessage));
  await sender.send("new");
  assert.deepEqual(await Promise.all(firsts), Array(12).fill("old"));
  await Promise.all([sender, ...handles.slice(4)].map((handle) => handle.leave()));
  assert.deepEqual(await buffers(), { of: 9, open: 0 });
});

test("a late iterator that starts with a refused room misses no later message", async (context) => {
  const { client } = await connectCounting(context);
  const sender = await client.join("hall");
  const feed = await client.listen(["hall", "secret"], { partial: true, backlog: false });
  const received = handled(feed);
  await setTimeout();
  assert.equal((await feed.next()).value.type, "lost");
  await sender.send("between");
  await received(1);
  const reading = nextMessage(feed);
  await sender.send("after");
  assert.equal(await reading, "between");
});

test("a slow iterator that started at once, and a handle with a backlog, lose nothing", async (context) => {
  const { client } = await connectCounting(context);
  const [sender, other] = [await client.join("hall"), await client.join("read")];
  await sender.send(1);
  await other.send(2);
  const usual = await client.listen("hall", { history: 1 });
  const feed = await client.listen(["hall"], { history: 1, backlog: false });
  assert.equal(await nextMessage(feed), 1);
  await feed.add("read");
  await setTimeout();
  await sender.send(3);
  assert.deepEqual([await nextMessage(feed), await nextMessage(feed)].sort(), [2, 3]);
  assert.deepEqual([await handled(usual)(2), await nextMessage(usual), await nextMessage(usual)], [[1, 3], 1, 3]);
});

test("the hooks, unread counts and AI readers decline the backlog", async (context) => {
  const { client, buffers } = await connectCounting(context);
  const connection = new Connection(client, {});
  context.after(connection.subscribe(() => {}));
  const sources = [{ room: "hall", as: "ann" }, { room: "hall", state: true }, {}, { kind: "feed", options: {} }];
  const feeds = sources.map((source, at) => connection.feed(String(at), { ...source, history: 0 }));
  const handles = await Promise.all(feeds.map((feed) => feed.run(async (handle) => handle)));
  await handles[3].add("hall");
  await client.unread(["hall"], { markers: "read" });
  await RunFeed.open(client, "hall");
  assert.deepEqual(await buffers(), { of: 7, open: 0 });
});

/** The store behind the hooks of a room with state. */
async function openBoard(context) {
  const { client } = await connectCounting(context);
  const connection = new Connection(client, {});
  context.after(connection.subscribe(() => {}));
  const feed = connection.feed("board", { room: "read", as: "ann", history: 0, state: true });
  await new Promise((onChange) => feed.subscribe({ onChange }));
  return { feed, state: await feed.run(async ({ state }) => state) };
}

test("a task's first write is published at once, and its later ones together", async (context) => {
  const { feed, state } = await openBoard(context);
  const published = [];
  feed.subscribe({ onChange: () => published.push(feed.read().keys.pendingKeys.length) });
  const writes = Array.from({ length: 10 }, (_, at) => state.set(`burst/${at}`, at));
  assert.deepEqual(published, [1]);
  await undefined;
  assert.deepEqual(published, [1, 10]);
  await Promise.all(writes);
});

test("the hook for one key builds no object of all keys, and snapshots stay immutable", async (context) => {
  const { feed, state } = await openBoard(context);
  async function confirm(key, value) {
    const confirmed = Promise.withResolvers();
    const stop = feed.subscribe({ key, onChange: () => feed.readKey(key).isPending || confirmed.resolve() });
    await Promise.all([state.set(key, value), confirmed.promise]);
    stop();
    return feed.read().keys;
  }
  await confirm("untouched", 0);
  const { mock } = context.mock.method(Object, "create");
  const snapshots = [await confirm("card", 1), await confirm("card", 2)];
  const copies = () => mock.calls.filter(({ result }) => "untouched" in result).length;
  assert.equal(copies(), 0);
  for (const [at, keys] of snapshots.entries())
    assert.deepEqual([keys.state().card, keys.overlay().card], [at + 1, at + 1]);
  assert.equal(copies(), 2);
});

test("the data of a message and of a single set is parsed once", async (context) => {
  const { client } = await connectCounting(context);
  const room = await client.join("read", { state: true });
  const { mock } = context.mock.method(JSON, "parse");
  const writes = {
    message: (data) => room.send(data),
    state: (set) => client.commit({ by: "ann", changes: [{ room: "read", key: "parsed", set }] }),
  };
  for (const [type, write] of Object.entries(writes)) {
    const marker = randomUUID();
    const arriving = new Promise((resolve) => room.on(type, resolve));
    const [{ data, value }] = await Promise.all([arriving, write({ marker })]);
    assert.deepEqual(data ?? value, { marker });
    assert.equal(mock.calls.filter(({ arguments: [text] }) => text.includes(marker)).length, 1, type);
  }
});

test("a handler and a waiting iterator each get their own copy of the data", async (context) => {
  const { client } = await connectCounting(context);
  const room = await client.join("hall");
  const received = handled(room);
  for (const [at, data] of [{ list: [1] }, null, new Uint8Array([0, 255]), "text"].entries()) {
    const reading = nextMessage(room);
    await room.send(data);
    const copies = [(await received(at + 1))[at], await reading];
    assert.deepEqual(copies, [data, data]);
    if (data instanceof Object) assert.notEqual(copies[0], copies[1]);
  }
});

test("the module refers to no closure after its clients have closed", async () => {
  function closures() {
    const table = initSync().__wbindgen_externrefs;
    return Array.from({ length: table.length }, (_, at) => table.get(at)).filter((value) => value?._wbg_cb_unref);
  }
  await assertFreed([...(await useAndClose()), ...closures().map((value) => new WeakRef(value))]);
});
