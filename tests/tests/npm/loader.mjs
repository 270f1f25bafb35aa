// Failed downloads and starts of the WebAssembly module. Only the last test loads it. mod.rs starts the server.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { download } from "../../../target/npm/rollcall-client/loading/download.js";
import { source } from "../../../target/npm/rollcall-client/loading/loader.js";
import { Connection } from "../../../target/npm/rollcall-client/react/connection.js";
import { Rollcall } from "../../../target/npm/rollcall-client/rollcall.js";

// The hooks have imported the entry for Node.js, which contains the module.
source.read = download;
const MODULE = readFileSync(new URL("../../../target/npm/rollcall-client/rollcall_bg.wasm", import.meta.url));
const START = MODULE.subarray(0, 9000);
const site = createServer().listen(0, "127.0.0.1");
await once(site, "listening");
after(() => site.close().closeAllConnections());
const options = { servers: [process.env.SERVER], wasmUrl: `http://127.0.0.1:${site.address().port}/`, timeout: 60_000 };
const nextResponse = async () => (await once(site, "request"))[1];
const cut = (response) => response.write(START, () => response.destroy());

async function failure(respond) {
  nextResponse().then(respond);
  return Rollcall.connect(options).then(assert.fail, (error) => error);
}

/** Replaces the client's timers, but not those of `fetch`. Returns the pending ones. */
function holdTimers(context) {
  const { setTimeout, clearTimeout } = globalThis;
  const timers = new Set();
  context.mock.method(globalThis, "setTimeout", (work, ms, ...args) => {
    if (!/\/(download|connection)\.js/.test(new Error().stack.split("\n")[3])) return setTimeout(work, ms, ...args);
    const timer = { work, ms };
    timers.add(timer);
    return timer;
  });
  context.mock.method(globalThis, "clearTimeout", (timer) => timers.delete(timer) || clearTimeout(timer));
  return timers;
}

/** Sends bytes, and waits until the client has restarted its timer. */
async function progress(timers, response, bytes) {
  const [timer] = timers;
  response.write(bytes);
  while (timers.has(timer)) await setImmediate();
}

test("a wrong file points to the bundler", async () => {
  assert.match((await failure((response) => response.end("<!doctype html>"))).message, /bundler/);
});

test("a browser without reference types is told to update", async (context) => {
  context.mock.method(WebAssembly, "validate", () => false);
  const { message } = await failure((response) => response.end(START));
  assert.ok(message.includes("Chrome 96") && !message.includes("bundler"), message);
});

for (const [name, respond] of Object.entries({
  "is cut": cut,
  "ends early": (response) => response.end(START),
  "is empty": (response) => response.end(),
  "gets a 503": (response) => response.writeHead(503).end(),
})) {
  test(`a download that ${name} is unreachable`, async () => {
    const { code, message } = await failure(respond);
    assert.equal(code, "unreachable");
    assert.doesNotMatch(message, /bundler/);
  });
}

for (const part of ["headers", "body"]) {
  test(`a download that stalls in its ${part} is aborted`, async (context) => {
    const timers = holdTimers(context);
    let closed;
    const { code, message } = await failure(async (response) => {
      closed = once(response, "close");
      if (part === "body") await progress(timers, response, START);
      const [{ work, ms }] = timers;
      assert.equal(ms, 10_000);
      work();
    });
    assert.equal(code, "unreachable");
    assert.match(message, /no data for 10 s/);
    await closed;
  });
}

test("a slow download finishes", async (context) => {
  const timers = holdTimers(context);
  const downloading = download(options.wasmUrl);
  const response = await nextResponse();
  for (let part = 0; part < 3; part++) await progress(timers, response, START);
  response.end();
  assert.equal((await downloading).bytes.length, 3 * START.length);
  assert.equal(timers.size, 0);
});

test("the provider and a room's hook each repeat a failed download", async (context) => {
  const timers = holdTimers(context);
  const logged = new Promise((resolve) => context.mock.method(console, "error", resolve));
  const connection = new Connection(undefined, options);
  context.after(connection.subscribe(() => {}));
  cut(await nextResponse());
  await logged;
  [...timers][0].work();
  const second = await nextResponse();
  assert.equal(second.req.headers["cache-control"], "no-cache");

  const feed = connection.feed("hall", { room: "hall", history: 0 });
  cut(second);
  const third = await nextResponse();
  assert.equal(feed.snapshot.error.code, "unreachable");
  third.end(MODULE);
  await new Promise((resolve) => feed.subscribe({ onChange: () => feed.snapshot.status === "connected" && resolve() }));
});
