// The `ChatTransport`: prompts and stops go to the application's route, and answers come from the room.

import { HttpChatTransport } from "ai";
import { describe, failure, invalid, readStrictOptions, toName } from "../arguments.js";
import { RunCursor, RunFeed } from "./feed.js";
import { Follower } from "./follower.js";
import { toChunks } from "./message.js";
import { abortable } from "./wait.js";

/** @import { ChatTransport, UIMessage, UIMessageChunk } from "ai" */
/** @import { FollowedChat, RollcallChatTransportOptions } from "rollcall-client/ai" */
/** @import { SeenRun } from "./feed.js" */
/** @typedef {Parameters<ChatTransport<UIMessage>["sendMessages"]>[0]} SendOptions */
/** @typedef {{ chatId: string, abortSignal?: AbortSignal, trigger?: string, isOutdated?: boolean }} Request A later message outdates a resume. */

export class RollcallChatTransport {
  resumeStreamIsReplay = true;
  #options;
  #route;
  /** @type {Map<string, Follower>} */
  #followers = new Map();
  /** @type {Set<Request>} The requests and streams in progress. */
  #active = new Set();
  /** @type {Map<string, Promise<void>>} */
  #stops = new Map();

  /** @param {RollcallChatTransportOptions} options */
  constructor(options) {
    const known = ["client", "room", "loadMessages", "api", "headers", "body", "credentials", "fetch", "prepareSendMessagesRequest"];
    const { room, loadMessages } = Object(options);
    readStrictOptions("RollcallChatTransport", { ...options, room: undefined }, known);
    if (typeof room !== "string" && typeof room !== "function") throw invalid("room", `must be a name or a function of the chat's id, got ${describe(room)}`);
    if (loadMessages !== undefined && typeof loadMessages !== "function") throw invalid("loadMessages", `must be a function, got ${describe(loadMessages)}`);
    this.#options = options;
    this.#route = new Route(options);
  }

  /** @param {SendOptions} options */
  sendMessages = (options) =>
    this.#stream(options, async (feed) => {
      const { chatId, abortSignal } = options;
      await this.#stops.get(chatId)?.catch(() => {});
      abortSignal?.throwIfAborted();
      // An aborted request might start its run anyway, and nothing would know which run to stop.
      const starting = this.#start(feed, { ...options, abortSignal: undefined });
      feed.sending = Promise.allSettled([feed.sending, starting]).then(() => {});
      const cursor = new RunCursor(feed, await abortable(starting, abortSignal));
      const follower = this.#followers.get(chatId);
      if (follower) follower.shown = cursor.run;
      await cursor.fill(1, abortSignal);
      cursor.chunks.shift();
      return cursor;
    });

  /** @param {Request} options */
  reconnectToStream = (options) =>
    this.#stream(options, async (feed, request) => {
      if (request.isOutdated) return undefined;
      const { chatId, abortSignal } = options;
      const follower = this.#followers.get(chatId);
      const unseen = follower?.shown?.next;
      if (follower) follower.shown = unseen ?? feed.latest;
      // A finished run is replayed too, because it may have ended after the page loaded its messages.
      const cursor = unseen || feed.isStored ? new RunCursor(feed, unseen ?? feed.latest) : undefined;
      await cursor?.fill(follower ? 2 : 1, abortSignal);
      const isNeeded = (await follower?.prepare(cursor, !unseen, request)) ?? true;
      if (!cursor || !isNeeded) return undefined;
      const prompt = cursor.chunks.shift()?.message;
      if (prompt?.role === "assistant") cursor.chunks.unshift(...toChunks(prompt));
      return cursor;
    });

  /** @param {FollowedChat} chat */
  follow(chat) {
    if (typeof chat?.resumeStream !== "function") throw invalid("chat", `must be the result of useChat(), got ${describe(chat)}`);
    const { id } = chat;
    const previous = this.#followers.get(id);
    if (previous?.isHeld) throw invalid("chat", `${JSON.stringify(id)} is already followed; end that first, or use a transport for each chat`);
    const follower = previous?.chat.resumeStream === chat.resumeStream ? previous : this.#startFollower(chat);
    follower.isHeld = true;
    this.#followers.set(id, follower);
    let isReleased = false;
    return () => {
      if (isReleased) return;
      isReleased = true;
      follower.isHeld = false;
      // An effect that depends on the hook's result runs again at each render, and must not start the chat over.
      queueMicrotask(() => {
        if (follower.isHeld) return;
        follower.close();
        if (this.#followers.get(id) === follower) this.#followers.delete(id);
      });
    };
  }

  stop = (/** @type {string} */ chatId) => {
    const stopping = this.#stops.get(chatId) ?? this.#stop(toName("chatId", chatId)).finally(() => this.#stops.delete(chatId));
    this.#stops.set(chatId, stopping);
    return stopping;
  };

  /** @param {FollowedChat} chat */
  #startFollower(chat) {
    const { id } = chat;
    const { loadMessages } = this.#options;
    const follower = new Follower(chat, loadMessages && (() => loadMessages(id)), () => [...this.#active].some(({ chatId }) => chatId === id));
    follower.run(() => this.#connect(), () => this.#open(id));
    return follower;
  }

  /** @param {string} chatId */
  async #stop(chatId) {
    const feed = await this.#open(chatId);
    try {
      await feed.sending;
      const run = feed.latest;
      if (run.status !== "active") return;
      await this.#route.stop(chatId, run.id);
      await feed.wait(() => run.status !== "active", { ms: ARRIVAL_MS });
      if (run.status === "active") throw failure("timeout", `run ${run.id} is still active; check that the route's DELETE handler calls stopRun()`);
    } finally {
      feed.release();
    }
  }

  /**
   * Posts the prompt, and waits until its run has reached this device.
   * @param {RunFeed} feed
   * @param {SendOptions} options
   */
  async #start(feed, options) {
    /** @type {SeenRun} */
    let run = feed.latest;
    const { runId, room } = await this.#route.send(options);
    if (room !== feed.room) throw invalid("room", `is ${feed.room} in the transport, but ${room} in the route; use one name`);
    const hasArrived = () => {
      while (run.id !== runId && run.next) run = run.next;
      return run.id === runId;
    };
    await feed.wait(hasArrived, { ms: ARRIVAL_MS });
    if (!hasArrived()) throw failure("timeout", `run ${runId} did not arrive within ${ARRIVAL_MS} ms; check that the page is online and uses the route's cluster`);
    return run;
  }

  /**
   * Holds the room's feed from a request until the end of its stream.
   * @param {Request} request
   * @param {(feed: RunFeed, request: Request) => Promise<RunCursor | undefined>} begin
   */
  async #stream({ chatId, abortSignal, trigger }, begin) {
    for (const earlier of this.#active) earlier.isOutdated ||= trigger !== undefined && earlier.chatId === chatId;
    const request = { chatId, abortSignal };
    const opening = this.#open(chatId);
    const end = () => {
      if (!this.#active.delete(request)) return;
      abortSignal?.removeEventListener("abort", abort);
      opening.then((feed) => feed.sending.then(() => feed.release()), () => {});
      this.#followers.get(chatId)?.notify();
    };
    const abort = () => {
      this.#handleAbort(chatId);
      end();
    };
    this.#active.add(request);
    abortSignal?.addEventListener("abort", abort);
    const follower = this.#followers.get(chatId);
    if (follower) follower.requests += 1;
    try {
      const cursor = await begin(await abortable(opening, abortSignal), request);
      if (cursor) return toStream(cursor, end, abortSignal);
    } catch (error) {
      end();
      throw error;
    }
    end();
    return null;
  }

  /**
   * `useChat` aborts a request for `stop()`, but also when it unmounts or resumes again. Only `stop()` leaves the chat
   * followed and without a new request.
   * @param {string} chatId
   */
  async #handleAbort(chatId) {
    const follower = this.#followers.get(chatId);
    if (!follower) return;
    const { requests } = follower;
    const request = { chatId };
    this.#active.add(request);
    await undefined;
    if (follower.isHeld && follower.requests === requests) {
      await this.stop(chatId).catch((error) => console.error("rollcall: the run could not be stopped", error));
      // The chat has stopped reading, so it lacks the last words, or the rest of a run that goes on.
      if (follower.requests === requests) follower.shown = undefined;
    }
    this.#active.delete(request);
    this.#followers.get(chatId)?.notify();
  }

  async #connect() {
    const given = this.#options.client;
    const client = await (typeof given === "function" ? given() : given);
    if (typeof client?.listen === "function") return client;
    throw invalid("client", `must be a Rollcall client, a promise of one or a function that returns one, got ${describe(client)}`);
  }

  /** @param {string} chatId */
  async #open(chatId) {
    const { room } = this.#options;
    return RunFeed.open(await this.#connect(), toName("room", typeof room === "function" ? room(chatId) : room));
  }
}

/**
 * The application's route. The base class builds the same request as the AI SDK's default transport.
 * @extends {HttpChatTransport<UIMessage>}
 */
class Route extends HttpChatTransport {
  /** @param {SendOptions} options */
  async send(options) {
    const body = /** @type {ReadableStream} */ (await this.sendMessages(options));
    const run = await new Response(body).json().catch(() => undefined);
    if (typeof run?.runId === "string") return run;
    throw invalid("api", `${this.api} did not respond with a run; return Response.json(run) from it`);
  }

  /**
   * @param {string} id
   * @param {string} runId
   */
  async stop(id, runId) {
    const [headers, credentials] = await Promise.all([this.headers, this.credentials].map((it) => /** @type {any} */ (typeof it === "function" ? it() : it)));
    const url = `${this.api}${this.api.includes("?") ? "&" : "?"}${new URLSearchParams({ id, runId })}`;
    const response = await (this.fetch ?? fetch)(url, { method: "DELETE", headers, credentials });
    const text = await response.text();
    if (!response.ok) throw new Error(text || `DELETE ${this.api} returned HTTP ${response.status}; add a handler that calls stopRun()`);
  }

  /** @param {ReadableStream} body */
  processResponseStream(body) {
    return body;
  }
}

/**
 * Yields a chunk only when the chat asks for it, because an error discards the chunks in a stream's queue.
 * @param {RunCursor} cursor
 * @param {() => void} onEnd
 * @param {AbortSignal} [signal]
 * @returns {ReadableStream<UIMessageChunk>}
 */
function toStream(cursor, onEnd, signal) {
  /** @param {ReadableStreamDefaultController} controller */
  async function pull(controller) {
    await cursor.fill(1, signal);
    if (cursor.chunks.length > 0) return controller.enqueue(cursor.chunks.shift());
    const { status, error } = cursor.run;
    // The chat then calls `onFinish` with `isAbort`, and does not continue by itself.
    if (status === "stopped") throw new DOMException("The answer was stopped.", "AbortError");
    if (status !== "done") throw failure(status, error ?? "The answer was interrupted.");
    onEnd();
    controller.close();
  }
  return new ReadableStream({ pull: (controller) => pull(controller).catch((error) => (onEnd(), controller.error(error))), cancel: onEnd }, { highWaterMark: 0 });
}

/** How long a run's start or end may take to reach the device after the route has confirmed it. */
const ARRIVAL_MS = 30_000;
