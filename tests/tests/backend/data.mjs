// `export` and `erase` of `rollcall-client/server` when a response is cut, fails or stalls.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { RollcallServer } from "../../../target/npm/rollcall-client/server.js";
import { serve } from "./support.mjs";

const LINES = [{ type: "export" }, { type: "progress" }, { type: "message", data: "é🎉" }, { type: "end" }];
const encode = (lines) => Buffer.from(lines.map((line) => `${JSON.stringify(line)}\n`).join(""));

/** A client whose responses arrive byte by byte. */
function scripted(bytes) {
  const fetch = async () => new Response(ReadableStream.from(Array.from(bytes, (byte) => Uint8Array.of(byte))));
  return new RollcallServer({ servers: "http://127.0.0.1:2", fetch });
}

test("an export yields its lines without progress, and throws if it is cut anywhere", async () => {
  const bytes = encode(LINES);
  assert.deepEqual(await Array.fromAsync(scripted(bytes).export()), LINES.toSpliced(1, 1));
  for (let length = 0; length < bytes.length; length++) {
    await assert.rejects(Array.fromAsync(scripted(bytes.subarray(0, length)).export()), /incomplete/);
  }
  const failed = scripted(encode([LINES[0], { type: "error", message: "object lost" }]));
  await assert.rejects(Array.fromAsync(failed.export()), /object lost/);
});

test("an erasure succeeds only with its final report", async () => {
  const erase = (...rest) => scripted(encode([{ messages: 1, done: false }, ...rest])).erase({ user: 7 });
  assert.deepEqual(await erase({ messages: 2, done: true }), { messages: 2 });
  await assert.rejects(erase(), { code: "outcome_unknown" });
  await assert.rejects(erase({ done: false, error: "object lost" }), /object lost/);
});

test("a filter without a value or with an unknown name is refused", async () => {
  const api = scripted(encode([{ type: "end", done: true, messages: 0 }]));
  for (const wrong of [
    { user: undefined },
    { user: null },
    { user: "" },
    { dry_run: true },
    { dryRun: "yes" },
    { nested: "false" },
    { state: "false" },
    { sent_since_ms: undefined },
    { sent_since_ms: NaN },
  ]) {
    await assert.rejects(api.erase({ room: "a", ...wrong }), { code: "invalid_argument" });
    await assert.rejects(Array.fromAsync(api.export(wrong)), { code: "invalid_argument" });
  }
  await assert.rejects(api.erase({ room: "a", dryRun: undefined }), { code: "invalid_argument" });
  for (const wrong of [null, "ann", 7]) {
    await assert.rejects(Array.fromAsync(api.export(wrong)), { code: "invalid_argument" });
  }
});

test("leaving an export closes its connection, and a broken or silent one throws", async () => {
  let response;
  const servers = await serve((_, started) => (response = started).write(encode([LINES[0]])));
  const api = new RollcallServer({ servers, timeout: 120_000 });
  const left = api.export();
  await left.next();
  await Promise.all([once(response, "close"), left.return()]);

  const broken = api.export();
  await broken.next();
  response.destroy();
  await assert.rejects(broken.next(), /incomplete/);

  const silent = new RollcallServer({ servers, timeout: 1000, fetch: async () => new Response(new ReadableStream()) });
  await assert.rejects(silent.export().next(), { code: "timeout" });
});
