// One client of the benchmark: `node member.mjs SETTINGS`, with an IPC channel to `main.mjs`. For each turn, it reports
// its CPU time until it has received all messages.

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const [{ WebSocket }, { default: process }] = await Promise.all(["ws", "node:process"].map(load));
const { system, urls, name } = JSON.parse(process.argv[2]);

const IN_FLIGHT = 16;

/** @typedef {(data: unknown) => Promise<unknown>} Send Resolves with the acknowledgement. */

/** @returns {Promise<Send>} */
async function joinRollcall() {
  // Socket.IO uses this implementation too.
  globalThis.WebSocket = WebSocket;
  const { Rollcall } = await load("rollcall-client");
  const client = await Rollcall.connect({ servers: urls });
  const room = await client.join("costs", { as: name, backlog: false });
  room.on("message", receive);
  return (data) => room.send(data);
}

/** @returns {Promise<Send>} */
async function joinSocketIo() {
  const { io } = await load("socket.io-client");
  const socket = io(urls[0], { transports: ["websocket"], auth: { room: "costs" } });
  await new Promise((resolve) => socket.on("connect", resolve));
  socket.on("message", receive);
  return (data) => socket.emitWithAck("message", data);
}

let missing = 0;
let started = process.cpuUsage();

function receive() {
  if (--missing !== 0) return;
  const used = process.cpuUsage(started);
  process.send(used.user + used.system);
}

const send = await (system === "rollcall" ? joinRollcall() : joinSocketIo());
process.on("message", (/** @type {{ count: number, data?: unknown }} */ { count, data }) => {
  missing = count;
  started = process.cpuUsage();
  if (data === undefined) return process.send("ready");
  let unsent = count;
  const keepSending = async () => {
    while (unsent-- > 0) await send(data);
  };
  for (let lane = 0; lane < IN_FLIGHT; lane++) void keepSending();
});
process.send("ready");
