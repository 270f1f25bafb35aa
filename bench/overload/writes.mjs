// The scenarios in which clients send more than the servers can take.

import { run, sleep } from "../socket_io/systems.mjs";
import { sockets } from "./cluster.mjs";
import { startPostgres } from "./delays.mjs";
import { Load } from "./load.mjs";
import { fs, once } from "./modules.mjs";
import { applyQuota, liftQuotas } from "./quota.mjs";
import { SYSTEMS, startRollcall } from "./systems.mjs";

/** @import { Metrics } from "./cluster.mjs" */
/** @import { Options } from "./main.mjs" */
/** @import { System } from "./systems.mjs" */

const PENDING = 200;
const SPIKE_S = 10;
/** A spike's run ends early once no send of this many seconds has failed. The last five are still pending. */
const CALM_S = 15;
/** The counters that show how a queue builds. */
const COUNTERS = /^(requests|relayed_requests|links_closed|cut_off|limited|peer_links_opened|connections_opened)_total/;

/** @param {Options} options */
export async function capacity(options) {
  const seconds = options.seconds ?? 15;
  return observe(await startWarm(options), options, async (load) => {
    await load.keepPending(PENDING, seconds);
    return { capacity: load.goodput(Math.floor(seconds / 5), seconds) };
  });
}

/** @param {Options} options */
export async function goodput(options) {
  const seconds = options.seconds ?? 20;
  const offered = Math.round(options.factor * options.capacity);
  return observe(await startWarm(options), options, async (load) => {
    await load.offer(offered, seconds);
    // At first, even a queue that grows without bound responds in time.
    const goodput = load.goodput(Math.floor(seconds / 2), seconds);
    return { factor: options.factor, offered, goodput, ofCapacity: round(goodput / options.capacity) };
  });
}

/** @param {Options} options */
export async function spike(options) {
  return observe(await startWarm(options), options, async (load) => {
    await load.offer(options.factor * options.capacity, SPIKE_S);
    const failingS = () => Math.max(0, load.lastFailureMs / 1000 - SPIKE_S);
    let observedS = 0;
    for (; observedS < (options.seconds ?? 60) && observedS < failingS() + CALM_S; observedS++) {
      await load.offer(0.7 * options.capacity, 1);
    }
    await load.finish();
    return { factor: options.factor, callsFailForS: round(failingS()), observedS };
  });
}

/** @param {Options} options */
export async function flood(options) {
  const seconds = options.seconds ?? 15;
  const system = await startRollcall(options, 1);
  // A flooded server may not serve its metrics.
  const baseline = await system.cluster.metrics();
  const token = await system.cluster.sign("flood", { numbers: true });
  const args = `bench --json --connections ${options.users ?? 3000} --in-flight 64 --seconds ${seconds}`.split(" ");
  args.push("--timeout=60s", `--token=${token}`, ...system.cluster.urls.map((url) => `--server=${url}`));
  const generator = run(options.generator ?? options.server, args, { stdio: "pipe" });
  const exited = once(generator, "close");
  let report = "";
  let progress = "";
  generator.stdout.on("data", (/** @type {unknown} */ text) => (report += text));
  await new Promise((resolve, reject) => {
    generator.stderr.on("data", (/** @type {unknown} */ text) => {
      progress += text;
      if (progress.includes("measuring")) resolve(undefined);
    });
    exited.then(() => reject(new Error(`the flood did not start:\n${progress}`)));
  });
  return observe({ ...system, baseline }, { ...options, quota: 0 }, async (load) => {
    while (generator.exitCode === null && generator.signalCode === null) await load.offer(10, 0.1);
    await exited;
    const { sent, outcomes } = await load.finish();
    const quietSuccessPercent = round((100 * outcomes.ok) / sent);
    if (!report) return { quietSuccessPercent, floodEndedEarly: progress.trim().split("\n").at(-1) };
    const { per_second, errors } = JSON.parse(report);
    return { quietSuccessPercent, floodPerSecond: per_second, floodErrors: errors };
  });
}

/** @param {Options} options */
async function startWarm(options) {
  const users = options.users ?? 150;
  const system = options.gateways
    ? await startRollcall(options, users, { store: await startPostgres(1) })
    : await SYSTEMS[options.system].start(options, users);
  // Standby connections open, and Node.js compiles its hot paths, before the quota applies.
  for (let sent = 0; sent < (options.system === "socket.io" ? 30_000 : 3000);) {
    const load = new Load(system.users);
    await load.keepPending(PENDING, 1);
    sent += (await load.finish()).sent;
  }
  await sleep(options.system === "rollcall" ? 5000 : 1000);
  return system;
}

/**
 * Runs a scenario under the quota, and adds what Rollcall's servers counted meanwhile.
 * @param {System & { baseline?: Metrics[] }} system
 * @param {Options} options
 * @param {(load: Load) => Promise<object>} scenario
 */
async function observe({ processes, users, cluster, baseline }, { quota, logs }, scenario) {
  const before = baseline ?? (await cluster?.metrics());
  // Stack traces for thousands of failed sends a second would slow the generator.
  Object.assign(Error, { stackTraceLimit: 0 });
  sockets.closed = 0;
  applyQuota(processes, quota);
  const load = new Load(users);
  const result = { ...(await scenario(load)), ...(await load.finish()) };
  const closedConnections = sockets.closed;
  liftQuotas();
  if (!cluster || !before) return result;
  const after = await cluster.metrics();
  if (logs) fs.appendFileSync(`${logs}/metrics.jsonl`, `${JSON.stringify({ before, after })}\n`);
  const growth = (/** @type {string} */ name) => after.map((own, at) => (own[name] ?? 0) - (before[at][name] ?? 0));
  const counters = [...new Set(after.flatMap(Object.keys))]
    .filter((name) => COUNTERS.test(name) && growth(name).some(Boolean))
    .map((name) => [name.replaceAll('"', ""), growth(name).join(" + ")]);
  const logEntries = Math.max(...growth("commit_index"));
  return {
    ...result,
    leaderChanges: Math.max(...growth("elections_total")),
    closedConnections,
    logEntries,
    // Beside a single user, the entries are those of the flood.
    entriesPerSuccess: users.length > 1 ? round(logEntries / load.outcomes.ok) : undefined,
    ...Object.fromEntries(counters),
  };
}

/** @param {number} value */
const round = (value) => Math.round(value * 100) / 100;
