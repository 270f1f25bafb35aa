// The scenarios in which admission control should cost nothing, because the servers can take the load.

import { run, sleep } from "../socket_io/systems.mjs";
import { startCluster, startUsers } from "./cluster.mjs";
import { slowSyncs, stallNextSync, startLossyProxies, startPostgres } from "./delays.mjs";
import { Load } from "./load.mjs";
import { fs, load as loadModule } from "./modules.mjs";
import { connectPublisher, createPusherApp, trigger } from "./publishers.mjs";
import { startRollcall } from "./systems.mjs";

/** @import { Cluster } from "./cluster.mjs" */
/** @import { Send } from "./load.mjs" */
/** @import { Options } from "./main.mjs" */

const { text: readText } = await loadModule("node:stream/consumers");

const USERS = 100;
const WARM_UP_S = 5;
const RECOVERY_S = 10;
const STORE_SYNC_MS = 200;

/** @param {Options} options */
export async function stall(options) {
  const { cluster, users } = await startRollcall(options, options.users ?? USERS, unevenDisks(options));
  const rate = 300;
  const bytes = 8000;

  return observe(cluster, options, async () => {
    const early = new Load(users, bytes);
    await early.offer(rate, WARM_UP_S);
    stallNextSync(cluster.processes);
    await early.offer(rate, RECOVERY_S);

    const result = await offer(new Load(users, bytes), rate, options.seconds ?? 30);
    return { ...result, eachEarlierSecond: (await early.finish()).eachSecond };
  });
}

/** @param {Options} options */
export async function uneven(options) {
  const cluster = await startCluster(options, unevenDisks(options));
  const token = await cluster.sign("bench", { numbers: true });
  const args = ["bench", "--json", `--seconds=${options.seconds ?? 20}`, `--connections=${options.users ?? 64}`];
  args.push(`--token=${token}`, `--server=${cluster.urls.join()}`);

  return observe(cluster, options, async () => {
    const generator = run(options.generator ?? options.server, args, { stdio: "pipe" });
    const [report, progress] = await Promise.all([readText(generator.stdout), readText(generator.stderr)]);
    if (!report) throw new Error(`\`rollcall bench\` failed:\n${progress}`);

    const { per_second, errors } = JSON.parse(report);
    return { perSecond: Math.round(per_second), errors };
  });
}

/** @param {Options} options */
export async function distant(options) {
  const cluster = await startCluster(options, { servers: options.servers, proxy: startLossyProxies });
  const users = await startUsers(options.users ?? USERS, (at) => connectPublisher(cluster, at));
  await offer(new Load(users), 100, WARM_UP_S);

  return observe(cluster, options, () => offer(new Load(users), 3000, options.seconds ?? 20));
}

/** @param {Options} options */
export async function triggers(options) {
  const cluster = await startGateways(options);
  const data = "x".repeat(5000);

  return observe(cluster, options, () => burst(200, (at) => trigger(cluster, `channel${at}`, data)));
}

/** @param {Options} options */
export async function joins(options) {
  const cluster = await startGateways(options);
  const count = options.users ?? USERS;
  const clients = await startUsers(count, async (at) => cluster.connect({ token: await cluster.sign(`user${at}`) }));
  const join = (/** @type {number} */ at) => clients[at % count].join(`room${at}`, { as: `user${at % count}` });

  return observe(cluster, options, () => burst(2000, join));
}

/** @param {Options} options */
export async function pipeline(options) {
  const seconds = options.seconds ?? 10;
  const cluster = await startCluster(options, { servers: options.servers ?? 1, disk: true });
  const users = await startUsers(options.users ?? USERS, (at) => connectPublisher(cluster, at));

  return observe(cluster, options, async () => {
    const load = new Load(users.map(pausingAfterRefusals));
    await load.keepPending(4000, seconds);
    return { perSecond: load.goodput(Math.floor(seconds / 5), seconds), ...(await load.finish()) };
  });
}

/** @param {Options} options */
function unevenDisks({ servers = 1 }) {
  return { servers, disk: true, wrapper: slowSyncs(5, 100) };
}

/** @param {Options} options */
async function startGateways(options) {
  const store = await startPostgres(STORE_SYNC_MS);
  const cluster = await startCluster(options, { servers: options.servers, store, flags: [createPusherApp()] });

  // Each gateway learns the delay of a write that waits for no other.
  const users = await startUsers(cluster.urls.length, (at) => connectPublisher(cluster, at));
  await new Load(users).keepPending(1, WARM_UP_S);
  return cluster;
}

/**
 * @param {Send} send
 * @returns {Send}
 */
function pausingAfterRefusals(send) {
  return (text) => send(text).catch((error) => sleep(error.retry_after_ms ?? 0).then(() => Promise.reject(error)));
}

/**
 * @param {Load} load
 * @param {number} rate
 * @param {number} seconds
 */
async function offer(load, rate, seconds) {
  await load.offer(rate, seconds);

  const result = await load.finish();
  return { successPercent: Math.floor((10_000 * result.outcomes.ok) / result.sent) / 100, ...result };
}

/**
 * Starts all calls at once.
 * @param {number} count
 * @param {(index: number) => Promise<unknown>} call
 */
async function burst(count, call) {
  const load = new Load(Array.from({ length: count }, (_, at) => () => call(at)));
  await load.sendOnceEach();

  const result = await load.finish();
  return { successes: result.outcomes.ok + (result.outcomes.late ?? 0), ...result };
}

/**
 * Runs a scenario, and adds what the servers counted meanwhile.
 * @param {Cluster} cluster
 * @param {Options} options
 * @param {() => Promise<object>} scenario `main.mjs` compares its first result with the control's.
 */
async function observe(cluster, { logs }, scenario) {
  const before = await cluster.metrics();
  const result = await scenario();
  const after = await cluster.metrics();
  if (logs) fs.appendFileSync(`${logs}/metrics.jsonl`, `${JSON.stringify({ before, after })}\n`);

  const growth = (/** @type {string} */ name) => after.map((own, at) => (own[name] ?? 0) - (before[at][name] ?? 0));
  return {
    ...result,
    leaderChanges: Math.max(...growth("elections_total")),
    writeBacklogRefusals: growth('limited_total{limit="write_backlog"}').join(" + "),
  };
}
