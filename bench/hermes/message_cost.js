// Measures the CPU time that Hermes spends on a message that it sends and receives back. With `rollcall dev` running,
// and after `cargo xtask test metro`:
//
//   node tests/hermes/run.mjs app "$(cat bench/hermes/message_cost.js)"

var host = /** @type {any} */ (globalThis);

(async function () {
  const { load, cpuMs, SERVER = "ws://127.0.0.1:7101/ws" } = host;
  const started = await cpuMs();
  const client = await load.client().Rollcall.connect({ servers: [SERVER], timeout: 30000 });
  const room = await client.join("hermes-cost", { as: "ann" });
  console.log(`import, connect and join: ${Math.round((await cpuMs()) - started)} ms`);

  /**
   * @param {unknown} data
   * @param {number} count
   */
  async function measure(data, count) {
    const before = await cpuMs();
    for (let sent = 0; sent < count; sent++) {
      await room.send(data);
      await room.next();
    }
    return ((await cpuMs()) - before) / count;
  }

  const text = "x".repeat(100);
  // Small objects cost more to scan and parse than one string of the same size.
  const objects = Array.from({ length: 280 }, (_, id) => ({ id, x: 120, y: 45, c: "red" }));

  // Hermes compiles each translated function at its first call.
  await measure(text, 5);
  console.log(`100 B: ${(await measure(text, 100)).toFixed(1)} ms`);
  console.log(`10 kB of small objects: ${(await measure(objects, 20)).toFixed(1)} ms`);
})().then(
  () => host.exit(0),
  (error) => {
    console.error(error.stack);
    host.exit(1);
  },
);
