// One handle as an external store for React: immutable snapshots, shared by its subscribers.

import { AMENDMENTS, amendList } from "../common/amendments.js";
import { TEMPORARY_CODES, failure, invalid } from "../common/arguments.js";
import { TOKEN_TOO_LARGE, TOKEN_UNAVAILABLE, lacksToken } from "../common/token_failures.js";
import { findLoss } from "../common/values.js";
import { withoutBacklog } from "../common/without_backlog.js";
import { LostRooms, lossesOf } from "./lost_rooms.js";
import { NO_STATE, StateCopy } from "./state_copy.js";

/** @import { MessageList, Meta, Rollcall, RollcallError, RollcallEvents, Room, RoomLoss } from "rollcall-client" */
/** @import { RoomsFeed, Unread, UnreadCounts } from "rollcall-client" */
/** @import { RoomMessage, RoomState } from "rollcall-client/react" */
/** @import { StateSnapshot } from "./state_copy.js" */
/**
 * Without `room` and `kind`: notifications. With `kind`, `options` are those of the call.
 * @typedef {{
 *   room?: string,
 *   user?: string,
 *   as?: string,
 *   history: number,
 *   device?: string,
 *   keepOnReload?: boolean,
 *   state?: boolean,
 *   statePrefixes?: readonly string[],
 *   reactions?: boolean | "summary",
 *   presence?: boolean,
 *   kind?: "feed" | "unread",
 *   options?: any,
 * }} Source
 */
/**
 * @typedef {Pick<
 *   RoomState,
 *   "members" | "messages" | "status" | "error" | "truncated" | "handle" | "hasOlder" | "hasNewer"
 * > & { keys: StateSnapshot, counts: UnreadCounts, lost: Record<string, RollcallError> }} Snapshot
 */
/**
 * With `key`, `onChange` is called only for that key, `status` and `error`.
 * @typedef {{ key?: string, onChange: () => void, onMessage: (message: RoomMessage) => void }} Subscriber
 */
/** @typedef {Parameters<Room["update"]>[0]} Registration */

/** @type {Snapshot} */
export const IDLE = {
  members: [],
  messages: [],
  status: "idle",
  error: null,
  keys: NO_STATE,
  truncated: false,
  handle: null,
  hasOlder: false,
  hasNewer: false,
  counts: toObject([]),
  lost: toObject([]),
};
/** @type {Snapshot} */
export const CONNECTING = { ...IDLE, status: "connecting" };

/**
 * Makes metadata comparable by value. Invalid metadata differs from all valid metadata.
 * @param {unknown} meta
 */
export const metaKey = (meta) => findLoss(meta) ?? JSON.stringify(meta);

export class Feed {
  snapshot = CONNECTING;

  #source;
  #connect;
  #onClose;
  /** @type {Set<Subscriber>} */
  #subscribers = new Set();
  /** The next snapshot, apart from what is read from the handle. */
  #next = CONNECTING;
  /** @type {Registration} */
  #registration = {};
  /** @type {{ meta: Meta, key: string } | undefined} The last `meta` option. */
  #metaOption;
  /** @type {Rollcall | undefined} */
  #client;
  /** @type {RollcallError | undefined} The refusal or token failure that keeps the client from connecting. */
  #cause;
  /** @type {Room | undefined} */
  #handle;
  /** @type {MessageList | undefined} */
  #list;
  /** @type {readonly string[]} The rooms that a source with `kind` wants. */
  #rooms = [];
  /** @type {readonly string[]} Those that the handle has been given. */
  #syncedRooms = this.#rooms;
  #lostRooms = new LostRooms(
    () => this.#next,
    (rooms) => this.#syncRooms(rooms),
  );
  /** @type {Promise<Room>} */
  #attempt;
  /** The calls that wait for a join in progress. */
  #waiting = 0;
  #isOpening = false;
  #isClosed = false;
  /** The snapshot of the last notification. */
  #notified = CONNECTING;
  #state = new StateCopy();
  /** @type {"none" | "published" | "deferred"} The writes of this task since React last read the snapshot. */
  #writes = "none";
  /** @type {Partial<Record<"close" | "retry" | "publish", ReturnType<typeof setTimeout>>>} */
  #timers = {};

  /**
   * @param {Source} source
   * @param {() => Promise<Rollcall>} connect
   * @param {() => void} onClose
   */
  constructor(source, connect, onClose) {
    this.#source = source;
    this.#connect = connect;
    this.#onClose = onClose;
    this.#attempt = this.#start(MIN_RETRY_MS);
  }

  get source() {
    return this.#source;
  }

  /** Whether a call reaches the handle at once. */
  get isReady() {
    return this.#handle !== undefined && this.#waiting === 0;
  }

  /** The snapshot to render, which includes the deferred writes. */
  read() {
    if (this.#writes === "deferred") this.#takeSnapshot();
    this.#writes = "none";
    return this.snapshot;
  }

  /** @param {string} key */
  readKey(key) {
    return { ...this.#state.read(key), status: this.snapshot.status, error: this.snapshot.error };
  }

  /** @param {Subscriber} subscriber */
  subscribe(subscriber) {
    clearTimeout(this.#timers.close);
    this.#subscribers.add(subscriber);
    const unwatch = subscriber.key === undefined ? undefined : this.#state.watch(subscriber.key, subscriber.onChange);
    return () => {
      unwatch?.();
      this.#subscribers.delete(subscriber);
      // The delay lets a remounted component take over the feed, or one with other options the registration.
      if (this.#subscribers.size === 0 && !this.#isClosed) this.#timers.close = setTimeout(() => this.close());
    };
  }

  close() {
    this.#isClosed = true;
    for (const timer of Object.values(this.#timers)) clearTimeout(timer);
    this.#detach();
    for (const event of CAUSE_EVENTS) this.#client?.off(event, this.#readCause);
    this.#onClose();
  }

  /** Discards everything that belongs to the previous user, and starts again. */
  changeUser() {
    if (this.#isClosed) return;
    this.#detach();
    this.#registration = this.#metaOption ? { meta: this.#metaOption.meta } : {};
    this.#next = CONNECTING;
    this.#state.clear();
    this.#publish();
    // The client fails a pending attempt if another user made it.
    if (this.#isOpening) return;
    clearTimeout(this.#timers.retry);
    this.#attempt = this.#start(MIN_RETRY_MS);
  }

  retry() {
    // Ends the client's pause after a refused or missing token. Another refusal arrives as an event.
    if (this.#cause?.code === "unauthenticated") this.#client?.refreshToken().catch(() => {});
    // A hook that could not add a room is still connected.
    if (this.#next.status !== "error") return void this.#syncRooms(this.#lostRooms.names());
    this.#state.clear();
    this.#set(CONNECTING);
    this.#attempt = this.#start(MIN_RETRY_MS);
  }

  /**
   * @param {Parameters<Room["send"]>[0]} data
   * @param {{ to?: string, event?: string, store?: boolean }} [options]
   */
  async send(data, options) {
    this.#checkMember();
    if (options?.store === false && !this.#handle) return { dropped: true };
    return this.run((handle) => handle.send(data, options));
  }

  /**
   * @param {"react" | "unreact"} method
   * @param {number} revision
   * @param {string} key
   */
  async react(method, revision, key) {
    this.#checkMember();
    return this.run((handle) => handle[method](revision, key));
  }

  /** @param {Registration} registration */
  async update(registration) {
    this.#checkMember();
    return this.run((handle) => handle.update((this.#registration = registration)));
  }

  /**
   * Uses the handle at once, or after a join in progress and the calls that wait for it.
   * @template T
   * @param {(handle: Room) => Promise<T>} work
   */
  async run(work) {
    if (this.#handle && this.isReady) return work(this.#handle);
    let handle;
    this.#waiting++;
    try {
      handle = await this.#attempt;
    } finally {
      this.#waiting--;
    }
    return work(handle);
  }

  /**
   * @template T
   * @param {(list: MessageList) => Promise<T>} work
   */
  async load(work) {
    const result = await this.run(() => work(/** @type {MessageList} */ (this.#list)));
    // The caller may want to scroll to the new messages.
    if (!this.#isClosed) this.#publish();
    return result;
  }

  /** @param {readonly string[]} rooms */
  setRooms(rooms) {
    if (JSON.stringify(rooms) === JSON.stringify(this.#rooms)) return;
    const freesSpace = rooms.length < this.#rooms.length;
    this.#rooms = rooms;
    if (this.#next.status === "error") this.retry();
    else this.#syncRooms(freesSpace ? this.#lostRooms.names(TOKEN_TOO_LARGE) : []);
  }

  /**
   * @param {Meta} meta
   * @param {boolean} isReplaced Another hook has sent other metadata for this member, perhaps through another feed.
   */
  setMeta(meta, isReplaced) {
    const key = metaKey(meta);
    if (key === this.#metaOption?.key && !isReplaced) return;
    this.#metaOption = { meta, key };
    this.#registration = { ...this.#registration, meta };
    if (this.#next.error?.field === "meta") this.retry();
    this.#sendRegistration();
  }

  async #sendRegistration() {
    const handle = this.#handle;
    const registration = this.#registration;
    if (!handle || this.#source.as === undefined) return;
    const error = await handle.update(registration).then(
      () => null,
      (error) => error,
    );
    if (handle !== this.#handle || registration !== this.#registration) return;
    if (error !== this.#next.error) this.#set({ error });
    if (TEMPORARY_CODES.includes(error?.code)) this.#retryIn(MIN_RETRY_MS, () => this.#sendRegistration());
  }

  #checkMember() {
    if (this.#source.as === undefined) {
      throw invalid("as", "is required to send, react or update; without it useRoom() only reads the room");
    }
  }

  /** @param {number} retryMs */
  #start(retryMs) {
    this.#isOpening = true;
    const attempt = this.#open();
    attempt.catch((error) => {
      this.#isOpening = false;
      const awaitsToken = this.#source.kind !== undefined && error.reason === TOKEN_UNAVAILABLE;
      const isTemporary = awaitsToken || TEMPORARY_CODES.includes(error.code);
      if (!isTemporary || this.#client?.state === "closed") return this.#fail(error);
      this.#set({ error });
      this.#retryIn(retryMs, () => (this.#attempt = this.#start(Math.min(2 * retryMs, MAX_RETRY_MS))));
    });
    return attempt;
  }

  async #open() {
    const client = await this.#connect();
    if (client !== this.#client && !this.#isClosed) for (const event of CAUSE_EVENTS) client.on(event, this.#readCause);
    this.#client = client;
    this.#readCause();
    const registration = this.#registration;
    this.#syncedRooms = this.#rooms;
    const handle = this.#isClosed ? undefined : await openHandle(client, this.#source, registration, this.#rooms);
    if (!handle || this.#isClosed) {
      await handle?.leave();
      throw failure("closed", "the component was unmounted before it had joined the room");
    }
    this.#isOpening = false;
    this.#handle = handle;
    client.on("state", this.#onState);
    if (this.#source.kind === "unread") this.#followCounts(/** @type {any} */ (handle));
    else if (this.#source.kind === "feed") this.#followRooms(/** @type {any} */ (handle));
    else this.#followList(handle);
    handle.on("error", (error) => (error.field === "sub" ? this.changeUser() : this.#fail(error)));
    this.#set({ status: "connected", error: null });
    if (registration !== this.#registration) this.#sendRegistration();
    this.#syncRooms();
    return handle;
  }

  /** @param {RoomMessage} message */
  #announce(message) {
    if (message.history) return;
    for (const { onMessage } of [...this.#subscribers]) {
      try {
        onMessage(message);
      } catch (error) {
        console.error("rollcall: onMessage threw an exception", error);
      }
    }
  }

  /**
   * Publishes the list of one room or of notifications.
   * @param {Room} handle
   */
  #followList(handle) {
    const list = (this.#list = handle.messageList());
    const copy = () => this.#set({ messages: list.messages, hasOlder: list.hasOlder, hasNewer: list.hasNewer });
    list.onChange(copy);
    copy();
    for (const type of /** @type {const} */ (["joined", "updated", "left"])) handle.on(type, () => this.#set({}));
    handle.on("message", (message) => this.#announce(message));
    if (!this.#source.state) return;
    this.#state.attach(handle.state);
    handle.state.optimistic.onChange(({ keys, cause }) => {
      if (handle !== this.#handle) return;
      this.#state.outdate(keys);
      if (cause === "write") this.#publishWrite();
      else this.#set({});
    });
  }

  /** @param {RoomsFeed<any, any, RoomLoss>} handle */
  #followRooms(handle) {
    handle.on("message", (message) => {
      if (message.store !== false) this.#set({ messages: [...this.#next.messages.slice(1 - MAX_MESSAGES), message] });
      this.#announce(message);
    });
    for (const type of AMENDMENTS) {
      handle.on(/** @type {"deleted"} */ (type), (event) =>
        this.#set({ messages: amendList(this.#next.messages, event) }),
      );
    }
    handle.on("lost", ({ room, error }) => this.#dropRooms([room], [[room, error]]));
  }

  /** @param {Unread} handle */
  #followCounts(handle) {
    handle.on("change", (counts) => this.#set({ counts }));
    this.#set({ counts: handle.counts });
  }

  /**
   * @param {readonly string[]} rooms
   * @param {[string, RollcallError][]} losses
   */
  #dropRooms(rooms, losses = []) {
    const messages = this.#next.messages.filter((message) => !rooms.includes(Object(message).room));
    this.#set({
      messages,
      lost: toObject([...Object.entries(this.#next.lost).filter(([room]) => !rooms.includes(room)), ...losses]),
    });
  }

  /**
   * Removes the errors of the rooms that are live again, or no longer wanted.
   * @param {readonly string[]} live
   */
  #clearLosses(live) {
    const losses = Object.entries(this.#next.lost);
    const kept = losses.filter(([room]) => this.#rooms.includes(room) && !live.includes(room));
    if (kept.length < losses.length) this.#set({ lost: toObject(kept) });
  }

  /**
   * Makes the handle's rooms those of the last render.
   * @param {string[]} retried The lost rooms to add again.
   */
  async #syncRooms(retried = []) {
    const handle = /** @type {Unread | undefined} */ (/** @type {unknown} */ (this.#handle));
    const rooms = this.#rooms;
    if (!handle || (rooms === this.#syncedRooms && retried.length === 0)) return;
    const before = new Set(this.#syncedRooms);
    const after = new Set(rooms);
    const removed = [...before].filter((room) => !after.has(room));
    const added = rooms.filter((room) => !before.has(room) || retried.includes(room));
    this.#syncedRooms = rooms;
    const isCurrent = () => Object.is(handle, this.#handle);
    try {
      await Promise.all([
        handle.remove(removed).then(() => isCurrent() && removed.length > 0 && this.#dropRooms(removed)),
        handle.add(added),
      ]);
      if (isCurrent()) this.#clearLosses(handle.rooms);
      // An overlapping change may have failed.
      const synced = new Set(this.#syncedRooms);
      if (isCurrent() && this.#next.error && this.#rooms.every((room) => synced.has(room))) this.#set({ error: null });
    } catch (thrown) {
      const error = /** @type {RollcallError} */ (thrown);
      if (!isCurrent()) return;
      // The other rooms stay live, and the next attempt adds these again.
      this.#syncedRooms = this.#syncedRooms.filter((room) => !added.includes(room));
      this.#set({ error });
      if (TEMPORARY_CODES.includes(error.code)) this.#retryIn(MAX_RETRY_MS / 2, () => this.#syncRooms());
    }
  }

  /**
   * React resets a controlled input, and with it the caret, unless its value changes during the input event. So the
   * first write is published at once. That schedules a render, whose `read` includes the task's later writes.
   */
  #publishWrite() {
    if (this.#writes === "none") {
      this.#publish();
      this.#writes = "published";
      queueMicrotask(() => {
        this.read();
        this.#notify();
      });
    } else {
      this.#writes = "deferred";
      for (const onChange of this.#state.update()) onChange();
    }
  }

  #readCause = () => {
    // The application's own client may be of an earlier release.
    const cause = Object(this.#client).reconnectCause?.();
    if (cause?.message === this.#cause?.message) return;
    this.#cause = cause;
    this.#set({});
  };

  /** @param {RollcallEvents["state"]} event */
  #onState = ({ state, code = "closed" }) => {
    // The client still calls a listener that was removed after the event was queued.
    if (!this.#handle) return;
    // A member's handle reports the cause next, such as a revocation. Leaving first would hide it from later calls.
    if (code === "unauthenticated" && this.#source.as !== undefined) return;
    if (state !== "closed") this.#set({ status: state === "connected" ? "connected" : "reconnecting" });
    else {
      this.#fail(
        Object.assign(new Error(`the client was closed (${code}); remount RollcallProvider to connect again`), {
          code,
        }),
      );
    }
  };

  /** @param {RollcallError} error */
  #fail(error) {
    this.#detach();
    this.#set({ status: "error", error });
  }

  #detach() {
    this.#lostRooms.cancel();
    this.#client?.off("state", this.#onState);
    this.#list?.close();
    this.#state.detach();
    this.#handle?.leave().catch(() => {}); // The session repeats a leave that failed.
    this.#handle = undefined;
  }

  /**
   * @param {number} ms
   * @param {() => void} work
   */
  #retryIn(ms, work) {
    clearTimeout(this.#timers.retry);
    if (!this.#isClosed) this.#timers.retry = setTimeout(work, ms * (0.5 + Math.random()));
  }

  /**
   * React renders synchronously for each new snapshot, so a burst of events is published as one.
   * @param {Partial<Snapshot>} changes
   */
  #set(changes) {
    if (this.#isClosed) return;
    this.#next = { ...this.#next, ...changes };
    this.#timers.publish ??= setTimeout(() => this.#publish());
  }

  #publish() {
    clearTimeout(this.#timers.publish);
    this.#timers.publish = undefined;
    if (this.#handle) this.#lostRooms.schedule();
    const watchers = this.#state.update();
    this.#takeSnapshot();
    this.#writes = "none";
    this.#notify();
    for (const onChange of watchers) onChange();
  }

  #takeSnapshot() {
    const cause = this.#next.status === "error" ? undefined : this.#cause;
    this.snapshot = {
      ...this.#next,
      error: cause ?? this.#next.error ?? lossesOf(this.#next).find(({ error }) => lacksToken(error))?.error ?? null,
      members: this.#handle?.members ?? IDLE.members,
      truncated: this.#handle?.truncated ?? false,
      handle: this.#handle ?? null,
      keys: this.#state.snapshot(),
    };
  }

  #notify() {
    const { status, error } = this.#notified;
    if (this.#notified === this.snapshot) return;
    this.#notified = this.snapshot;
    const concernsKeys = status !== this.snapshot.status || error !== this.snapshot.error;
    for (const { key, onChange } of [...this.#subscribers]) if (key === undefined || concernsKeys) onChange();
  }
}

/**
 * The object has no prototype, because users choose the keys.
 * @template Value
 * @param {[string, Value][]} entries
 * @returns {Record<string, Value>}
 */
export function toObject(entries) {
  return Object.setPrototypeOf(Object.fromEntries(entries), null);
}

/**
 * Read-only handles lack `send` and `update`, which the feed calls only with `as`.
 * @param {Rollcall} client
 * @param {Source} source
 * @param {Registration} registration
 * @param {readonly string[]} rooms
 * @returns {Promise<Room>}
 */
function openHandle(
  client,
  { room, user, as, history, device, keepOnReload, kind, options, ...following },
  registration,
  rooms,
) {
  if (kind) {
    return /** @type {Promise<any>} */ (
      kind === "unread"
        ? client.unread(rooms, options)
        : client.listen(rooms, withoutBacklog({ ...options, partial: true }))
    );
  }
  if (room !== undefined && as !== undefined) {
    const settings = { ...following, ...registration, as, history, device, keepOnReload, exact: true };
    return client.join(room, withoutBacklog(settings));
  }
  return /** @type {Promise<Room>} */ (
    room === undefined
      ? client.notifications(withoutBacklog({ history, user }))
      : client.listen(room, withoutBacklog({ ...following, history }))
  );
}

const CAUSE_EVENTS = /** @type {const} */ (["state", "error"]);
const MIN_RETRY_MS = 500;
const MAX_RETRY_MS = 5000;
const MAX_MESSAGES = 1000;
