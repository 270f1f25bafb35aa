// A feed wraps one room handle as an external store for React. It produces immutable snapshots, which all hooks that
// subscribe to it share.
//
// React unsubscribes the hooks of hidden components. If only such hooks use a feed, the feed pauses: it leaves its
// room, and keeps its last values until the next join has refreshed them.

import { failure, invalid } from "../common/arguments.js";
import { HAS_LOST_POSITION, RESTORE } from "../common/handle.js";
import { MAX_RETRY_MS, MIN_RETRY_MS, backOff, isRefusal, isTemporary, jitter, repeat } from "../common/retries.js";
import { TOKEN_UNAVAILABLE, lacksToken } from "../common/token_failures.js";
import { findLoss } from "../common/values.js";
import { lossesOf } from "./lost_rooms.js";
import { Recovery } from "./recovery.js";
import { RoomSet } from "./room_set.js";
import { CONNECTING, IDLE, hasValues } from "./snapshot.js";
import { namesOf, openHandle } from "./source.js";
import { NO_STATE } from "./state_copy.js";
import { Writes } from "./writes.js";

/** @import { MessageList, Meta, Rollcall, RollcallError, RollcallEvents, Room, Unread } from "rollcall-client" */
/** @import { RoomMessage } from "rollcall-client/react" */
/** @import { Gain } from "./recovery.js" */
/** @import { Snapshot } from "./snapshot.js" */
/** @import { Registration, Source } from "./source.js" */
/** @import { StateCopy } from "./state_copy.js" */
/** @import { StateGroup } from "./state_group.js" */
/**
 * With `key`, `onChange` is called only for that key, `status` and `error`. `hook` is the same for all subscriptions of
 * one hook. `isMounted` is for a subscription that can outlast its component.
 * @typedef {{
 *   key?: string,
 *   hook?: object,
 *   isMounted?: () => boolean,
 *   onChange: () => void,
 *   onMessage: (message: RoomMessage) => void,
 * }} Subscriber
 */
/** @typedef {(cause?: RollcallError) => void} OnReset `cause` is the error that has ended the rejoin, if any. */
/**
 * What a feed needs of its provider. `isHeld` is whether a mounted hook, which may be hidden, still renders the feed.
 * `onReset` renders those hooks again.
 * @typedef {{ writes: Writes, isHeld: () => boolean, onReset: OnReset, onForbidden: () => void }} Host
 */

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
  #host;
  /** @type {Set<Subscriber>} */
  #subscribers = new Set();
  /** The hooks that have subscribed. */
  #hooks = new WeakSet();
  /** The fields of the next snapshot for React, such as `status` and `error`, except those read from the handle. */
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
  /**
   * The rooms of a hook that reads several rooms at once. It is used only if `#source.kind` is set, which selects what
   * the hook reads: unread counts, presence or messages.
   */
  #rooms = new RoomSet({
    since: () => this.#since,
    read: () => this.#next,
    set: (changes) => this.#set(changes),
    report: (error) => this.#report(error),
    retry: (work) => this.#retryIn("retry", MAX_RETRY_MS / 2, work),
    reload: (messages) => this.#handle && this.#restore(this.#handle, { ...IDLE, messages }),
  });
  #recovery = new Recovery(
    () => this.#listForbidden(),
    (names) => (this.#next.status === "error" ? this.#reopen() : this.#rooms.retry((room) => names.has(`${room}/`))),
  );
  /** @type {Promise<Room> | undefined} The last attempt. The constructor starts the first. */
  #attempt;
  /** @type {AbortController | undefined} */
  #retries;
  /** The number of calls that wait for a join in progress. */
  #waiting = 0;
  #isOpening = false;
  #isClosed = false;
  #isPaused = false;
  /**
   * Counts how often the feed has left its room because its components were hidden. Each such pause abandons any
   * attempt to join that is in progress.
   */
  #pauses = 0;
  /** Counts the changes of user that happened while the provider was hidden, for which the client emits no event. */
  #logins = 0;
  /** @type {Snapshot | undefined} The values from before a pause. */
  #kept;
  /** Whether the new handle has yet to reload the messages that the hooks showed before the feed paused (`#kept`). */
  #isRestoring = false;
  /**
   * By room, the last message that was passed to `onMessage`.
   * @type {Map<string | undefined, { cluster: unknown, revision: number }>}
   */
  #announced = new Map();
  /** The snapshot that was current when the subscribed hooks were last notified. */
  #notified = CONNECTING;
  /** @type {StateGroup | undefined} */
  #group;
  /** @type {StateCopy | undefined} */
  #state;
  /**
   * Whether state writes were made since React last read the snapshot: none, one that the snapshot shows, or further
   * ones that `read` has yet to add.
   * @type {"none" | "published" | "deferred"}
   */
  #writes = "none";
  /** @type {Partial<Record<"close" | "retry" | "restore" | "publish", ReturnType<typeof setTimeout>>>} */
  #timers = {};

  /**
   * @param {Source} source
   * @param {() => Promise<Rollcall>} connect
   * @param {() => void} onClose
   * @param {Host} host
   */
  constructor(source, connect, onClose, host = createHost()) {
    this.#source = source;
    this.#connect = connect;
    this.#onClose = onClose;
    this.#host = host;
    this.#group = source.state ? host.writes.groupOf(source.room, source.as) : undefined;
    this.#state = this.#group?.createCopy(source.statePrefixes, {
      onOutdated: () => this.#set({}),
      onUpdate: () => this.#publishNow(),
      onWrite: () => this.#publishWrite(),
    });
    if (this.#state?.update()) this.#takeSnapshot();
    this.#start();
  }

  get source() {
    return this.#source;
  }

  get isPaused() {
    return this.#isPaused;
  }

  /** Whether a call reaches the handle at once. */
  get isReady() {
    return this.#handle !== undefined && this.#waiting === 0;
  }

  get #since() {
    return this.#source.since ?? this.#source.options?.since;
  }

  /**
   * Whether messages after `since` may be missing. After a cluster restart or restore, no server knows what followed
   * `since`, so the handle reports a lost position instead of `truncated`.
   */
  get #hasGap() {
    return Boolean(this.#handle?.truncated || (this.#since !== undefined && Object(this.#handle)[HAS_LOST_POSITION]));
  }

  get #hasMountedSubscriber() {
    return [...this.#subscribers].some(({ isMounted }) => isMounted?.() ?? true);
  }

  /** The snapshot to render, which includes the deferred writes. */
  read() {
    if (this.#writes === "deferred") this.#takeSnapshot();
    this.#writes = "none";
    return this.snapshot;
  }

  /** @param {string} key */
  readKey(key) {
    return { ...this.#state?.read(key), status: this.snapshot.status, error: this.snapshot.error };
  }

  /** @param {Subscriber} subscriber */
  subscribe(subscriber) {
    const { hook = subscriber } = subscriber;
    const inheritsError = this.#next.status === "error" && !this.#hooks.has(hook) && !this.#hasMountedSubscriber;
    clearTimeout(this.#timers.close);
    this.#subscribers.add(subscriber);
    this.#hooks.add(hook);

    const unwatch = subscriber.key === undefined ? undefined : this.#state?.watch(subscriber.key, subscriber.onChange);
    if (this.#isPaused) {
      this.#isPaused = false;
      this.#start();
    } else if (inheritsError) {
      this.#recovery.request();
      this.#publish();
    }

    return () => {
      unwatch?.();
      this.#subscribers.delete(subscriber);
      // Release the feed after a delay, so that a remounted component can take it over, or a feed with other options
      // can take over its registration.
      if (this.#subscribers.size === 0 && !this.#isClosed) this.#timers.close = setTimeout(() => this.release());
    };
  }

  /** Leaves the room, and closes unless a hidden hook still renders the feed. */
  release() {
    if (!this.#host.isHeld()) return this.close();
    if (this.#isPaused) return;

    this.#publish();
    this.#kept = hasValues(this.snapshot) ? { ...this.snapshot, handle: null } : undefined;
    this.#isRestoring = true;
    this.#isPaused = true;
    this.#pauses++;

    for (const timer of Object.values(this.#timers)) clearTimeout(timer);
    this.#retries?.abort();
    this.#recovery.cancel();
    this.#detach();
    if (!this.#kept) this.#state?.clear();
    this.#registration = {};
    this.#metaOption = undefined;
    this.#next = CONNECTING;
    this.#publishReset();
  }

  close() {
    this.#isClosed = true;
    for (const timer of Object.values(this.#timers)) clearTimeout(timer);
    this.#retries?.abort();
    this.#recovery.cancel();
    this.#detach();
    if (this.#state) this.#group?.deleteCopy(this.#state);
    for (const event of CAUSE_EVENTS) this.#client?.off(event, this.#readCause);
    this.#onClose();
  }

  /** Discards everything that belongs to the previous user, and starts again. */
  changeUser() {
    if (this.#isClosed) return;
    this.#detach();
    this.#registration = this.#metaOption ? { meta: this.#metaOption.meta } : {};
    this.#next = CONNECTING;
    this.#kept = undefined;
    this.#announced.clear();
    this.#state?.clear();
    this.#publishReset();
    // An attempt to open the handle needs no restart if it is in progress. If it began under the previous user, the
    // client makes it fail.
    if (this.#isOpening || this.#isPaused) return;
    clearTimeout(this.#timers.retry);
    this.#start();
  }

  /** Fails the calls that wait for the join, because they may be based on the previous user's values. */
  failWaitingCalls() {
    this.#logins++;
  }

  /** @param {RollcallError} [cause] Why the values from before a pause are discarded. */
  dropKept(cause) {
    if (!this.#kept) return;
    this.#kept = undefined;
    if (this.#state?.phase !== "live") this.#state?.clear();
    this.#publishReset(cause);
  }

  retry() {
    if (this.#isPaused) return;
    // After a refused or missing token, the client waits before it requests another. `refreshToken` ends that wait. Its
    // rejection is ignored, because a further refusal also arrives as a client event.
    if (this.#cause?.code === "unauthenticated") this.#client?.refreshToken().catch(() => {});
    // A hook that only failed to add a room is still connected, so retry just those rooms.
    if (this.#next.status !== "error") return this.#rooms.retry();
    this.#reopen();
  }

  /**
   * Passes on the permissions that the client's new token adds, so that a refused room can be tried again.
   * @param {Gain | undefined} gain Matches the names that those permissions may cover.
   */
  setGain(gain) {
    this.#recovery.setGain(gain);
  }

  #listForbidden() {
    const { status, error } = this.#next;
    if (status !== "error") return lossesOf(this.#next).map(({ room }) => `${room}/`);
    return error?.code === "forbidden" ? namesOf(this.#source, this.#rooms.wanted) : [];
  }

  #reopen() {
    this.#state?.clear();
    this.#set(CONNECTING);
    this.#start();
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
    const logins = this.#logins;
    let handle;
    this.#waiting++;
    try {
      handle = /** @type {Room} */ (await this.#attempt);
    } finally {
      this.#waiting--;
    }
    if (logins !== this.#logins) {
      throw Object.assign(failure("unauthenticated", "the signed-in user changed before the join"), { field: "sub" });
    }
    return work(handle);
  }

  /**
   * @template T
   * @param {(list: MessageList) => Promise<T>} work
   */
  async load(work) {
    const result = await this.run(() => work(/** @type {MessageList} */ (this.#list)));
    // Publish the snapshot now, because the caller may want to scroll to the new messages.
    if (!this.#isClosed) this.#publish();
    return result;
  }

  /** @param {readonly string[]} rooms */
  setRooms(rooms) {
    for (const room of this.#announced.keys()) if (room && !rooms.includes(room)) this.#announced.delete(room);
    if (this.#rooms.setWanted(rooms) && this.#next.status === "error") this.retry();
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
    if (error !== this.#next.error) this.#report(error);
    if (isTemporary(error)) this.#retryIn("retry", MIN_RETRY_MS, () => this.#sendRegistration());
  }

  #checkMember() {
    if (this.#source.as === undefined) {
      throw invalid("as", "is required to send, react or update; without it useRoom() only reads the room");
    }
  }

  #start() {
    this.#retries?.abort();
    this.#retries = new AbortController();
    const pauses = this.#pauses;
    const attempt = () => {
      this.#isOpening = true;
      this.#rooms.startAttempt();
      return (this.#attempt = this.#open(() => this.#isClosed || pauses !== this.#pauses));
    };
    // The rejection is ignored, because `#handleFailure` has put the error into the snapshot.
    repeat(attempt, (error) => this.#handleFailure(error, pauses), this.#retries.signal).catch(() => {});
  }

  /**
   * Returns whether to try again.
   * @param {RollcallError} error
   * @param {number} pauses The value of `#pauses` when the attempt started.
   */
  #handleFailure(error, pauses) {
    if (error.code === "forbidden") this.#host.onForbidden();
    if (isRefusal(error)) this.dropKept(error);
    if (pauses !== this.#pauses) return false;

    this.#isOpening = false;
    const awaitsToken = this.#source.kind !== undefined && error.reason === TOKEN_UNAVAILABLE;
    if (!(awaitsToken || isTemporary(error)) || this.#client?.state === "closed") {
      this.#fail(error);
      return false;
    }
    // A hook that still shows its values from before a pause has the status "reconnecting", and reports no error for an
    // outage.
    this.#report(this.#kept && error.code !== "unauthenticated" ? null : error);
    return true;
  }

  /** @param {() => boolean} isAbandoned */
  async #open(isAbandoned) {
    const client = await this.#connect();
    if (!isAbandoned()) this.#setClient(client);
    const registration = this.#registration;
    const rooms = this.#rooms.startAttempt();
    const handle = isAbandoned() ? undefined : await openHandle(client, this.#source, registration, rooms);
    if (!handle || isAbandoned()) {
      await handle?.leave();
      throw failure("closed", "the component was unmounted or hidden before it had joined the room");
    }

    this.#isOpening = false;
    this.#handle = handle;
    client.on("state", this.#onState);
    if (this.#since !== undefined) client.on("resync", this.#onGap);
    if (this.#source.kind === "unread") this.#followCounts(/** @type {any} */ (handle));
    else if (this.#source.kind === "presence") Object(handle).on("change", () => this.#set({}));
    else if (this.#source.kind === "feed") this.#rooms.followMessages(/** @type {any} */ (handle), client);
    else this.#followList(handle);
    if (this.#source.kind !== "unread") handle.on("message", (message) => this.#announce(message));
    if (this.#state) this.#group?.attach(this.#state, handle, client);
    handle.on("error", (error) => (error.field === "sub" ? this.changeUser() : this.#fail(error)));

    // A gateway with a slow log store can accept a join while it reports an outage. The status stays "reconnecting" in
    // that case.
    const isInOutage = Object(client).reconnectCause?.()?.code === "no_quorum";
    this.#set({ status: isInOutage ? "reconnecting" : "connected", error: null });
    if (registration !== this.#registration) this.#sendRegistration();
    if (this.#source.kind) this.#rooms.attach(/** @type {any} */ (handle), rooms);
    if (this.#kept) this.#restore(handle, this.#kept);
    return handle;
  }

  /**
   * Sets the client, which is a new one after the provider was hidden.
   * @param {Rollcall} client
   */
  #setClient(client) {
    for (const event of client === this.#client ? [] : CAUSE_EVENTS) {
      this.#client?.off(event, this.#readCause);
      client.on(event, this.#readCause);
    }
    this.#client = client;
    this.#readCause();
  }

  /**
   * Loads the messages that the hooks showed before a pause, or before the cluster was restored.
   * @param {Room} handle
   * @param {Snapshot} kept
   */
  async #restore(handle, kept, retryMs = MIN_RETRY_MS) {
    const { kind, options } = this.#source;
    try {
      // With the `since` option, the new subscription replays the previously shown messages by itself, and pages loaded
      // from history could arrive ahead of that replay. So load nothing, and send a ping only to wait for the replay.
      if (kind === "feed" && this.#since !== undefined && kept === this.#kept) await this.#client?.ping();
      else if (kind === "feed") await this.#rooms.restore(kept.messages, options.user, this.#client?.welcome?.subject);
      else await Object(this.#list)[RESTORE]?.(kept);
    } catch (error) {
      if (handle === this.#handle && isTemporary(Object(error))) {
        return this.#retryIn("restore", retryMs, () => this.#restore(handle, kept, backOff(retryMs)));
      }
    }
    if (handle !== this.#handle) return;
    this.#isRestoring = false;
    this.#set(kind === "feed" && kept.truncated ? { truncated: true } : {});
  }

  /** @param {RoomMessage} message */
  #announce(message) {
    if (message.history || this.#isRepeated(message)) return;
    for (const { onMessage } of [...this.#subscribers]) {
      try {
        onMessage(message);
      } catch (error) {
        console.error("rollcall: onMessage threw an exception", error);
      }
    }
  }

  /**
   * Whether `onMessage` has already received this message, which happens because each new handle replays the messages
   * after `since`. If not, records its revision.
   * @param {RoomMessage & { room?: string }} message
   */
  #isRepeated({ room, revision, store }) {
    if (this.#since === undefined || store === false) return false;
    const cluster = this.#client?.welcome?.cluster;
    const last = this.#announced.get(room);
    if (last && last.cluster === cluster && revision <= last.revision) return true;

    this.#announced.set(room, { cluster, revision });
    return false;
  }

  /**
   * Keeps the React snapshot up to date with the handle's list of messages, which are those of one room or a user's
   * notifications.
   * @param {Room} handle
   */
  #followList(handle) {
    const list = (this.#list = handle.messageList());
    const copy = () => this.#set({ messages: list.messages, hasOlder: list.hasOlder, hasNewer: list.hasNewer });
    list.onChange(copy);
    copy();
    for (const type of /** @type {const} */ (["joined", "updated", "left"])) handle.on(type, () => this.#set({}));
  }

  /** @param {Unread} handle */
  #followCounts(handle) {
    handle.on("change", (counts) => this.#set({ counts }));
    this.#set({ counts: handle.counts });
  }

  /**
   * React resets a controlled input, and with it the caret, unless its value changes during the input event. So the
   * first write is published at once. That schedules a render, whose `read` includes the task's later writes.
   */
  #publishWrite() {
    if (this.#writes === "none") {
      this.#show();
      this.#writes = "published";
      queueMicrotask(() => {
        this.read();
        this.#notify();
      });
    } else {
      this.#writes = "deferred";
      for (const onChange of this.#state?.takeWatchers() ?? []) onChange();
    }
  }

  #readCause = () => {
    // `reconnectCause` is not part of the client's public types, so an application's test double may lack it.
    const cause = Object(this.#client).reconnectCause?.();
    // A refused token discards the values from before a pause. An expired one does not, because a new token usually
    // replaces it at once.
    if (cause?.code === "unauthenticated" && isRefusal(cause) && cause.field !== "exp") this.dropKept();
    if (cause?.message === this.#cause?.message) return;
    this.#cause = cause;
    this.#set({});
  };

  /** Publishes a new snapshot after missed events, because `truncated` can change without a message. */
  #onGap = () => this.#set({});

  /** @param {RollcallEvents["state"]} event */
  #onState = ({ state, code = "closed" }) => {
    // The client still calls a listener that was removed after the event was queued.
    if (!this.#handle) return;
    // A member's handle is about to report the exact error, such as a revocation. Leaving the room first would hide
    // that error from later calls.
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

  /** @param {RollcallError | null} error The failure of a call that is not final. */
  #report(error) {
    const client = Object(this.#client);
    this.#readCause();
    // If `getToken` fails only while the servers are unreachable, `client.reconnectCause()` returns nothing. The hook
    // then reports no token error, and shows only that it is reconnecting.
    const isOutage = client.welcome && client.state !== "connected" && client.reconnectCause && !this.#cause;
    const isTokenFailure = error?.code === "unauthenticated" && !isRefusal(error);
    this.#set({ error: isOutage && isTokenFailure ? null : error });
  }

  /** @param {RollcallError} error */
  #fail(error) {
    this.#detach();
    this.#next = { ...this.#next, status: "error", error };
    this.dropKept(error);
    this.#state?.end();
    this.#set({});
    // Open a new handle if the hook's list of rooms has changed since the failed attempt. The refusal may concern a
    // room that is no longer listed, or the last remaining room before another was added.
    if (isRefusal(error) && this.#rooms.hasUntriedRooms && !this.#isClosed && !this.#isPaused) this.#reopen();
  }

  #detach() {
    clearTimeout(this.#timers.restore);
    this.#rooms.detach();
    this.#client?.off("state", this.#onState);
    this.#client?.off("resync", this.#onGap);
    this.#list?.close();
    if (this.#state) this.#group?.detach(this.#state);
    this.#handle?.leave().catch(() => {}); // The session repeats a leave that failed.
    this.#handle = undefined;
  }

  /**
   * @param {"retry" | "restore"} timer
   * @param {number} ms
   * @param {() => void} work
   */
  #retryIn(timer, ms, work) {
    clearTimeout(this.#timers[timer]);
    if (!this.#isClosed) this.#timers[timer] = setTimeout(work, jitter(ms));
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
    this.#group?.update(this.#state);
    this.#publishNow();
  }

  /**
   * Publishes the snapshot, and also renders the hidden hooks, which have no subscription.
   * @param {RollcallError} [cause]
   */
  #publishReset(cause) {
    this.#publish();
    this.#host.onReset(cause);
  }

  #publishNow() {
    clearTimeout(this.#timers.publish);
    this.#timers.publish = undefined;
    this.#rooms.scheduleLost();
    if (!this.#isClosed) this.#recovery.check();
    this.#show();
  }

  #show() {
    const watchers = this.#state?.takeWatchers() ?? [];
    this.#takeSnapshot();
    this.#writes = "none";
    this.#notify();
    for (const onChange of watchers) onChange();
  }

  #takeSnapshot() {
    const awaitsState = this.#state?.phase === "waiting" && this.#next.status !== "error";
    if (!this.#isRestoring && !awaitsState) this.#kept = undefined;

    const cause = this.#next.status === "error" ? undefined : this.#cause;
    const error = cause ?? this.#next.error ?? lossesOf(this.#next).find(({ error }) => lacksToken(error))?.error;
    const current = {
      ...this.#next,
      members: this.#handle?.members ?? IDLE.members,
      truncated: this.#next.truncated || this.#hasGap,
      handle: this.#handle ?? null,
    };
    this.snapshot = {
      ...(this.#kept ?? current),
      ...((this.#kept || awaitsState) && { status: this.#kept ? "reconnecting" : "connecting", handle: null }),
      error: error ?? null,
      keys: this.#state?.snapshot() ?? NO_STATE,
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

/** @returns {Host} The host of a feed that no hook holds. */
const createHost = () => ({ writes: new Writes(), isHeld: () => false, onReset() {}, onForbidden() {} });

const CAUSE_EVENTS = /** @type {const} */ (["state", "error"]);
