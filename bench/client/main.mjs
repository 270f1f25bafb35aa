// Compares the CPU time per message of Rollcall's and Socket.IO's JavaScript clients, and prints a Markdown table:
// `cargo xtask bench-client`. docs/internals/benchmarking.md describes the workload.

import { run, startApps, startRedis, startRollcall } from "../socket_io/systems.mjs";

/** @param {string} name The type checker has no types for Node.js here. */
const load = (name) => import(name);
const [{ once }, { fileURLToPath }, { default: process }] = await Promise.all(
  ["node:events", "node:url", "node:process"].map(load),
);

const TURNS = 7;
/** @param {number} length */
const objects = (length) => Array.from({ length }, (_, id) => ({ id, x: 120, y: 45, c: "red" }));
const PAYLOADS = [
  { name: "100 bytes of text", data: "x".repeat(100), count: 4000 },
  { name: "10 kB of small objects", data: objects(280), count: 500 },
];

/** @typedef {{ sender: any, receiver: any }} Pair Two processes of `member.mjs`. */
/** @typedef {{ sender: number, receiver: number }} Costs CPU time per message, in µs. */

/** @param {number[]} values */
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/**
 * @param {string} system
 * @param {string[]} urls
 * @returns {Promise<Pair>}
 */
async function startPair(system, urls) {
  const start = async (/** @type {string} */ name) => {
    const script = fileURLToPath(new URL("member.mjs", import.meta.url));
    const stdio = ["ignore", "inherit", "inherit", "ipc"];
    const child = run(process.execPath, [script, JSON.stringify({ system, urls, name })], { stdio });
    child.on("exit", () => process.exit(1));
    await once(child, "message");
    return child;
  };
  return { sender: await start("sender"), receiver: await start("receiver") };
}

/**
 * @param {Pair} pair
 * @param {{ data: unknown, count: number }} payload
 * @returns {Promise<Costs>}
 */
async function takeTurn({ sender, receiver }, { data, count }) {
  receiver.send({ count });
  await once(receiver, "message");
  const results = Promise.all([once(sender, "message"), once(receiver, "message")]);
  sender.send({ count, data });
  const [[sent], [received]] = await results;
  return { sender: sent / count, receiver: received / count };
}

for (const limit of ["LINK_REQUESTS_S", "SESSION_MESSAGES_S", "USER_BYTES_S", "SHARED_BYTES_S"]) {
  process.env[`ROLLCALL_${limit}`] = limit.includes("BYTES") ? "1099511627776" : "1000000";
}
const [app] = await startApps("redis", await startRedis());
const pairs = [
  await startPair("rollcall", (await startRollcall()).urls),
  await startPair("socket.io", [`http://${app.address}`]),
];

console.log("| Message | Work | Rollcall, µs | Socket.IO, µs | Median ratio |\n|---|---|--:|--:|--:|");
for (const payload of PAYLOADS) {
  /** @type {Costs[][]} */
  const results = pairs.map(() => []);
  for (let turn = 0; turn <= TURNS; turn++) {
    for (const at of turn % 2 ? [1, 0] : [0, 1]) {
      const costs = await takeTurn(pairs[at], payload);
      // The first turn is a warm-up.
      if (turn > 0) results[at].push(costs);
    }
  }
  const [ours, theirs] = results;
  for (const role of /** @type {const} */ (["receiver", "sender"])) {
    const work = role === "sender" ? "Send and receive back" : "Receive";
    const costs = results.map((turns) => median(turns.map((it) => it[role])).toFixed(0));
    const ratio = median(ours.map((it, turn) => it[role] / theirs[turn][role]));
    console.log(`| ${payload.name} | ${work} | ${costs.join(" | ")} | ${ratio.toFixed(1)} |`);
  }
}
process.exit();
