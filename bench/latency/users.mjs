// Users of the latency benchmark: `node users.mjs SETTINGS`, with an IPC channel to `main.mjs`. They act for a given
// number of milliseconds, or report the delays of what they have received since the last report.

import { openEditor } from "../src/bin/compare/yjs-providers.mjs";

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const [{ setTimeout: sleep }, { default: process }] = await Promise.all(
  ["node:timers/promises", "node:process"].map(load),
);
const { system, url, room, action, count = 1, options } = JSON.parse(process.argv[2]);

/** All processes of a machine share this clock. */
const now = () => Number(process.hrtime.bigint()) / 1e6;
/** @type {number[]} When this process sent each message or keystroke. */
const sent = [];
/** @type {number[]} */
const received = [];
/** @type {number[]} Pointer positions can be skipped, so each carries its own time. */
const delays = [];

/** @type {Record<string, () => Promise<() => unknown>>} Each connects a user, and returns the user's action. */
const ACTIONS = {
  async chat() {
    const receive = () => received.push(now());
    const text = "x".repeat(200);
    if (system === "socket.io") {
      const { io } = await load("socket.io-client");
      const socket = io(url, { transports: ["websocket"], auth: { room } }).on("message", receive);
      await new Promise((resolve) => socket.on("connect", resolve));
      return () => socket.emit("message", text);
    }

    const { Rollcall } = await load("rollcall-client");
    const client = await Rollcall.connect({ servers: [url] });
    const handle = await client.join(room, { as: `user${process.pid}`, backlog: false });
    handle.on("message", receive);
    return () => handle.send(text);
  },
  async keystroke() {
    const { text } = await openEditor(system, url, room);
    let seen = 0;
    text.observe(() => {
      for (; seen < text.length; seen++) received.push(now());
    });
    return () => text.insert(text.length, "x");
  },
  async pointer() {
    const { awareness, doc } = await openEditor(system, url, room, options);
    awareness.on("change", (/** @type {{ updated: number[] }} */ { updated }) => {
      for (const client of updated) {
        const { pointer } = awareness.getStates().get(client);
        if (pointer && client !== doc.clientID) delays.push(now() - pointer.at);
      }
    });
    return () => awareness.setLocalStateField("pointer", { x: 120, y: 45, at: now() });
  },
};

/**
 * @param {() => unknown} act
 * @param {number} ms
 */
async function repeat(act, ms) {
  const pause = () => (action === "pointer" ? 1000 / 60 : (1000 / 6) * (0.2 + 1.6 * Math.random()));
  const end = now() + ms;
  for (let at = now() + Math.random() * pause(); Math.max(at, now()) < end; at += pause()) {
    await sleep(Math.max(0, at - now()));
    sent.push(now());
    act();
  }
}

// One process cannot parse all awareness messages of a crowd, whose providers need only the requests for states.
if (count > 1) {
  const { prototype } = (await load("ws")).WebSocket;
  const { emit } = prototype;
  prototype.emit = function (/** @type {string} */ type, /** @type {any[]} */ ...args) {
    const text = type === "message" ? String(args[0]) : "";
    const isDiscarded = text.includes('"clock":') && !text.includes('"ask":');
    return isDiscarded || emit.call(this, type, ...args);
  };
}

/** @type {(() => unknown)[]} */
const users = [];
while (users.length < count) users.push(await ACTIONS[action]());
process.on("message", async (/** @type {{ ms?: number, sent: number[] }} */ command) => {
  const { ms } = command;
  if (ms !== undefined) {
    await Promise.all(users.map((act) => repeat(act, ms)));
    return process.send(sent.splice(0));
  }
  if (action === "pointer") return process.send(delays.splice(0));

  while (received.length < command.sent.length) await sleep(10);
  process.send(received.splice(0).map((at, number) => at - command.sent[number]));
});
process.send("ready");
