// A Socket.IO chat server: `node socket-io.cjs PORT`. REDIS_URL enables the Redis adapter; TLS_CERT and TLS_KEY enable TLS.

const { readFileSync } = require("node:fs");
const { createAdapter } = require("@socket.io/redis-adapter");
const { createClient } = require("redis");
const { Server } = require("socket.io");

async function main() {
  const { REDIS_URL, TLS_CERT, TLS_KEY } = process.env;
  const http = TLS_CERT
    ? require("node:https").createServer({ cert: readFileSync(TLS_CERT), key: readFileSync(TLS_KEY) })
    : require("node:http").createServer();
  const io = new Server(http, { transports: ["websocket"], serveClient: false });
  const redis = REDIS_URL && (await createClient({ url: REDIS_URL }).connect());
  if (redis) io.adapter(createAdapter(redis, await redis.duplicate().connect()));
  const rooms = new Map();
  const joins = new Map();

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
      respond(presence ? await addMember(room, name) : []);
      if (presence) announce(room, name);
    });
    socket.on("message", (data) => io.to(socket.data.room).emit("message", socket.data.name, data));
  });
  http.listen(Number(process.argv[2]), "127.0.0.1");
}

main();
