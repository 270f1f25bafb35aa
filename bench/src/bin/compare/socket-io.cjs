// A Socket.IO chat server: `node socket-io.cjs PORT`. REDIS_URL enables the Redis adapter; TLS_CERT and TLS_KEY enable TLS.
// PING_INTERVAL_MS replaces the default heartbeat interval, and SERVE_CLIENT serves the browser client.
// HISTORY is a JSON array of messages, which a join then returns with the members.

const { readFileSync } = require("node:fs");
const { createAdapter } = require("@socket.io/redis-adapter");
const { createClient } = require("redis");
const { Server } = require("socket.io");

/**
 * Serves the minified client with the headers of Socket.IO's `serveClient`, but compresses it only once.
 * @param {import("node:http").Server} http
 */
function serveClient(http) {
  const file = require.resolve("socket.io/package.json").replace(/package\.json$/, "client-dist/socket.io.esm.min.js");
  const body = require("node:zlib").brotliCompressSync(readFileSync(file));
  const headers = { "Access-Control-Allow-Origin": "*", "Cache-Control": "public, max-age=0", ETag: '"1"' };
  http.on("request", (request, response) => {
    if (request.headers["if-none-match"] === headers.ETag) response.writeHead(304, headers).end();
    else response.writeHead(200, { ...headers, "Content-Type": "text/javascript", "Content-Encoding": "br" }).end(body);
  });
}

async function main() {
  const { REDIS_URL, TLS_CERT, TLS_KEY, PING_INTERVAL_MS = 25000, SERVE_CLIENT } = process.env;
  const http = TLS_CERT
    ? require("node:https").createServer({ cert: readFileSync(TLS_CERT), key: readFileSync(TLS_KEY) })
    : require("node:http").createServer();
  if (SERVE_CLIENT) serveClient(http);
  const io = new Server(http, { transports: ["websocket"], serveClient: false, pingInterval: Number(PING_INTERVAL_MS) });
  const redis = REDIS_URL && (await createClient({ url: REDIS_URL }).connect());
  if (redis) io.adapter(createAdapter(redis, await redis.duplicate().connect()));
  const rooms = new Map();
  const joins = new Map();
  const messages = JSON.parse(process.env.HISTORY ?? "null");

  /**
   * Adds a member and returns the room's members. Unlike `fetchSockets()`, this does not query the other servers.
   * @param {string} room
   * @param {string} name
   * @returns {Promise<string[]>}
   */
  async function addMember(room, name) {
    if (redis) return (await Promise.all([redis.sAdd(room, name), redis.sMembers(room)]))[1];
    if (!rooms.has(room)) rooms.set(room, new Set());
    return [...rooms.get(room).add(name)];
  }

  /**
   * Broadcasts the joins of one event loop iteration together, as the other servers combine their socket writes.
   * @param {string} room
   * @param {string} name
   */
  function announce(room, name) {
    if (!joins.has(room)) {
      joins.set(room, []);
      setImmediate(() => {
        io.to(room).emit("joined", joins.get(room));
        joins.delete(room);
      });
    }
    joins.get(room).push(name);
  }

  io.on("connection", (socket) => {
    socket.on("join", async (room, name, presence, respond) => {
      socket.data = { room, name };
      socket.join(room);
      const members = presence ? await addMember(room, name) : [];
      respond(messages ? { members, messages } : members);
      if (presence) announce(room, name);
    });
    socket.on("message", (data) => io.to(socket.data.room).emit("message", socket.data.name, data));
  });
  http.listen(Number(process.argv[2]), "127.0.0.1");
}

main();
