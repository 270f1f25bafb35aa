// A route, a database, a mock model and devices for the cases of runs.mjs. The arguments are a server's URL and its secret.

import assert from "node:assert/strict";
import { Chat } from "@ai-sdk/react";
import { convertToModelMessages, isStepCount, streamText, toUIMessageStream } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { Rollcall } from "rollcall-client";
import { RollcallChatTransport, startRun, stopRun } from "rollcall-client/ai";
import { RollcallServer } from "rollcall-client/server";

export const [url, secret] = process.argv.slice(2);
export const backend = (options) => new RollcallServer({ servers: [url], secret, timeout: 60_000, ...options });
export const api = backend();

export async function until(condition) {
  for (const deadline = Date.now() + 60_000; !(await condition()); await new Promise((resolve) => setTimeout(resolve, 20))) {
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
  }
}

export async function connect(t, user, server = url) {
  const token = await api.signToken({ subject: user, rights: { watch: [`${user}/*`] } });
  const client = await Rollcall.connect({ servers: [server], token, timeout: 60_000 });
  t.after(() => client.close());
  return client;
}

/** A stream that the test feeds. */
export function source() {
  let controller;
  const it = {
    stream: new ReadableStream({ start: (given) => (controller = given), cancel: () => (it.isClosed = true) }),
    add: (...parts) => parts.forEach((part) => it.isClosed || controller.enqueue(part)),
    close: () => it.isClosed || controller.close(),
    fail: (error) => controller.error(error),
  };
  return it;
}

const USAGE = { inputTokens: { total: 0 }, outputTokens: { total: 0 } };
let rooms = 0;

/** One conversation of ann, with the route that the manual shows. */
export class App {
  room = `ann/${++rooms}`;
  saved = [];
  runs = [];
  #calls = [];

  constructor(t, { tools, api: own = api, run, onEnd, toStream = ({ stream }) => toUIMessageStream({ stream }) } = {}) {
    const model = new MockLanguageModelV4({
      doStream: async () => {
        const call = source();
        this.#calls.push(call);
        return { stream: call.stream };
      },
    });
    this.t = t;
    this.fetch = async (address, { method, body }) => {
      if (method === "DELETE") return Response.json(await stopRun(api, this.room, new URL(address, "http://127.0.0.1").searchParams.get("runId")));
      const { messages } = JSON.parse(body);
      const started = await startRun(own, this.room, { messages, lease_s: 60, ...run }).catch((error) => error);
      if (started instanceof Error) return new Response(started.code, { status: 409 });
      this.saved = messages;
      const result = streamText({ model, tools, messages: await convertToModelMessages(messages), stopWhen: isStepCount(5), abortSignal: started.signal, onError() {} });
      started.result = started.pipe(toStream(result), { onEnd: onEnd ?? ((end) => (this.saved = end.messages)) });
      this.runs.push(started);
      return Response.json(started);
    };
    t.after(() => stopRun(api, this.room));
  }

  /** Waits for the next call of the model, and returns its controls. */
  async model() {
    await until(() => this.#calls.length > 0);
    const call = this.#calls.shift();
    let isOpen = false;
    call.say = (...deltas) => {
      if (!isOpen) call.add({ type: "text-start", id: "t" });
      isOpen = true;
      for (const delta of deltas) call.add({ type: "text-delta", id: "t", delta });
      return call;
    };
    call.finish = (unified = "stop") => {
      if (isOpen) call.add({ type: "text-end", id: "t" });
      call.add({ type: "finish", finishReason: { unified }, usage: USAGE });
      call.close();
    };
    return call;
  }

  /** Opens the conversation as a page does: from the database, with `resume: true`. */
  async open({ follow = true, user = "ann", server, transport: options, ...init } = {}) {
    const client = await connect(this.t, user, server);
    const transport = new RollcallChatTransport({ client, room: () => this.room, fetch: this.fetch, ...options });
    const chat = new Chat({ id: "chat", messages: structuredClone(this.saved), transport, ...init });
    const resumed = chat.resumeStream();
    const unfollow = follow ? transport.follow(chat) : () => {};
    this.t.after(unfollow);
    const device = { client, transport, chat, resumed, unfollow };
    if (this.runs.length === 0) await resumed;
    return device;
  }

  /** Asks, and waits until the model has answered and the device has all of it. */
  async exchange({ chat }, question, ...deltas) {
    const sent = chat.sendMessage({ text: question });
    (await this.model()).say(...deltas).finish();
    await sent;
    assert.equal(chat.status, "ready", chat.error);
  }

  /** Waits until the devices are idle and equal to the database, which must have these texts. */
  async agree(devices, expected, status = "ready") {
    await until(() => devices.every(({ chat }) => chat.status === status && texts(chat.messages).join("|") === expected.join("|")));
    for (const { chat } of devices) assert.deepEqual(plain(chat.messages), plain(this.saved));
  }
}

export const plain = (value) => JSON.parse(JSON.stringify(value));
export const texts = (messages) => messages.map(({ parts }) => parts.map(({ text }) => text ?? "").join(""));
export const shows = ({ chat }, text) => until(() => texts(chat.messages).at(-1) === text);
export const pieces = (text, length) => Array.from({ length: Math.ceil(text.length / length) }, (_, at) => text.slice(at * length, (at + 1) * length));
export const keysOf = async (room) => (await api.getState({ room, limit: 1000 })).entries.map(({ key }) => key);
