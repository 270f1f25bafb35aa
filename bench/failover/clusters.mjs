// Three servers of each system, with that system's own client library and default timers.

import { directory, freePorts, run, sleep, startApps, startRedis, untilSucceeds } from "../socket_io/systems.mjs";

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const [{ once }, { mkdtempSync, writeFileSync }, { env }, { Worker }] = await Promise.all(
  ["events", "fs", "process", "worker_threads"].map((name) => load(`node:${name}`)),
);
globalThis.WebSocket = (await load("ws")).WebSocket;
const [{ Rollcall }, { io }, { wsconnect }] = await Promise.all(
  ["rollcall-client", "socket.io-client", "@nats-io/nats-core"].map(load),
);

/**
 * @typedef {object} Join
 * @property {number} server The index of the server to try first. Rollcall's client chooses by itself.
 * @property {string} room
 * @property {(data: number) => void} [onMessage]
 * @property {() => void} [onFailover] Only Rollcall reports it.
 */
/** @typedef {{ send: (data: number) => unknown, close: () => unknown, server?: () => Promise<number> }} User */
/**
 * @typedef {object} Cluster
 * @property {any[]} servers
 * @property {number} heartbeatMs
 * @property {(options: Join) => Promise<User>} join
 */

export const SERVERS = [0, 1, 2];
const CLIENTS = 3;

/** @param {"direct" | "proxied"} clients Connections between servers always pass a proxy. */
export async function startRollcall(clients) {
  // The ports are chosen together, so that no proxy takes a server's.
  const ports = await freePorts(15);
  const proxyPorts = ports.splice(3);
  const proxy = (/** @type {number} */ from, /** @type {number} */ to) => proxyPorts[3 * from + to];
  const routes = [CLIENTS, ...SERVERS].flatMap((from) =>
    SERVERS.map((to) => ({
      from,
      to,
      port: proxy(from, to),
      target: ports[to],
      delayMs: new Int32Array(new SharedArrayBuffer(4)),
    })),
  );
  const proxies = new Worker(new URL("proxies.mjs", import.meta.url), { workerData: routes });
  await once(proxies, "message");
  const urls = SERVERS.map((at) => `ws://127.0.0.1:${clients === "direct" ? ports[at] : proxy(CLIENTS, at)}/ws`);
  const servers = SERVERS.map((at) => {
    const own = `serve --id ${at + 1} --listen 127.0.0.1:${ports[at]} --advertise ${urls[at]}`;
    const peers = others(at).map((to) => `--member=${to + 1}=ws://127.0.0.1:${proxy(at, to)}/peer`);
    return run(env.ROLLCALL_BIN, [...own.split(" "), ...peers, "--data-dir", mkdtempSync(`${directory}/data-`)]);
  });
  for (const url of urls) await untilSucceeds(env.ROLLCALL_BIN, ["status", "--server", url]);
  const { leader } = await (await fetch(`http://127.0.0.1:${ports[0]}/v1/status`)).json();
  let users = 0;
  return {
    servers,
    urls,
    leader: leader - 1,
    heartbeatMs: 5000,
    /** @param {Join} options */
    async join({ room, onMessage, onFailover }) {
      const client = await Rollcall.connect({ servers: urls });
      client.on("failover", () => onFailover?.());
      const member = await client.join(room, { as: `user${users++}` });
      member.on("message", (/** @type {{ data: number }} */ { data }) => onMessage?.(data));
      // The receivers count a failed send as a lost message.
      return {
        send: (/** @type {number} */ data) => member.send(data).catch(() => {}),
        server: async () => (await client.getStatus()).node - 1,
        close: () => client.close(),
      };
    },
    /**
     * Sets the round trip of all connections of one server, or of the connection between two.
     * @param {number[]} ends
     * @param {number} ms
     */
    setRoundTrip(ends, ms) {
      for (const { from, to, delayMs } of routes) {
        if (ends.every((end) => end === from || end === to)) delayMs[0] = ms / 2;
      }
    },
    stop() {
      for (const server of servers) server.kill("SIGKILL");
      return proxies.terminate();
    },
  };
}

/** @returns {Promise<Cluster>} */
export async function startSocketIo() {
  const apps = await startApps("redis", await startRedis());
  return {
    servers: apps.map(({ child }) => child),
    heartbeatMs: 25_000,
    async join({ server, room, onMessage }) {
      const socket = io(`ws://${apps[server].address}`, { transports: ["websocket"], forceNew: true, auth: { room } });
      // This stands in for a load balancer, because the client takes only one URL.
      socket.io.on("reconnect_attempt", () => (socket.io.uri = `ws://${apps[others(server)[0]].address}`));
      socket.on("message", (/** @type {number} */ data) => onMessage?.(data));
      await once(socket, "connect");
      return { send: (data) => socket.emit("message", data), close: () => socket.close() };
    },
  };
}

/** @returns {Promise<Cluster>} */
export async function startNats() {
  const ports = await freePorts(9);
  const tcpPorts = ports.splice(6);
  const routes = ports.splice(3).map((port) => `127.0.0.1:${port}`);
  const servers = SERVERS.map((at) => {
    const config = {
      host: "127.0.0.1",
      port: tcpPorts[at],
      server_name: `n${at}`,
      websocket: { listen: `127.0.0.1:${ports[at]}`, no_tls: true },
      cluster: { name: "bench", listen: routes[at], routes: routes.map((address) => `nats-route://${address}`) },
    };
    writeFileSync(`${directory}/nats-${at}.conf`, JSON.stringify(config, null, 1));
    return run(env.NATS_BIN ?? "nats-server", ["--config", `nats-${at}.conf`]);
  });
  for (const [at, port] of ports.entries()) {
    while (!(await fetch(`http://127.0.0.1:${port}`).catch(() => sleep(100)))) {
      if (servers[at].exitCode !== null) throw new Error("a NATS server exited during startup");
    }
  }
  return {
    servers,
    heartbeatMs: 120_000,
    async join({ server, room, onMessage }) {
      const urls = [server, ...others(server)].map((at) => `ws://127.0.0.1:${ports[at]}`);
      const client = await wsconnect({ servers: urls, noRandomize: true });
      const callback = (/** @type {unknown} */ error, /** @type {any} */ message) =>
        error || onMessage?.(message.json());
      client.subscribe(room, { callback });
      await client.flush();
      return { send: (data) => client.publish(room, `${data}`), close: () => client.close() };
    },
  };
}

/** @param {number} server */
export const others = (server) => SERVERS.filter((other) => other !== server);
