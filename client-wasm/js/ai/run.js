// The producer of a run: it reads the model's stream, paces the writes and decides how the run ends.

import { describe, invalid, readStrictOptions, toName } from "../common/arguments.js";
import { copyArgument } from "../common/values.js";
import { Decoder } from "./decoder.js";
import { DELTA_FIELDS, wellFormed } from "./log.js";
import { toMessage, withAnswer } from "./message.js";
import { Opening } from "./opening.js";
import { findContinued, layOut } from "./prompt.js";
import { Recorder, settle } from "./recorder.js";
import { RunStore, codeOf, requestStop } from "./store.js";
import { Waiters } from "./wait.js";

/** @import { UIMessage } from "ai" */
/** @import { PipeOptions, RunApi, RunEnd, RunOptions, RunStatus } from "rollcall-client/ai" */
/** @import { Chunk } from "./log.js" */
/**
 * `firstPart` follows a large prompt.
 * @typedef {{ messages: UIMessage[], continued?: UIMessage, firstPart: number }} Conversation
 */
/**
 * Devices receive only `shown` of an error.
 * @typedef {{ status: RunEnd["status"], error?: unknown, shown?: string }} Ending
 */

/**
 * @param {RunApi} api
 * @param {unknown} room
 * @param {unknown} [options]
 */
export async function startRun(api, room, options) {
  /** @type {RunOptions} */
  const {
    messages = [],
    ttl_s = 3600,
    lease_s = 15,
    keepTransient = true,
    messageId,
    trigger,
  } = readStrictOptions("startRun", options, START_OPTIONS);
  for (const [field, seconds] of Object.entries({ ttl_s, lease_s })) {
    if (!Number.isSafeInteger(seconds) || seconds < SHORTEST_S) {
      throw invalid(field, `must be an integer from ${SHORTEST_S}, got ${describe(seconds)}`);
    }
  }
  if (!Array.isArray(messages) || !messages.every((it) => typeof it?.id === "string" && Array.isArray(it.parts))) {
    throw invalid(
      "messages",
      "must be the chat's messages, each with id and parts; pass them before convertToModelMessages()",
    );
  }
  for (const [field, value] of Object.entries({ messageId, trigger })) {
    if (value !== undefined && typeof value !== "string") {
      throw invalid(field, `must be the request's ${field}, got ${describe(value)}`);
    }
  }
  if (typeof keepTransient !== "boolean") {
    throw invalid("keepTransient", `must be true or false, got ${describe(keepTransient)}`);
  }
  const store = new RunStore(checkApi(api), toName("room", room), { ttl_s, lease_s });
  const { continued: given, isCertain } = findContinued(messages, { messageId, trigger });
  // The answer extends the message as devices have received it, whatever the caller does with it later.
  const continued = copyArgument(given);
  const earlier = given === messages.at(-1) ? undefined : continued;
  const prompt = layOut({ message: messages.at(-1), after: messages.at(-2)?.id, earlier });
  const recorder = new Recorder(prompt, continued, keepTransient);
  const conversation = { messages: [...messages], continued, firstPart: prompt.list.length };
  await store.start(recorder.view(), prompt.stub).catch((error) => {
    if (codeOf(error) !== "too_large") throw error;
    throw Object.assign(error, {
      message: `the prompt does not fit into the room; send large files by URL: ${error.message}`,
    });
  });
  const opening = new Opening(continued?.id ?? store.id, { isFixed: isCertain, isImplied: earlier !== undefined });
  return new Run(store, recorder, opening, conversation);
}

/**
 * @param {RunApi} api
 * @param {unknown} room
 * @param {unknown} [runId]
 */
export async function stopRun(api, room, runId) {
  return requestStop(
    checkApi(api),
    toName("room", room),
    runId === undefined || runId === null ? undefined : toName("runId", runId),
  );
}

class Run {
  #store;
  #recorder;
  #opening;
  #conversation;
  #controller = new AbortController();
  #waiters = new Waiters();
  #isPiped = false;
  /** @type {Chunk[]} The chunks that wait for a write. */
  #queue = [];
  #queuedLength = 0;
  /** @type {Ending | undefined} How the model's stream ended. */
  #ending;

  /**
   * @param {RunStore} store
   * @param {Recorder} recorder
   * @param {Opening} opening
   * @param {Conversation} conversation
   */
  constructor(store, recorder, opening, conversation) {
    this.#store = store;
    this.#recorder = recorder;
    this.#opening = opening;
    this.#conversation = conversation;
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
    if (onEnd !== undefined && typeof onEnd !== "function") {
      throw invalid("onEnd", `must be a function, got ${describe(onEnd)}`);
    }
    if (typeof stream?.getReader !== "function") {
      throw invalid("stream", `must be the result of toUIMessageStream(), got ${describe(stream)}`);
    }
    if (this.#isPiped) throw invalid("stream", "is this run's second; merge streams with createUIMessageStream()");
    const reader = stream.getReader();
    this.#isPiped = true;
    this.signal.addEventListener("abort", () => reader.cancel().catch(() => {}));
    this.#read(reader)
      .catch(failed)
      .then((ending) => {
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
      let ending = await this.#write().catch(refused);
      if (ending.status !== "done") this.#controller.abort();
      await this.#settle().catch((error) => (ending = refused(error)));
      /** @type {true | undefined} */
      let saved;
      if (onEnd) {
        await this.#save(onEnd, ending.status).then(
          () => (saved = true),
          (error) => (ending = failed(error)),
        );
      }
      await this.#store.finish({ status: ending.status, error: ending.shown, saved });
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
    for (;;) {
      if (this.#queuedLength > BUFFER_LENGTH) {
        await this.#waiters.until(() => this.#queuedLength <= BUFFER_LENGTH, { signal: this.signal });
      }
      const { done, value: chunk } = await reader.read();
      if (done) {
        return openParts.size > 0
          ? failed(new Error("the model's stream ended inside a part of the answer"))
          : { status: "done" };
      }
      if (typeof chunk?.type !== "string") {
        throw invalid("stream", `yields ${describe(chunk)} without a type; pass the result of toUIMessageStream()`);
      }
      if (chunk.type === "error") return failed(new Error(chunk.errorText), String(chunk.errorText));
      // This was no stop, which ends the writes first, but for example a timeout.
      if (chunk.type === "abort") return failed(new Error(`the model's stream was aborted: ${chunk.reason}`));
      const field = DELTA_FIELDS.get(chunk.type);
      if (field && typeof chunk[field] !== "string") {
        throw invalid(
          "stream",
          `has a ${chunk.type} whose ${field} is ${describe(chunk[field])}; pass the result of toUIMessageStream()`,
        );
      }
      trackParts(openParts, chunk);
      // The application may change an object after writing it.
      const json = JSON.stringify(chunk);
      this.#queue.push(JSON.parse(json));
      this.#queuedLength += json.length;
      this.#waiters.notify();
      if (chunk.type === "finish" && chunk.finishReason === "error") {
        return failed(new Error('the model finished with the reason "error"'));
      }
    }
  }

  /** @returns {Promise<Ending>} */
  async #write() {
    /** @type {Chunk[]} */
    let batch = [];
    for (;;) {
      if (batch.length === 0) {
        await this.#waiters.until(() => this.#ending || this.#queue.length > 0 || this.#recorder.isUntidy, {
          ms: RENEW_MS,
        });
        if (this.#opening.awaitsId(this.#queue)) {
          await this.#waiters.until(() => this.#isDue || !this.#opening.awaitsId(this.#queue), { ms: BATCH_MS });
        }
        batch = this.#opening.apply(this.#queue.splice(0));
        this.#queuedLength = 0;
        this.#waiters.notify();
      }
      this.#recorder.take(batch);
      const ending =
        batch.length === 0 && this.#queue.length === 0 && !this.#recorder.hasCuts ? this.#ending : undefined;
      if (ending) this.#recorder.end();
      if (!(await this.#store.write(this.#recorder.view()))) return { status: "stopped" };
      if (ending) return ending;
      if (batch.length === 0) await this.#waiters.until(() => this.#isDue, { ms: BATCH_MS });
    }
  }

  async #settle() {
    const last = settle(this.#store.published);
    if (!this.#store.holds(last)) await this.#store.write(last, false);
  }

  /**
   * The model is ahead of the stored log after a stop, so the answer is built from the log.
   * @param {NonNullable<PipeOptions["onEnd"]>} onEnd
   * @param {RunEnd["status"]} status
   */
  async #save(onEnd, status) {
    const { messages, continued, firstPart } = this.#conversation;
    const decoder = new Decoder(firstPart);
    decoder.read(settle(this.#store.published).log, []);
    const message = await toMessage(decoder.chunks, continued);
    await onEnd({ status, message, messages: withAnswer(messages, message) });
  }

  /** Whether a write should not wait for further chunks. */
  get #isDue() {
    return this.#ending !== undefined || this.#queuedLength >= BUFFER_LENGTH;
  }
}

/**
 * Keeps the parts that have started and not ended. If a model's stream just closes, the AI SDK reports no error, but
 * the finish reason "other".
 * @param {Set<string>} open
 * @param {Chunk} chunk
 */
function trackParts(open, { type, id, toolCallId, finishReason }) {
  const [, kind, edge] = /^(text|reasoning|tool-input)-(start|end|available|error)$/.exec(type) ?? [];
  if (kind) open[edge === "start" ? "add" : "delete"](`${kind} ${id ?? toolCallId}`);
  else if (type === "start-step" || type === "reset-step" || (type === "finish" && finishReason !== "other")) {
    open.clear();
  }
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

/**
 * Returns how a refused write ends the run, unless the lease is lost.
 * @param {unknown} error
 */
function refused(error) {
  if (codeOf(error) === "interrupted") throw error;
  return failed(
    error,
    codeOf(error) === "too_large" ? "The answer or its prompt is too large to store." : HIDDEN_ERROR,
  );
}

const START_OPTIONS = ["messages", "messageId", "trigger", "ttl_s", "lease_s", "keepTransient"];
const BATCH_MS = 50;
/** While the model is silent, each renewal also looks for a stop. */
const RENEW_MS = 1000;
const SHORTEST_S = 3;
/** The model's stream is not read while this much waits for Rollcall. */
const BUFFER_LENGTH = 200_000;
const ERROR_LENGTH = 2000;
const HIDDEN_ERROR = "An error occurred.";
