// The compared systems. Each user sends to a room of its own, and receives its messages back.

import { directory, freePorts, run, startRedis } from "../socket_io/systems.mjs";
import { retry, startCluster, startUsers } from "./cluster.mjs";
import { DEADLINE_MS } from "./load.mjs";
import { PACKAGES, fs, loadPackage, once, process } from "./modules.mjs";

/** @import { Cluster, Deployment } from "./cluster.mjs" */
/** @import { Send } from "./load.mjs" */
/** @import { Options } from "./main.mjs" */
/** @typedef {{ processes: { pid: number }[], users: Send[], cluster?: Cluster }} System */

/** @type {Record<string, { title: string, start: (options: Options, users: number) => Promise<System> }>} */
export const SYSTEMS = {
  rollcall: { title: "Rollcall", start: startRollcall },
  "socket.io": { title: "Socket.IO with Redis", start: startSocketIo },
  jetstream: { title: "NATS JetStream", start: startJetStream },
};

/**
 * @param {Options} options
 * @param {number} count
 * @param {Deployment} [deployment]
 */
export async function startRollcall(options, count, deployment) {
  const cluster = await startCluster(options, deployment);
  const users = await startUsers(count, async (at) => {
    const client = await cluster.connect({ token: await cluster.sign(`user${at}`) });
    const room = await client.join(`room${at}`, { as: `user${at}` });
    room.on("message", () => {});
    return (/** @type {string} */ text) => room.send(text);
  });
  return { processes: cluster.processes, users, cluster };
}

/**
 * @param {Options} _options
 * @param {number} count
 */
async function startSocketIo(_options, count) {
  const redis = await startRedis();
  // The application imports its packages by name, so it must be beside them.
  fs.symlinkSync(PACKAGES, `${directory}/node_modules`);
  fs.copyFileSync(new URL("../socket_io/app.mjs", import.meta.url), `${directory}/app.mjs`);
  const apps = [0, 1, 2].map((name) =>
    run(process.execPath, ["app.mjs", JSON.stringify({ name, adapter: "redis", urls: redis.urls })], {
      env: { ...process.env, NODE_ENV: "production" },
      stdio: ["ignore", "ignore", "inherit", "ipc"],
    }),
  );
  const addresses = await Promise.all(apps.map(async (app) => (await once(app, "message"))[0]));
  const users = await startUsers(count, async (at) => {
    const settings = { transports: ["websocket"], forceNew: true, auth: { room: `room${at}` } };
    const socket = loadPackage("socket.io-client").io(`ws://${addresses[at % 3]}`, settings);
    await once(socket, "connect");
    return (/** @type {string} */ text) => socket.timeout(DEADLINE_MS).emitWithAck("message", text);
  });
  return { processes: apps, users };
}

/**
 * @param {Options} options
 * @param {number} count
 */
async function startJetStream({ disk }, count) {
  const addresses = (await freePorts(9)).map((port) => `127.0.0.1:${port}`);
  const routes = addresses.slice(6);
  const processes = routes.map((listen, at) => {
    const config = {
      listen: addresses[3 + at],
      server_name: `n${at}`,
      jetstream: { store_dir: `${directory}/nats-${at}` },
      websocket: { listen: addresses[at], no_tls: true },
      cluster: { name: "bench", listen, routes: routes.map((address) => `nats-route://${address}`) },
    };
    fs.writeFileSync(`${directory}/nats-${at}.conf`, JSON.stringify(config, null, 1));
    return run(process.env.NATS_BIN ?? "nats-server", ["--config", `nats-${at}.conf`]);
  });
  const connect = (/** @type {number} */ at) =>
    retry(() => loadPackage("@nats-io/nats-core").wsconnect({ servers: `ws://${addresses[at % 3]}` }));
  /** @type {(client: any, subject: string, text: string) => Promise<void>} */
  const request = async (client, subject, text) => {
    const reply = await client.request(subject, text, { timeout: DEADLINE_MS }).catch((/** @type {Error} */ error) => {
      // The message can contain the subject, which would make an outcome of each room.
      throw new Error(error.name);
    });
    const { error } = reply.json();
    if (error) throw new Error(error.description);
  };
  const operator = await connect(0);
  const storage = disk ? "file" : "memory";
  const stream = { name: "chat", subjects: ["chat.*"], storage, num_replicas: 3, max_bytes: 64 << 20 };
  await retry(() => request(operator, "$JS.API.STREAM.CREATE.chat", JSON.stringify(stream)));
  const users = await startUsers(count, async (at) => {
    const client = await connect(at);
    client.subscribe(`chat.${at}`, { callback() {} });
    return (/** @type {string} */ text) => request(client, `chat.${at}`, text);
  });
  return { processes, users };
}
