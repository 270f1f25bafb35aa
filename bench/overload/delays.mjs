// Slow disks, distant peers and a slow PostgreSQL for real servers.

import { directory, freePorts, run, untilSucceeds } from "../socket_io/systems.mjs";
import { ROOT, fs, load, once, process } from "./modules.mjs";

const { execFileSync, spawnSync } = await load("node:child_process");
const { Worker } = await load("node:worker_threads");

const POSTGRES_VERSIONS = "/usr/lib/postgresql";
const NOBODY = 65534;

/**
 * Compiles `slow_syncs.c`, and returns the command to put before a program.
 * @param {number} minMs
 * @param {number} maxMs
 */
export function slowSyncs(minMs, maxMs) {
  const program = `${directory}/slow_syncs`;
  execFileSync("cc", ["-pthread", "-o", program, `${ROOT}/bench/overload/slow_syncs.c`]);
  return [program, `${minMs}`, `${maxMs}`];
}

/** @param {{ pid: number }[]} processes They run under `slowSyncs`. */
export function stallNextSync(processes) {
  for (const { pid } of processes) fs.writeFileSync(`/proc/${pid}/cwd/stall-${pid}`, "");
}

/**
 * @param {number[]} ports
 * @returns {Promise<number[]>} The port of each one's proxy.
 */
export async function startLossyProxies(ports) {
  const worker = new Worker(new URL("lossy_proxies.mjs", import.meta.url), { workerData: ports });
  return (await once(worker, "message"))[0];
}

/**
 * Starts Debian's newest PostgreSQL, and returns the URL of an empty database.
 * @param {number} syncMs
 */
export async function startPostgres(syncMs) {
  if (!fs.existsSync(POSTGRES_VERSIONS)) throw new Error(`${POSTGRES_VERSIONS} is missing; install postgresql`);
  const programs = `${POSTGRES_VERSIONS}/${Math.max(...fs.readdirSync(POSTGRES_VERSIONS))}/bin`;
  const data = fs.mkdtempSync(`${directory}/postgres-`);
  const settings = { cwd: data };
  if (process.getuid() === 0) {
    // PostgreSQL refuses to run as root.
    Object.assign(settings, { uid: NOBODY, gid: NOBODY });
    fs.chownSync(data, NOBODY, NOBODY);
    fs.chmodSync(directory, 0o711);
  }

  const setup = "--no-sync --username=rollcall --auth=trust --encoding=UTF8 --locale=C".split(" ");
  execFileSync(`${programs}/initdb`, [...setup, data], settings);

  const [port] = await freePorts(1);
  const address = ["-h", "127.0.0.1", "-p", `${port}`];
  const [wrapper, ...delays] = slowSyncs(syncMs, syncMs);
  run(wrapper, [...delays, `${programs}/postgres`, ...address, "-k", "", "-D", data], settings);
  // SIGKILL would leak its shared memory.
  process.prependListener("exit", () => spawnSync(`${programs}/pg_ctl`, ["stop", "-mi", "-D", data], settings));

  await untilSucceeds(`${programs}/pg_isready`, [...address, "-U", "rollcall"]);
  return `postgres://127.0.0.1:${port}/postgres`;
}
