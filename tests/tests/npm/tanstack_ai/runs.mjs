// Runs the recipe of docs/guides/tanstack-ai.md on two web servers, with TanStack AI's own client as the page.

import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { EventEmitter, on, once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { serve } from "@hono/node-server";
import { fakeText } from "@tanstack/ai/testing";
import { ChatClient, fetchServerSentEvents, localStoragePersistence } from "@tanstack/ai-client";
import { Rollcall } from "rollcall-client";
import { signToken } from "rollcall-client/server";

const ROOM_STATE_BYTES = 8 * 1024 * 1024;

const guide = readFileSync("guide.md", "utf8");
const recipe = [...guide.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code).join("");
const rights = JSON.parse(guide.match(/the permissions `(.*?)`/)[1]);
writeFileSync("recipe.mjs", `const { rollcall, model, userOf } = globalThis.application;\n${recipe}`);

// The library logs errors with `console.dir`, but standard output is for the test's driver.
console.dir = console.error;

const stored = new Map();
globalThis.localStorage = {
  getItem: (key) => stored.get(key) ?? null,
  setItem: (key, value) => stored.set(key, value),
  removeItem: (key) => stored.delete(key),
};

// The model answers with the tokens that the test emits, so every fault falls in the middle of a run.
const tokens = new EventEmitter();
const model = fakeText();
const scripted = model.chatStream.bind(model);
model.chatStream = async function* (options) {
  const deltas = on(tokens, "token", { close: ["end"] });
  model.setResponses([{ text: "one" }]);
  for await (const chunk of scripted(options)) {
    yield chunk;
    if (chunk.type === "TEXT_MESSAGE_CONTENT") for await (const [delta] of deltas) yield { ...chunk, delta };
  }
};

async function webServer(subject) {
  const getToken = () => signToken({ secret: process.env.SECRET, subject, rights });
  const rollcall = await Rollcall.connect({ servers: process.env.SERVERS.split(","), getToken, timeout: 60_000 });
  globalThis.application = { rollcall, model, userOf: (request) => request.headers.get("User") ?? "ann" };
  const routes = await import(`./recipe.mjs?${subject}`);
  const http = serve({ fetch: (request) => routes[request.method](request), hostname: "127.0.0.1", port: 0 });
  await once(http, "listening");
  return { ...routes, rollcall, http, url: `http://127.0.0.1:${http.address().port}/api/chat` };
}

function openPage({ url }, threadId) {
  const changes = new EventEmitter();
  const changed = () => changes.emit("change");
  const client = new ChatClient({
    threadId,
    connection: fetchServerSentEvents(url),
    persistence: localStoragePersistence(),
    onMessagesChange: changed,
    onLoadingChange: changed,
    onErrorChange: changed,
  });
  client.attach();
  const texts = () => client.getMessages().map(({ parts }) => parts.map(({ content }) => content).join(""));
  async function until(isReached) {
    while (!isReached()) {
      assert.ifError(client.getError());
      await once(changes, "change");
    }
  }
  return { client, texts, until, shows: (text) => until(() => texts()[1] === text) };
}

/** Asks one server, and reloads the page from the other after the first token. */
async function askAndReload(threadId) {
  const page = openPage(first, threadId);
  const sending = page.client.sendMessage("count");
  await page.shows("one");
  const runId = page.client.getCurrentRunId();
  // A reload runs no clean-up that could change the storage.
  const saved = new Map(stored);
  page.client.dispose();
  await sending;
  for (const [key, value] of saved) stored.set(key, value);
  tokens.emit("token", " two");
  const reloaded = openPage(second, threadId);
  await reloaded.shows("one two");
  return { ...reloaded, runId };
}

const adapterOf = (server, runId) => server.rollcallStream(new Request(`${server.url}?runId=${runId}`), "ann");
const inBatches = (chunks, size) =>
  Array.from({ length: chunks.length / size }, (_, n) => chunks.slice(size * n, size * (n + 1)));

/** The run's size, as counted against the limits of state. */
async function storedBytes(runId) {
  const token = await signToken({ secret: process.env.SECRET, subject: "meter", rights });
  const path = `/v1/state?room=runs/ann/${runId}&usage=true&limit=1`;
  const urls = process.env.SERVERS.split(",").map((server) => new URL(path, server.replace("ws", "http")));
  // One of the servers has been killed.
  const response = await Promise.any(urls.map((url) => fetch(url, { headers: { Authorization: `Bearer ${token}` } })));
  return (await response.json()).bytes;
}

/** Stores a finished run, and returns its chunks with the offsets that the producer would send. */
async function storeRun(runId, batches) {
  const producer = adapterOf(first, runId);
  const entries = [];
  for (const batch of batches) {
    const offsets = await producer.append(batch);
    entries.push(...batch.map((chunk, n) => ({ offset: offsets[n], chunk })));
  }
  await producer.close();
  return entries;
}

/** With one entry per chunk, this run would exceed the room's limit. */
async function checkLongRun(chunks) {
  const entries = await storeRun("long", inBatches(chunks, 32));
  assert.ok((await storedBytes("long")) < 40 * chunks.length);
  const rest = await Array.fromAsync(adapterOf(second, "long").read(entries[100].offset));
  assert.equal(JSON.stringify(rest), JSON.stringify(entries.slice(101)));
}

/** At 50 tokens a second, a batch has three chunks. */
async function checkStatedCapacity(chunks) {
  await storeRun("paced", inBatches(chunks, 3));
  const stated = Number(guide.match(/([\d,]+) at 50,/)[1].replace(",", ""));
  const measured = (ROOM_STATE_BYTES / (await storedBytes("paced"))) * chunks.length;
  assert.ok(Math.abs(measured - stated) < stated / 5, `a run holds ${measured} tokens`);
}

async function checkEveryOffset(chunks) {
  // Each result fits into an entry, but both together do not, even compressed.
  const result = () => ({ type: "TOOL_CALL_RESULT", content: randomBytes(60_000).toString("base64") });
  const batches = [chunks.slice(0, 3), [result(), chunks[3], result()], [chunks[4]], chunks.slice(5, 8)];
  const entries = await storeRun("mixed", batches);
  const reader = adapterOf(second, "mixed");
  assert.deepEqual(await reader.snapshot(), entries);
  for (const [position, { offset }] of entries.entries()) {
    assert.deepEqual(await Array.fromAsync(reader.read(offset)), entries.slice(position + 1));
  }
}

/** The recipe of 0.7.0 stored each chunk as JSON text, and its offsets were plain numbers. */
async function checkReleasedFormat(chunks) {
  const room = "runs/ann/released";
  const changes = chunks.map((chunk, n) => ({ room, key: `chunks/${n}`, set: JSON.stringify(chunk) }));
  await first.rollcall.commit({ changes: [...changes, { room, key: "status", set: "done" }] });
  for (const offset of [-1, 0, 10, chunks.length - 1]) {
    const rest = await Array.fromAsync(adapterOf(second, "released").read(`${offset}`), ({ chunk }) => chunk);
    assert.deepEqual(rest, chunks.slice(offset + 1));
  }
}

const first = await webServer("first");
const second = await webServer("second");

const page = await askAndReload("finished");
const request = new Request(`${second.url}?offset=-1&runId=${page.runId}`);
const rival = second.rollcallStream(request, "ann");
await assert.rejects(rival.append([{ type: "CUSTOM" }]), { code: "conflict" });
await rival.close();

console.log("kill the leader");
await once(process.stdin, "data");
tokens.emit("token", " three");
await page.shows("one two three");
second.http.closeAllConnections();
for (const half of "🎉".split("")) tokens.emit("token", half);
tokens.emit("end");
await page.until(() => !page.client.getIsLoading());
assert.ifError(page.client.getError());
assert.deepEqual(page.texts(), ["count", "one two three🎉"]);
assert.equal(model.state.callCount, 1);

const snapshot = await rival.snapshot();
assert.equal(snapshot.map(({ chunk }) => chunk.delta ?? "").join(""), "one two three🎉");
assert.deepEqual(await second.rollcallStream(request, "bob").snapshot(), []);
await assert.rejects(rival.read("now").next(), /offset is invalid/);
const otherUser = await fetch(request.url, { headers: { User: "bob" } });
assert.match(await otherUser.text(), /^data: .*RUN_ERROR.*has expired/);

// Copies of a real chunk cost far less CPU than passing as many tokens through `chat`.
const { chunk: sample } = snapshot.find(({ chunk }) => chunk.delta === "one");
const messageId = `${randomUUID()}-text`;
const deltas = guide.match(/.{4}/gs);
const textChunks = Array.from({ length: 16_000 }, (_, n) => ({
  ...sample,
  messageId,
  delta: deltas[n % deltas.length],
  timestamp: sample.timestamp + 20 * n,
}));
await checkLongRun(textChunks);
await checkStatedCapacity(textChunks.slice(0, 90));
await checkEveryOffset(textChunks);
await checkReleasedFormat(textChunks.slice(0, 12));

const orphan = await askAndReload("interrupted");
await first.rollcall.close();
await orphan.until(() => orphan.client.getError());
assert.match(orphan.client.getError().message, /was interrupted/);

console.log("passed");
process.exit(0);
