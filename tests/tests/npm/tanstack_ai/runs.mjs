// Runs the recipe of docs/guides/tanstack-ai.md on two web servers, with TanStack AI's own client as the page.

import assert from "node:assert/strict";
import { EventEmitter, on, once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { serve } from "@hono/node-server";
import { fakeText } from "@tanstack/ai/testing";
import { ChatClient, fetchServerSentEvents, localStoragePersistence } from "@tanstack/ai-client";
import { Rollcall } from "rollcall-client";
import { signToken } from "rollcall-client/server";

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

const orphan = await askAndReload("interrupted");
await first.rollcall.close();
await orphan.until(() => orphan.client.getError());
assert.match(orphan.client.getError().message, /was interrupted/);

console.log("passed");
process.exit(0);
