// Runs in the page of App.jsx: several rooms, handles, and the `meta` of several hooks.

async function until(what, read, expected) {
  for (
    const deadline = Date.now() + 20_000;
    read() !== expected;
    await new Promise((resolve) => setTimeout(resolve, 10))
  ) {
    if (Date.now() > deadline) throw new Error(`${what}: expected ${expected}, got ${read()}`);
  }
}
const shows = (id, expected) => until(id, () => document.getElementById(id)?.textContent, expected);
const sent = (type) => window.requests.filter((request) => request.type === type).map(({ payload }) => payload);

async function severalRooms({ hooks, setRooms, received }) {
  setRooms({ all: { names: ["x", "y", "x", "a b"] } });
  await shows("all", "x connected [],y connected [],a b error []");
  const { x, y } = hooks.all;
  await y.handle.send(1);
  await shows("all", "x connected [],y connected [1],a b error []");
  await until("the quiet room's result", () => hooks.all.x, x);
  await until("onMessage", () => received.join(), "y1");

  setRooms({ all: { names: ["z", "y"] }, a: { room: "y" } });
  await shows("all", "z connected [],y connected [1]");
  await until("the left room", () => sent("DisconnectUser").some(({ username }) => username === "x/ann"), true);
  await until(
    "joins of the room that stayed",
    () => sent("ConnectUser").filter(({ username }) => username === "y/ann").length,
    1,
  );
  await until("its functions", () => hooks.all.y.send, y.send);
  await until("the shared handle", () => hooks.a.handle, y.handle);
  setRooms({ a: { room: null } });
  await until("no room", () => hooks.a.handle, null);
}

async function metaOfSeveralHooks({ setRooms }) {
  const a = { room: "m", meta: { mood: 1 } };
  // The second hook shares the subscription, or only the registration.
  for (const history of [50, 1]) {
    setRooms({ a });
    await shows("a", "connected [ann1] []");
    window.requests.length = 0;
    for (const mood of [2, 3]) {
      setRooms({ a, b: { room: "m", history, meta: { mood } } });
      await shows("a", `connected [ann${mood}] []`);
    }
    setRooms({ a });
    await shows("a", "connected [ann1] []");
    await until(
      "the updates",
      () =>
        sent("ConnectUser")
          .flatMap(({ meta }) => meta?.mood ?? [])
          .join(),
      "2,3,1",
    );
  }
  setRooms({ a, all: { names: ["m"], meta: { m: { mood: 4 } } } });
  await shows("a", "connected [ann4] []");
  setRooms({ a, all: { names: [] } });
  await shows("a", "connected [ann1] []");
}

async function orderOfCalls({ hooks, setRooms }) {
  setRooms({ a: { room: "o", state: true } });
  await until("the room", () => hooks.a.handle !== null && hooks.a.members[0].meta?.mood, undefined);
  const { setState, incrementState, send } = hooks.a;
  const calls = [setState("k", 1), send(1), incrementState("l", 2), send(2)];
  // React renders in a microtask, before any response can arrive.
  await undefined;
  const { state, optimisticState, pendingKeys } = hooks.a;
  await until(
    "pending writes",
    () => JSON.stringify([state, optimisticState, pendingKeys]),
    '[{},{"k":1,"l":2},["k","l"]]',
  );
  const revisions = (await Promise.all(calls)).map(({ revision }) => revision);
  await until("the order", () => revisions.join(), [...revisions].sort((a, b) => a - b).join());
}

async function somePrefixes({ hooks, setRooms }) {
  const some = { room: "o", statePrefixes: ["k"] };
  setRooms({ a: some, b: { ...some, as: undefined } });
  await until("the followed keys", () => JSON.stringify([hooks.a.state, hooks.b.state]), '[{"k":1},{"k":1}]');
  await hooks.a.commit({
    changes: [
      { key: "k", set: 2 },
      { key: "other", set: 1 },
    ],
  });
  await until("the view", () => JSON.stringify([hooks.a.optimisticState, hooks.a.pendingKeys]), '[{"k":2},[]]');
  const revisions = await Promise.allSettled(["k", "kk", "other"].map(async (key) => hooks.a.revisionOf(key) > 0));
  await until(
    "revisionOf",
    () => revisions.map(({ value, reason }) => value ?? reason.code).join(),
    "true,false,invalid_argument",
  );
}

async function sidebar({ client, hooks, setRooms }) {
  await client.publish({ room: "q", data: 1 });
  setRooms({ sidebar: { names: ["p"] } });
  await shows("sidebar", "[p0] []");
  const { revision } = await client.publish({ room: "p", data: 2 });
  await shows("sidebar", "[p1] [p2]");
  window.requests.length = 0;
  setRooms({ sidebar: { names: ["p", "q"] } });
  await client.react({ room: "p", revision, by: "bob", key: "+" });
  await shows("sidebar", "[p1,q1] [p2+,q1]");
  await until(
    "the subscriptions",
    () =>
      sent("Subscribe")
        .map(({ rooms }) => rooms)
        .join(),
    "q,q",
  );
  await hooks.unread.markRead("q");
  setRooms({ sidebar: { names: ["q"] } });
  await shows("sidebar", "[q0] [q1]");
  await client.refreshToken();
  await until(
    "the rooms for getToken",
    () => ["p", "q"].map((room) => window.tokenRequest.open.includes(room)).join(),
    "false,true",
  );
}

async function scrollingBack({ client, hooks, setRooms }) {
  const { revisions } = await client.commit({ messages: [1, 2, 3, 4, 5].map((data) => ({ room: "s", data })) });
  setRooms({ a: { room: "s", history: 1, reactions: true } });
  await shows("a", "connected [ann] [5]");
  await until("hasOlder", () => hooks.a.hasOlder, true);
  await hooks.a.loadOlder(2);
  await shows("a", "connected [ann] [3,4,5]");
  await hooks.a.openAt(revisions[0], 2);
  await hooks.a.react(revisions[0], "+");
  await until(
    "the old message",
    () => JSON.stringify([hooks.a.messages[0].reactions, hooks.a.hasOlder, hooks.a.hasNewer]),
    '[{"+":["ann"]},false,true]',
  );
  await hooks.a.loadNewest(1);
  await hooks.a.send(6);
  await shows("a", "connected [ann] [5,6]");
}

async function withoutRoster({ hooks, setRooms }) {
  setRooms({ a: { room: "live", presence: false }, b: { room: "live", as: "bob" } });
  const names = () => hooks.b.members.map(({ name }) => name);
  await until("the other member's roster", () => names().sort().join(), "ann,bob");
  await hooks.a.send(1);
  await shows("a", "connected [] [1]");
}

function expect(what, actual, expected) {
  const [got, wanted] = [actual, expected].map((value) => JSON.stringify(value));
  if (got !== wanted) throw new Error(`${what}: expected ${wanted}, got ${got}`);
}

const BOARD = { as: "ann", device: "default", history: 50, state: true };
const isSettled = (hooks) => until("the pending keys", () => hooks.board.pendingKeys.length, 0);

async function oneKey({ client, hooks, rendered, requests, setRooms }) {
  requests.length = 0;
  setRooms({ board: { options: BOARD }, a: { room: "board", ...BOARD } });
  await until("the cards", () => hooks.c3?.status, "connected");
  expect("the subscriptions", sent("Subscribe").length, 1);
  const { set } = hooks.c1;
  const brief = ({ value, revision, isPending }) => JSON.stringify([value, revision, isPending]);
  rendered.length = 0;
  const writing = set("mine");
  await undefined;
  expect("the pending write", brief(hooks.c1), '["mine",0,true]');
  const { revision } = await writing;
  await until("the confirmed write", () => brief(hooks.c1), `["mine",${revision},false]`);
  const refused = set("stale", { ifRevision: 0 }).catch(({ code }) => code);
  await undefined;
  expect("the refused write", [hooks.c1.value, await refused], ["stale", "conflict"]);
  await until("the rollback", () => brief(hooks.c1), `["mine",${revision},false]`);
  await hooks.board.send(1);
  await client.commit({ changes: [{ room: "board", key: "c2", set: "theirs" }] });
  await until("another writer's value", () => hooks.c2.value, "theirs");
  await set(undefined);
  await until("the deletion", () => brief(hooks.c1), "[null,0,false]");
  expect("the rendered cards", [...new Set(rendered)], ["c1", "c2"]);
  expect("the renders of another writer's card", rendered.filter((name) => name === "c2").length, 1);
  expect("the function's identity", hooks.c1.set === set, true);
}

async function sharedSnapshots({ hooks }) {
  await isSettled(hooks);
  const before = hooks.board;
  const { optimistic } = before.handle.state;
  // Each write reads only its own key, however many others are pending.
  const { get } = optimistic;
  let reads = 0;
  optimistic.get = (key) => (reads++, get(key));
  const keys = ["\u{1F600}", "z", "\uFF5E", "__proto__", ...Array.from({ length: 30 }, (_, at) => `k${at + 10}`)];
  const writes = keys.map((key) => before.setState(key, key));
  expect("the reads of a burst", reads, keys.length);
  await undefined;
  const sorted = ["__proto__", ...keys.slice(4), "z", "\uFF5E", "\u{1F600}"];
  expect("the pending keys", hooks.board.pendingKeys, sorted);
  expect("one overlay", hooks.a.optimisticState === hooks.board.optimisticState, true);
  expect("the confirmed state's identity", hooks.board.state === before.state, true);
  await Promise.all(writes);
  await isSettled(hooks);
  expect("the order", Object.keys(hooks.board.state), sorted.toSpliced(1, 0, "c2"));
  expect("the old snapshot", [before.state, before.revisionOf("z")], [{ c2: "theirs" }, 0]);

  const { state } = before.handle;
  const touched = [];
  for (const method of ["entries", "get", "revision"]) {
    const read = state[method];
    state[method] = (key) => (touched.push(key), read(key));
  }
  const { revision } = await before.setState("z", 1);
  await until("the revision", () => hooks.board.revisionOf("z"), revision);
  expect("the keys that one write reads", [...new Set(touched)], ["z"]);
}

async function caretAfterAnotherWrite({ hooks }) {
  for (const id of ["note", "c3"]) {
    const input = document.getElementById(id);
    input.focus();
    // All events are in one task, and React restores the input at the end of each.
    for (const text of ["ad", "b", "c"]) {
      input.setRangeText(text, input.selectionStart, input.selectionStart, "end");
      if (text === "ad") input.setSelectionRange(1, 1);
      input.dispatchEvent(new Event("input", { bubbles: true }));
    }
    expect(`the input ${id}`, [input.value, input.selectionStart], ["abcd", 3]);
    await isSettled(hooks);
  }
}

export async function run() {
  for (const test of [
    severalRooms,
    metaOfSeveralHooks,
    orderOfCalls,
    somePrefixes,
    sidebar,
    scrollingBack,
    withoutRoster,
    oneKey,
    sharedSnapshots,
    caretAfterAnotherWrite,
  ])
    await test(window);
}
