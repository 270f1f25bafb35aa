// Read markers at the end of a page or a client, and across a reconnect. mod.rs starts the server.

import assert from "node:assert/strict";
import process from "node:process";
import { afterEach, test } from "node:test";
import { Rollcall } from "../../../target/npm/rollcall-client/node.js";
import { RollcallServer } from "../../../target/npm/rollcall-client/server.js";

const { SERVER, SECRET } = process.env;
const api = new RollcallServer({ servers: SERVER, secret: SECRET, timeout: 60_000 });
const clients = [];
const requests = [];
let socket;

globalThis.WebSocket = class extends WebSocket {
  send(text) {
    socket = this;
    requests.push(JSON.parse(text));
    super.send(text);
  }
};

class Storage {
  getItem(key) {
    return this[key] ?? null;
  }

  setItem(key, value) {
    this[key] = value;
  }

  removeItem(key) {
    delete this[key];
  }
}

const page = new EventTarget();
const storage = new Storage();
globalThis.addEventListener = page.addEventListener.bind(page);
globalThis.removeEventListener = page.removeEventListener.bind(page);
globalThis.document = new EventTarget();
Object.defineProperty(globalThis, "sessionStorage", { value: storage });
afterEach(() => clients.splice(0).forEach((client) => client.close()));

const publish = async (room) => (await api.publish({ room, data: 1 })).revision;
const copies = (user) => Object.keys(storage).filter((key) => key.startsWith("rollcall.marker:") && key.includes(user));
const changed = (unread, isDone) => new Promise((resolve) => unread.on("change", () => isDone() && resolve()));

async function open(user) {
  const markers = `read/${user}`;
  const token = await api.signToken({ subject: user, rights: { rooms: ["one", "two", markers] } });
  const client = await Rollcall.connect({ servers: [SERVER], timeout: 20_000, token, transport: "websocket" });
  clients.push(client);
  return { client, unread: await client.unread(["one", "two"], { markers }) };
}

for (const [type, target] of Object.entries({ pagehide: page, visibilitychange: globalThis.document })) {
  test(`${type} sends a waiting marker at once, also beside a write in flight`, async () => {
    await publish("one");
    const revision = await publish("two");
    const { unread } = await open(type);
    const first = unread.markRead("one");
    await Promise.resolve();
    const second = unread.markRead("two");
    requests.length = 0;
    target.dispatchEvent(new Event(type));
    assert.deepEqual(requests[0].payload.changes, [{ room: `read/${type}`, key: "two", set: revision }]);
    await Promise.all([first, second]);
    assert.deepEqual(copies(type), []);
  });
}

test("the next page stores a marker that could not be sent", async () => {
  const marker = await publish("one");
  const { client, unread } = await open("offline");
  client.sendRequest = () => Promise.reject(Object.assign(new Error("offline"), { code: "unreachable" }));
  await assert.rejects(unread.markRead("one"));
  await assert.rejects(unread.leave());
  assert.equal((await open("another")).unread.counts.one.marker, 0);
  const next = (await open("offline")).unread;
  assert.deepEqual(next.counts.one, { count: 0, at_least: false, marker });
  await next.leave();
  assert.equal((await api.getState({ room: "read/offline" })).entries[0].value, marker);
  assert.deepEqual(copies("offline"), []);
});

test("closing right after leaving, as React does, stores a marker behind a write in flight", async (t) => {
  const older = await publish("one");
  const newer = await publish("one");
  const { client, unread } = await open("unmounted");
  const first = unread.markRead("one", older);
  await Promise.resolve();
  const calls = [first, unread.markRead("one"), unread.leave()];
  const closed = new Promise((resolve) => client.on("state", ({ state }) => state === "closed" && resolve()));
  // A slow machine must not reach the deadline.
  t.mock.timers.enable({ apis: ["setTimeout"] });
  client.close();
  t.mock.timers.reset();
  await Promise.all([...calls, closed]);
  assert.equal((await api.getState({ room: "read/unmounted" })).entries[0].value, newer);
});

test("a reconnect replays a feed but neither counts nor markers, and reports no resync", async () => {
  const { client, unread } = await open("sleeper");
  const feed = await client.listen(["one", "two"]);
  const { count } = unread.counts.one;
  const counted = changed(unread, () => unread.counts.one.count === count + 1);
  let resyncs = 0;
  client.on("resync", () => resyncs++);
  requests.length = 0;
  socket.close();
  const revision = await publish("one");
  assert.equal((await feed.next()).value.revision, revision);
  await counted;
  await unread.markRead("one");
  for (const { payload } of requests.filter(({ type }) => type === "Subscribe")) {
    assert.equal("since" in payload, !payload.evictions && !payload.state);
  }
  assert.equal(resyncs, 0);
});
