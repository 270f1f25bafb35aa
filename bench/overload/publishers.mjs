// Back ends that never retry or reconnect, and need less CPU time than the JavaScript client.

import { directory } from "../socket_io/systems.mjs";
import { fs, load, once, process } from "./modules.mjs";

/** @import { Cluster } from "./cluster.mjs" */
/** @import { Send } from "./load.mjs" */

const { createHash, createHmac } = await load("node:crypto");

const PUSHER_SECRET = crypto.randomUUID();

/**
 * Publishes to a room of its own over a WebSocket. A failed send rejects with the error's payload.
 * @param {Cluster} cluster
 * @param {number} index
 * @returns {Promise<Send>}
 */
export async function connectPublisher({ urls, sign }, index) {
  const token = await sign(`publisher${index}`, { publish: ["*"] });
  const socket = new WebSocket(urls[index % urls.length], "rollcall.v1.json");
  const [[{ socket: stream }]] = await Promise.all([once(socket, "upgrade"), once(socket, "open")]);

  /** @type {Map<number, { resolve: (payload: unknown) => void, reject: (payload: unknown) => void }>} */
  const pending = new Map();
  socket.onmessage = ({ data }) => {
    const { type, id, payload } = JSON.parse(data);
    if (type === "Error") pending.get(id)?.reject(payload);
    else pending.get(id)?.resolve(payload);
    pending.delete(id);
  };
  socket.onclose = ({ code }) => pending.forEach(({ reject }) => reject({ code: `closed with ${code}` }));

  let lastId = 0;
  /** @type {(type: string, payload: object) => Promise<unknown>} */
  const request = (type, payload) => {
    if (socket.readyState !== WebSocket.OPEN) return Promise.reject({ code: "disconnected" });

    // The requests of one turn share a system call.
    stream.cork();
    process.nextTick(() => stream.uncork());
    socket.send(JSON.stringify({ type, id: ++lastId, payload }));
    return new Promise((resolve, reject) => pending.set(lastId, { resolve, reject }));
  };

  await request("Hello", { token, versions: [1], client_id: crypto.randomUUID() });
  return (data) => request("Publish", { room: `room${index}`, from: "bench", data });
}

/** Writes the settings of the app that `trigger` uses, and returns the servers' flag. */
export function createPusherApp() {
  const app = `[[pusher.apps]]\nid = '1'\nkey = 'bench'\nsecret_file = '${directory}/pusher.secret'\n`;
  fs.writeFileSync(`${directory}/pusher.secret`, PUSHER_SECRET, { mode: 0o600 });
  fs.writeFileSync(`${directory}/pusher.toml`, app);
  return `--pusher-apps=${directory}/pusher.toml`;
}

/**
 * Triggers a Pusher event on the first server.
 * @param {Cluster} cluster
 * @param {string} channel
 * @param {string} data
 */
export async function trigger({ urls }, channel, data) {
  const path = "/apps/1/events";
  const body = JSON.stringify({ name: "event", channel, data });
  const digest = createHash("md5").update(body).digest("hex");
  const query = `auth_key=bench&auth_timestamp=${Math.floor(Date.now() / 1000)}&auth_version=1.0&body_md5=${digest}`;
  const signature = createHmac("sha256", PUSHER_SECRET).update(`POST\n${path}\n${query}`).digest("hex");

  const address = new URL(`${path}?${query}&auth_signature=${signature}`, urls[0].replace("ws", "http"));
  const response = await fetch(address, { method: "POST", headers: { "content-type": "application/json" }, body });
  await response.arrayBuffer();
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
}
