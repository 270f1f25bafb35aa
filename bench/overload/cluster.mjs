// Rollcall servers that require tokens, and clients of a packed JavaScript package.

import { directory, freePorts, run, sleep, untilSucceeds } from "../socket_io/systems.mjs";
import { fs, load, loadPackage, once, path, url } from "./modules.mjs";
import { applyQuota, liftQuotas } from "./quota.mjs";

/** @import { Options } from "./main.mjs" */
/** @typedef {Awaited<ReturnType<typeof startCluster>>} Cluster */
/** @typedef {Record<string, number>} Metrics */
/**
 * @typedef {object} Deployment What a scenario changes about the three servers.
 * @property {number} [servers]
 * @property {boolean} [disk]
 * @property {string} [store] Makes them gateways of the store at this URL.
 * @property {string[]} [flags]
 * @property {string[]} [wrapper] The command that runs each server.
 * @property {(ports: number[]) => Promise<number[]>} [proxy] Returns the ports at which they reach each other.
 */

const SECRET = crypto.randomUUID();
const RIGHTS = { register: ["*/{sub}"], watch: ["*"] };
/** All users share one address, and stand for many more. */
const LIFTED = ["session-messages-s", "address-connects-s", "address-requests-s"].map((name) => `--${name}=1000000`);

/** Shared, so that the generator does not load its certificates for each connection. */
const secureContext = (await load("node:tls")).createSecureContext();

/** Counts the WebSockets of all clients. `closed` leaves out those that never opened. */
export const sockets = { attempts: 0, closed: 0 };
globalThis.WebSocket = /** @type {any} */ (
  class extends loadPackage("ws").WebSocket {
    /** @param {[string, string?]} args */
    constructor(...[address, protocol]) {
      super(address, protocol, { secureContext });
      sockets.attempts++;
      this.on("open", () => this.on("close", () => sockets.closed++));
      // Unlike a browser, `ws` throws if a handshake is abandoned without a listener.
      this.on("error", () => {});
    }
  }
);

/**
 * @param {Options} options
 * @param {Deployment} [deployment]
 */
export async function startCluster(options, deployment = {}) {
  const { servers = 3, disk = options.disk, store, flags = [], wrapper = [], proxy } = deployment;
  const [{ Rollcall }, { signToken }] = await loadClient(options.client);
  const [proxyPort, ...ports] = await freePorts(1 + servers);
  const peerPorts = proxy ? await proxy(ports) : ports;
  const scheme = options.tls && !options.nginx ? "wss" : "ws";
  const ownUrls = ports.map((port) => `${scheme}://127.0.0.1:${port}/ws`);
  const urls = options.nginx ? [`${options.tls ? "wss" : "ws"}://127.0.0.1:${proxyPort}/ws`] : ownUrls;

  const home = fs.mkdtempSync(`${directory}/cluster-`);
  fs.writeFileSync(`${home}/secret`, SECRET, { mode: 0o600 });
  fs.writeFileSync(`${home}/cluster-secret`, crypto.randomUUID(), { mode: 0o600 });
  fs.writeFileSync(`${home}/auth.toml`, "[auth]\nsecret_file = 'secret'\ndefault_rights = 'none'\n");

  const members = peerPorts.map((port, at) => `--member=${at + 1}=${scheme}://127.0.0.1:${port}/peer`);
  const role = (/** @type {number} */ at) =>
    store ? ["gateway", `--store=${store}`] : ["serve", `--id=${at + 1}`, ...members.toSpliced(at, 1)];
  const storage = (/** @type {number} */ at) => (disk ? `--data-dir=data-${at + 1}` : "--in-memory");
  const common = [
    ...["--auth=auth.toml", "--cluster-secret=cluster-secret", "--user-bytes-s=1GiB", ...LIFTED],
    ...(scheme === "wss" ? [`--tls-cert=${options.tls}/cert.pem`, `--tls-key=${options.tls}/key.pem`] : []),
    ...(options.nginx ? [`--advertise=${urls[0]}`, "--trust-proxy=127.0.0.1/32"] : []),
    ...(options.isControl ? ["--admission-control=false"] : []),
    ...flags,
  ];
  const command = [...wrapper, options.server];
  const logFile = (/** @type {number} */ at) => `${options.logs ?? home}/server-${at + 1}.log`;
  const start = (/** @type {number} */ at) =>
    run(command[0], [...command.slice(1), ...role(at), storage(at), ...common, `--listen=127.0.0.1:${ports[at]}`], {
      cwd: home,
      stdio: ["ignore", "ignore", fs.openSync(logFile(at), "a")],
    });
  /** @type {(subject: string, rights?: object) => Promise<string>} */
  const sign = (subject, rights = RIGHTS) => signToken({ secret: SECRET, subject, rights });
  const operator = await sign("operator", { admin: true });

  const processes = ports.map((_, at) => start(at));
  for (const at of ports.keys()) {
    await untilSucceeds(options.server, ["status", "--server", ownUrls[at], "--token", operator]).catch((cause) => {
      throw new Error(`server ${at + 1} did not start:\n${fs.readFileSync(logFile(at))}`, { cause });
    });
  }
  if (options.nginx) await startNginx(options, proxyPort, ports);

  return {
    processes,
    urls,
    sign,
    connect: (/** @type {object} */ settings) => Rollcall.connect({ servers: urls, ...settings }),
    metrics: () => Promise.all(ownUrls.map((address) => retry(() => readMetrics(address, operator)))),
    /** @param {number} outageMs The new processes run under the quota from their start. */
    async restart(outageMs) {
      liftQuotas();
      await Promise.all(processes.map((server) => server.kill("SIGKILL") && once(server, "exit")));
      await sleep(outageMs);
      for (const at of ports.keys()) processes[at] = start(at);
      applyQuota(processes, options.quota);
    },
  };
}

/** @param {string} location A tarball, or its unpacked directory. */
async function loadClient(location) {
  if (fs.statSync(location).isFile()) {
    await untilSucceeds("tar", ["-xzf", location, "-C", directory]);
    location = `${directory}/package`;
  }
  return Promise.all(["node.js", "server.js"].map((file) => load(url.pathToFileURL(path.join(location, file)))));
}

/**
 * @param {string} address
 * @param {string} token
 * @returns {Promise<Metrics>}
 */
async function readMetrics(address, token) {
  const headers = { authorization: `Bearer ${token}`, connection: "close" };
  const response = await fetch(new URL("/metrics", address.replace("ws", "http")), { headers });
  if (!response.ok) throw new Error(`${response.url} returned ${response.status}`);
  const samples = [...(await response.text()).matchAll(/^rollcall_(.+) (\S+)$/gm)];
  return Object.fromEntries(samples.map(([, name, value]) => [name, Number(value)]));
}

/**
 * Runs the manual's configuration, with this cluster's addresses.
 * @param {Options} options
 * @param {number} port
 * @param {number[]} upstreams
 */
async function startNginx({ tls }, port, upstreams) {
  const page = new URL("../../docs/deployment/tls-and-reverse-proxy.md", import.meta.url);
  const block = String(fs.readFileSync(page))
    .match(/```nginx.*\n([^`]*upstream rollcall[^`]*)/)?.[1]
    .replace(/10\.0\.0\.(\d):7101/g, (_, id) => `127.0.0.1:${upstreams[id - 1]}`)
    .replace(/listen 443(.*);/, `listen 127.0.0.1:${port}${tls ? "$1" : ""};`)
    .replace(/(ssl_certificate\w*) \/etc\/rollcall(.*)/g, tls ? `$1 ${tls}$2` : "");
  if (!block?.includes(`:${port}`) || /^\s*server (?!127\.0\.0\.1:|\{)/m.test(block)) {
    throw new Error(`cannot adapt the nginx configuration in ${page} to loopback`);
  }
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${kind};`);
  const main = "daemon off; master_process off; pid nginx.pid; events { worker_connections 16384; }";
  fs.writeFileSync(`${directory}/nginx.conf`, `${main} http { access_log off; ${paths.join(" ")}\n${block}}`);
  const args = ["-e", "stderr", "-p", directory, "-c", "nginx.conf"];
  await untilSucceeds("nginx", ["-t", ...args]);
  const nginx = run("nginx", args);
  while (!(await fetch(`http://127.0.0.1:${port}/healthz`).catch(() => sleep(100)))) {
    if (nginx.exitCode !== null) throw new Error("nginx exited during startup");
  }
}

/**
 * Starts users a few at a time, so that the setup is no storm.
 * @template User
 * @param {number} count
 * @param {(index: number) => Promise<User>} start
 */
export async function startUsers(count, start) {
  /** @type {User[]} */
  const users = [];
  while (users.length < count) {
    const length = Math.min(5, count - users.length);
    users.push(...(await Promise.all(Array.from({ length }, (_, at) => start(users.length + at)))));
  }
  return users;
}

/**
 * @template [Result=any]
 * @param {() => Promise<Result>} attempt
 */
export async function retry(attempt) {
  for (const deadline = Date.now() + 30_000; ; await sleep(200)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}
