// Measures what a false alarm costs a busy cluster. The followers lose each other, which does not affect replication.

import { cpuMs, sleep } from "../socket_io/systems.mjs";
import { others, startRollcall } from "./clusters.mjs";

/** @param {string} name The type checker has no types for Node.js here. */
const load = (name) => import(name);
const { once } = await load("node:events");

/** @typedef {{ cpuMs: number, p99Ms: number, failovers: number }} Costs */

/**
 * @param {number} count The number of users.
 * @param {number} runs
 */
export async function measureFalseAlarm(count, runs) {
  const cluster = await startRollcall("direct");
  const followers = others(cluster.leader);
  /** @type {number[]} */
  let latencies = [];
  let failovers = 0;
  const onMessage = (/** @type {number} */ sentAt) => latencies.push(performance.now() - sentAt);
  const users = [];
  for (let at = 0; at < count; at++) {
    const room = `room${Math.floor(at / ROOM_SIZE)}`;
    users.push(await cluster.join({ server: at % 3, room, onMessage, onFailover: () => failovers++ }));
  }
  const timers = await Promise.all(
    users.map(async (user) => {
      await sleep(Math.random() * PERIOD_MS);
      return setInterval(() => user.send(performance.now()), PERIOD_MS);
    }),
  );
  const observe = async () => {
    const before = cpuMs(cluster.servers);
    latencies = [];
    failovers = 0;
    await sleep(PERIOD_MS);
    const p99Ms = latencies.sort((a, b) => a - b)[Math.floor(latencies.length * 0.99)];
    return { cpuMs: cpuMs(cluster.servers) - before, p99Ms, failovers };
  };
  const witnesses = await Promise.all(followers.map((at) => openWitness(cluster.urls[at])));
  /** @type {{ quiet: Costs[], alarmed: Costs[] }} */
  const costs = { quiet: [], alarmed: [] };
  for (let run = 0; run < runs; run++) {
    await sleep(REST_MS);
    costs.quiet.push(await observe());
    const observed = observe();
    cluster.setRoundTrip(followers, 2 * PERIOD_MS);
    await Promise.all(witnesses.map((socket) => once(socket, "message", { signal: AbortSignal.timeout(PERIOD_MS) })));
    cluster.setRoundTrip(followers, 0);
    costs.alarmed.push(await observed);
  }
  timers.forEach(clearInterval);
  await Promise.all([...users, ...witnesses].map((user) => user.close()));
  await cluster.stop();
  return costs;
}

/**
 * Opens a connection that receives nothing but alarms.
 * @param {string} url
 */
async function openWitness(url) {
  const socket = new WebSocket(url);
  await once(socket, "open");
  socket.send(JSON.stringify({ type: "Hello", id: 1, alarms: true }));
  await once(socket, "message");
  return socket;
}

/** Keeps alarms over 10 s apart, so that the servers neither withhold them nor lengthen their timeouts. */
const REST_MS = 7000;
const ROOM_SIZE = 10;
/** The length of a measurement, in which each user sends one message. */
const PERIOD_MS = 2000;
