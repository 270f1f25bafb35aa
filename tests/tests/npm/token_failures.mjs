// The store behind `useUnread` and `useFeed`, with a token route like the guide's. mod.rs starts the server.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import process from "node:process";
import { test } from "node:test";
import { Rollcall } from "../../../target/npm/rollcall-client/node.js";
import { Connection } from "../../../target/npm/rollcall-client/react/connection.js";
import { Feed } from "../../../target/npm/rollcall-client/react/feed.js";
import { RollcallServer } from "../../../target/npm/rollcall-client/server.js";

const { SERVER, SECRET } = process.env;
const api = new RollcallServer({ servers: SERVER, secret: SECRET, timeout: 60_000 });
const newRooms = (length) => Array.from({ length }, () => `chat/${randomUUID()}`);

/** A mounted hook, its client and its token route. */
class Page {
  failures = 0;
  muted = [];
  denied = [];
  /** The rooms for which the route fails, instead of omitting them. */
  failing = [];
  #user = randomUUID();
  #markers = `read/${this.#user}`;
  #onChange = () => {};

  static async open(context) {
    const page = new Page();
    page.client = await Rollcall.connect({ servers: [SERVER], timeout: 60_000, getToken: page.#getToken });
    context.after(() => {
      page.hook?.close();
      return page.client.close();
    });
    return page;
  }

  #getToken = async ({ open, refused }) => {
    if (this.failures > 0) {
      this.failures--;
      throw new Error("the route is down");
    }
    const named = [...open, ...refused].filter((room) => room.startsWith("chat/") && !this.denied.includes(room));
    if (named.some((room) => this.failing.includes(room))) throw new Error("403");
    const rights = {
      rooms: ["team", this.#markers, ...named.filter((room) => this.muted.includes(room))],
      room_groups: [{ rooms: named.filter((room) => !this.muted.includes(room)), send: true, edit: true }],
      write: { [this.#markers]: ["*"] },
    };
    return api.signToken({ subject: this.#user, rights }).catch((error) => {
      assert.equal(error.code, "too_large");
      // A JWT library signs a token of any size.
      return "x".repeat(40_000);
    });
  };

  mount(kind, rooms) {
    const options = kind === "unread" ? { markers: this.#markers } : { history: 1 };
    this.hook = new Feed(
      { kind, options, history: 0 },
      async () => this.client,
      () => {},
    );
    this.hook.subscribe({ onChange: () => this.#onChange(), onMessage() {} });
    this.hook.setRooms(rooms);
  }

  async until(condition) {
    while (!condition(this.hook.snapshot)) await new Promise((resolve) => (this.#onChange = resolve));
    return this.hook.snapshot;
  }

  errorOf(room) {
    return this.hook.snapshot.lost[room] ?? this.hook.snapshot.counts[room]?.error;
  }

  /** Publishes a room's first message, and waits until the hook shows it without an error. */
  async receives(room) {
    await api.publish({ room, data: 1 });
    await this.until(({ counts, messages }) => counts[room]?.count === 1 || messages.some((it) => it.room === room));
    await this.until(() => !this.errorOf(room));
  }
}

test("500 rooms fit with half of them muted, and further rooms fail by themselves", async (context) => {
  const page = await Page.open(context);
  const rooms = newRooms(600);
  page.muted = rooms.slice(0, 250);
  page.mount("unread", rooms.slice(0, 500));
  const { counts } = await page.until(({ status }) => status !== "connecting");
  assert.equal(Object.values(counts).filter(({ error }) => !error).length, 500);
  await (await page.client.join(rooms[250])).send("allowed");
  await assert.rejects((await page.client.join(rooms[249])).send("muted"), { code: "forbidden" });

  page.hook.setRooms(rooms);
  const { error } = await page.until(() => rooms.slice(500).every((room) => page.errorOf(room)));
  assert.match(error.message, /token has 40000 bytes; the limit is 32768/);
  for (const room of rooms.slice(500)) assert.equal(page.errorOf(room).reason, "token_too_large");
  await page.receives(rooms[499]);

  page.hook.setRooms(rooms.slice(0, 510));
  await page.receives(rooms[509]);
  await page.until(({ error }) => error === null);
});

test("retries of rooms that make the token route fail do not block another room", async (context) => {
  const page = await Page.open(context);
  const [live, other, ...failing] = newRooms(5);
  page.failing = failing;
  const feed = await page.client.listen([live], { partial: true });
  // The second call is a hook's retry.
  await feed.add(failing);
  await feed.add(failing);
  assert.deepEqual(feed.rooms, [live]);
  await (await page.client.join(other)).send("allowed");
  await assert.rejects(page.client.join(failing[0]), { message: /^cannot get a token .*403/ });
});

for (const kind of ["unread", "feed"]) {
  test(`${kind}: rooms become live by themselves after getToken has failed`, async (context) => {
    const page = await Page.open(context);
    const rooms = newRooms(40);
    page.failures = 1;
    page.mount(kind, rooms.slice(0, 1));
    await page.receives(rooms[0]);

    const subscribing = context.mock.method(page.client, "subscribePair");
    page.failures = 2;
    page.hook.setRooms(rooms);
    const { error } = await page.until(() => page.errorOf(rooms[39]));
    assert.equal(error.reason, "token_unavailable");
    assert.match(error.message, /the route is down/);
    await page.receives(rooms[39]);
    await page.until(({ error }) => error === null);
    // Three refusals and the success, whatever the number of rooms.
    assert.equal(subscribing.mock.callCount(), 4);
  });

  test(`${kind}: retry() adds a room that the token route had denied`, async (context) => {
    const page = await Page.open(context);
    const rooms = newRooms(2);
    page.denied = [rooms[1]];
    page.mount(kind, rooms);
    const { error } = await page.until(() => page.errorOf(rooms[1]));
    assert.equal(error, null);
    page.denied = [];
    page.hook.retry();
    await page.receives(rooms[1]);
  });
}

test("a page that loads or is open during a block names it, and recovers after it", async (context) => {
  const subject = randomUUID();
  const getToken = () => api.signToken({ subject, rights: { rooms: ["team"] } });
  const connection = new Connection(undefined, { servers: [SERVER], timeout: 60_000, getToken });
  await api.block(subject);
  context.after(connection.subscribe(() => {}));
  const hook = connection.feed("team", { room: "team", history: 0 });
  const until = (condition) =>
    new Promise((resolve) => hook.subscribe({ onChange: () => condition(hook.snapshot) && resolve(hook.snapshot) }));

  for (const expected of ["connecting", "reconnecting"]) {
    const refused = until(({ error }) => error?.reason === "blocked");
    if (expected === "reconnecting") await api.block(subject);
    assert.equal((await refused).status, expected);
    const recovered = until(({ status }) => status !== expected);
    await api.unblock(subject);
    const refresh = context.mock.method(connection.client, "refreshToken");
    hook.retry();
    assert.equal(refresh.mock.callCount(), 1);
    const { status, error } = await recovered;
    assert.deepEqual({ status, error }, { status: "connected", error: null });
  }
});
