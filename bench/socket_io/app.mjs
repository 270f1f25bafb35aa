// One Socket.IO process of the adapter benchmark: `node app.mjs SETTINGS`, with an IPC channel to `main.mjs`.

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const [{ Server }, { createServer }, { default: process }] = await Promise.all(
  ["socket.io", "node:http", "node:process"].map(load),
);
const { name, adapter, urls, port = 0 } = JSON.parse(process.argv[2]);

async function connectRedis() {
  const [{ createClient }, { createAdapter }] = await Promise.all(["redis", "@socket.io/redis-adapter"].map(load));
  // The adapter does not handle the publishes that fail when Redis dies.
  process.on("unhandledRejection", () => {});
  const connect = () =>
    createClient({ url: urls[0] })
      .on("error", () => {})
      .connect();
  return createAdapter(await connect(), await connect());
}

async function connectRollcall() {
  const [{ Rollcall }, { createAdapter }, { WebSocket }] = await Promise.all(
    ["rollcall-client", "rollcall-client/socket.io", "ws"].map(load),
  );
  globalThis.WebSocket ??= WebSocket;
  return createAdapter(await Rollcall.connect({ servers: urls }), { room: `socket.io/${adapter}` });
}

const http = createServer();
const io = new Server(http, {
  transports: ["websocket"],
  connectionStateRecovery: adapter === "recovery" ? {} : undefined,
});
if (adapter) io.adapter(await (adapter === "redis" ? connectRedis() : connectRollcall()));
await io.of("/").adapter.init();
io.on("connection", (/** @type {any} */ socket) => {
  const { room } = socket.handshake.auth;
  if (room) socket.join(room);
  socket.on("message", (/** @type {string} */ text, /** @type {(() => void) | undefined} */ acknowledge) => {
    io.to(room).emit("message", text);
    acknowledge?.();
  });
});

let ticks = 0;
/** @type {ReturnType<typeof setInterval> | undefined} */
let timer;
process.on("message", (/** @type {string} */ command) => {
  clearInterval(timer);
  if (command === "start") timer = setInterval(() => io.emit("tick", name, ticks++), 50);
  else process.send(ticks);
});
process.on("disconnect", () => process.exit());
http.listen(port, "127.0.0.1", () => process.send(`127.0.0.1:${http.address().port}`));
