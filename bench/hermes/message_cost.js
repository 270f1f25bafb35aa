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
   * @param {number} bytes
   * @param {number} count
   */
  async function measure(bytes, count) {
    const before = await cpuMs();
    for (let sent = 0; sent < count; sent++) {
      await room.send("x".repeat(bytes));
      await room.next();
    }
    return ((await cpuMs()) - before) / count;
  }

  // Hermes compiles each translated function at its first call.
  await measure(100, 5);
  console.log(`100 B: ${(await measure(100, 100)).toFixed(1)} ms`);
  console.log(`10 kB: ${(await measure(10000, 20)).toFixed(1)} ms`);
})().then(
  () => host.exit(0),
  (error) => {
    console.error(error.stack);
    host.exit(1);
  },
);
