// The producer of a run: it reads the model's stream, paces the writes and decides how the run ends.

import { describe, invalid, readStrictOptions, toName } from "../arguments.js";
import { LogReader, LogWriter, wellFormed } from "./log.js";
import { toMessage } from "./message.js";
import { RunStore, WRITE_LENGTH, codeOf, requestStop } from "./store.js";
import { Waiters } from "./wait.js";

/** @import { UIMessage } from "ai" */
/** @import { PipeOptions, RunApi, RunEnd, RunOptions, RunStatus } from "rollcall-client/ai" */
/** @import { Chunk } from "./log.js" */
/** @typedef {{ status: RunEnd["status"], error?: unknown, shown?: string }} Ending Devices receive only `shown` of an error. */

/**
 * @param {RunApi} api
 * @param {unknown} room
 * @param {unknown} [options]
 */
export async function startRun(api, room, options) {
  /** @type {RunOptions} */
  const { messages = [], ttl_s = 3600, lease_s = 15 } = readStrictOptions("startRun", options, ["messages", "ttl_s", "lease_s"]);
  for (const [field, seconds] of Object.entries({ ttl_s, lease_s })) {
    if (!Number.isSafeInteger(seconds) || seconds < SHORTEST_S) throw invalid(field, `must be an integer from ${SHORTEST_S}, got ${describe(seconds)}`);
  }
  if (!Array.isArray(messages) || !messages.every((it) => typeof it?.id === "string" && Array.isArray(it.parts))) {
    throw invalid("messages", "must be the chat's messages, each with id and parts; pass them before convertToModelMessages()");
  }
  const log = new LogWriter();
  log.add({ type: "prompt", message: messages.at(-1), after: messages.at(-2)?.id });
  const store = new RunStore(checkApi(api), toName("room", room), { ttl_s, lease_s });
  await store.start();
  try {
    while (store.stored < log.text.length) await store.write(log.text, false);
  } catch (error) {
    await store.finish("failed", shownText(error)).catch(() => {}); // Otherwise the lease expires.
    throw error;
  }
  return new Run(store, log, [...messages]);
}

/**
 * @param {RunApi} api
 * @param {unknown} room
 * @param {unknown} [runId]
 */
export async function stopRun(api, room, runId) {
  return requestStop(checkApi(api), toName("room", room), runId === undefined || runId === null ? undefined : toName("runId", runId));
}

class Run {
  #store;
  #log;
  #messages;
  #controller = new AbortController();
  #waiters = new Waiters();
  #isPiped = false;
  /** @type {Ending | undefined} How the model's stream ended. */
  #ending;

  /**
   * @param {RunStore} store
   * @param {LogWriter} log
   * @param {UIMessage[]} messages
   */
  constructor(store, log, messages) {
    this.#store = store;
    this.#log = log;
    this.#messages = messages;
    this.id = store.id;
    this.signal = this.#controller.signal;
  }

  toJSON() {
    return { runId: this.id, room: this.#store.room };
  }

  /**
   * @param {ReadableStream<Chunk>} stream
   * @param {unknown} [options]
   */
  pipe(stream, options) {
    /** @type {PipeOptions} */
    const { onEnd } = readStrictOptions("pipe", options, ["onEnd"]);
    if (onEnd !== undefined && typeof onEnd !== "function") throw invalid("onEnd", `must be a function, got ${describe(onEnd)}`);
    if (typeof stream?.getReader !== "function") throw invalid("stream", `must be the result of toUIMessageStream(), got ${describe(stream)}`);
    if (this.#isPiped) throw invalid("stream", "is this run's second; merge streams with createUIMessageStream()");
    const reader = stream.getReader();
    this.#isPiped = true;
    this.signal.addEventListener("abort", () => reader.cancel().catch(() => {}));
    this.#read(reader).catch(failed).then((ending) => {
      this.#log.end();
      this.#ending = ending;
      this.#waiters.notify();
    });
    return this.#produce(onEnd);
  }

  /**
   * Never rejects, because a route that has responded does not wait for it.
   * @param {PipeOptions["onEnd"]} onEnd
   * @returns {Promise<{ status: RunStatus, error?: unknown }>}
   */
  async #produce(onEnd) {
    try {
      let ending = await this.#write().catch((error) => (codeOf(error) === "interrupted" ? Promise.reject(error) : failed(error, shownText(error))));
      if (ending.status !== "done") this.#controller.abort();
      if (onEnd) await this.#save(onEnd, ending.status).catch((error) => (ending = failed(error)));
      await this.#store.finish(ending.status, ending.shown);
      return ending.status === "failed" ? this.#report("failed", ending.error) : { status: ending.status };
    } catch (error) {
      return this.#report("interrupted", error);
    }
  }

  /**
   * @param {RunStatus} status
   * @param {unknown} error
   */
  #report(status, error) {
    this.#controller.abort();
    console.error("rollcall: a run did not finish", { ...this.toJSON(), status }, error);
    return { status, error };
  }

  /**
   * @param {ReadableStreamDefaultReader<Chunk>} reader
   * @returns {Promise<Ending>}
   */
  async #read(reader) {
    /** @type {Set<string>} */
    const openParts = new Set();
    for (let isFirst = true; ; isFirst = false) {
      if (this.#unwritten > BUFFER_LENGTH) await this.#waiters.until(() => this.#unwritten <= BUFFER_LENGTH, { signal: this.signal });
      const { done, value: chunk } = await reader.read();
      if (done) return openParts.size > 0 ? failed(new Error("the model's stream ended inside a part of the answer")) : { status: "done" };
      if (typeof chunk?.type !== "string") throw invalid("stream", `yields ${describe(chunk)} without a type; pass the result of toUIMessageStream()`);
      if (chunk.type === "error") return failed(new Error(chunk.errorText), String(chunk.errorText));
      // This was no stop, which ends the writes first, but for example a timeout.
      if (chunk.type === "abort") return failed(new Error(`the model's stream was aborted: ${chunk.reason}`));
      if (chunk.type === "finish" && chunk.finishReason === "error") return failed(new Error('the model finished with the reason "error"'));
      trackParts(openParts, chunk);
      if (isFirst) this.#log.add(this.#opening(chunk));
      if (!isFirst || chunk.type !== "start") this.#log.add(chunk);
      this.#waiters.notify();
    }
  }

  /**
   * Gives the answer one id on all devices.
   * @param {Chunk} first
   */
  #opening(first) {
    /** @type {Chunk} */
    const start = first.type === "start" ? first : { type: "start" };
    const prompt = this.#messages.at(-1);
    return { ...start, messageId: start.messageId ?? (prompt?.role === "assistant" ? prompt.id : this.id) };
  }

  /** @returns {Promise<Ending>} */
  async #write() {
    for (;;) {
      await this.#waiters.until(() => this.#ending || this.#unwritten > 0, { ms: RENEW_MS });
      if (!(await this.#store.write(this.#log.text))) return { status: "stopped" };
      if (this.#ending && this.#unwritten === 0) return this.#ending;
      this.#waiters.notify();
      await this.#waiters.until(() => this.#ending || this.#unwritten >= WRITE_LENGTH, { ms: BATCH_MS });
    }
  }

  /**
   * The model is ahead of the stored log after a stop, so the answer is built from the log.
   * @param {NonNullable<PipeOptions["onEnd"]>} onEnd
   * @param {RunEnd["status"]} status
   */
  async #save(onEnd, status) {
    const [, ...chunks] = new LogReader().read(this.#log.text.slice(0, this.#store.stored));
    const message = await toMessage(chunks, this.#messages.at(-1));
    const messages = message ? [...this.#messages.filter(({ id }) => id !== message.id), message] : this.#messages;
    await onEnd({ status, message, messages });
  }

  get #unwritten() {
    return this.#log.text.length - this.#store.stored;
  }
}

/**
 * Keeps the parts that have started and not ended. If a model's stream just closes, the AI SDK reports no error, but the
 * finish reason "other".
 * @param {Set<string>} open
 * @param {Chunk} chunk
 */
function trackParts(open, { type, id, toolCallId, finishReason }) {
  const [, kind, edge] = /^(text|reasoning|tool-input)-(start|end|available|error)$/.exec(type) ?? [];
  if (kind) open[edge === "start" ? "add" : "delete"](`${kind} ${id ?? toolCallId}`);
  else if (type === "start-step" || type === "reset-step" || (type === "finish" && finishReason !== "other")) open.clear();
}

/** @param {RunApi} api */
function checkApi(api) {
  if (typeof api?.commit === "function" && typeof api.getState === "function") return api;
  throw invalid("api", `must be a RollcallServer of rollcall-client/server, got ${describe(api)}`);
}

/**
 * An exception can hold secrets, so devices get the AI SDK's default text for it.
 * @param {unknown} error
 * @returns {Ending}
 */
function failed(error, shown = HIDDEN_ERROR) {
  return { status: "failed", error, shown: wellFormed(shown.slice(0, ERROR_LENGTH)) };
}

/** @param {unknown} error A refused write. */
const shownText = (error) => (codeOf(error) === "too_large" ? "The answer or its prompt is too large to store." : HIDDEN_ERROR);

const BATCH_MS = 50;
/** While the model is silent, each renewal also looks for a stop. */
const RENEW_MS = 1000;
const SHORTEST_S = 3;
/** The model's stream is not read while this much waits for Rollcall. */
const BUFFER_LENGTH = 4 * WRITE_LENGTH;
const ERROR_LENGTH = 2000;
const HIDDEN_ERROR = "An error occurred.";
