// Starts and kills the processes of the Node.js benchmarks: Redis, a Rollcall cluster and Socket.IO servers.

/** @param {string} name The type checker has no types for Node.js here. */
const load = (name) => import(name);
const [
  { execFile, fork, spawn },
  { once },
  net,
  { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync },
  { tmpdir },
  { promisify },
  { default: process },
] = await Promise.all(
  ["child_process", "events", "net", "fs", "os", "util", "process"].map((name) => load(`node:${name}`)),
);

/** @typedef {{ urls: string[], kill: () => Promise<unknown> }} Broker `kill` hits the leader, or restarts Redis. */
/** @typedef {{ child: any, address: string }} App */

/** @type {Set<any>} */
const children = new Set();
export const directory = mkdtempSync(`${tmpdir()}/rollcall-bench-`);
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));
process.on("exit", () => {
  stopAll();
  rmSync(directory, { recursive: true, maxRetries: 5 });
});

export function stopAll() {
  for (const child of children) child.kill("SIGKILL");
  children.clear();
}

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @returns {Promise<Broker>} */
export async function startRedis() {
  const [port] = await freePorts(1);
  const start = () => run("redis-server", ["--bind", "127.0.0.1", "--port", `${port}`, "--save", ""]);
  const redis = start();
  await untilSucceeds("redis-cli", ["-p", `${port}`, "ping"]);
  const kill = () => {
    redis.kill("SIGKILL");
    return once(redis, "exit").then(start);
  };
  return { urls: [`redis://127.0.0.1:${port}`], kill };
}

/** @returns {Promise<Broker>} */
export async function startRollcall() {
  const ports = await freePorts(3);
  const program = process.env.ROLLCALL_BIN;
  const members = JSON.stringify(ports.map((port, at) => `${at + 1}=ws://127.0.0.1:${port}/peer`));
  const rule = "prefix = 'socket.io/'\nmembers_send = 'none'\nmessage_bytes = '64MiB'\nroom_message_bytes = '64MiB'";
  writeFileSync(`${directory}/rollcall.toml`, `members = ${members}\n[[rooms]]\n${rule}\n`);
  const servers = ports.map((port, at) =>
    run(program, `serve --config rollcall.toml --in-memory --id ${at + 1} --listen 127.0.0.1:${port}`.split(" ")),
  );
  const urls = ports.map((port) => `ws://127.0.0.1:${port}/ws`);
  for (const url of urls) await untilSucceeds(program, ["status", "--server", url]);
  const kill = async () => {
    const { leader } = await (await fetch(`http://127.0.0.1:${ports[0]}/v1/status`)).json();
    servers[leader - 1].kill("SIGKILL");
  };
  return { urls, kill };
}

/**
 * @param {string} adapter
 * @param {Broker} broker
 * @returns {Promise<App[]>}
 */
export function startApps(adapter, { urls }) {
  const start = async (/** @type {number} */ name) => {
    const child = fork(new URL("app.mjs", import.meta.url), [JSON.stringify({ name, adapter, urls })], {
      env: { ...process.env, NODE_ENV: "production" },
    });
    children.add(child);
    child.on("exit", (/** @type {number | null} */ status) => status && process.exit(status));
    return { child, address: (await once(child, "message"))[0] };
  };
  return Promise.all([0, 1, 2].map(start));
}

/**
 * @param {string} program
 * @param {string[]} args
 * @param {object} [options] Those of `spawn`.
 */
export function run(program, args, options) {
  const child = spawn(program, args, { cwd: directory, stdio: "ignore", ...options });
  children.add(child);
  return child;
}

/**
 * @param {string} program
 * @param {string[]} args
 */
export async function untilSucceeds(program, args) {
  for (const deadline = Date.now() + 30_000; ; await sleep(100)) {
    try {
      return await promisify(execFile)(program, args);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** @param {{ pid: number }[]} processes */
export function cpuMs(processes) {
  let nanoseconds = 0;
  for (const { pid } of processes) {
    for (const thread of readdirSync(`/proc/${pid}/task`)) {
      nanoseconds += parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8"));
    }
  }
  return nanoseconds / 1e6;
}

/** @param {number} length */
export async function freePorts(length) {
  const servers = Array.from({ length }, () => net.createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => Number(server.address().port));
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}
