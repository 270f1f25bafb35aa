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

export async function run() {
  for (const test of [
    severalRooms,
    metaOfSeveralHooks,
    orderOfCalls,
    somePrefixes,
    sidebar,
    scrollingBack,
    withoutRoster,
  ])
    await test(window);
}
