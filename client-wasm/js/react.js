// @ts-self-types="./react.d.ts"
// Entry of `rollcall-client/react`. Rendering has no side effects: connections and joins start in effects, so nothing
// happens on a server or in a render that React discards.
"use client";

import { createContext, createElement, useCallback, useContext, useEffect, useInsertionEffect, useMemo, useRef, useSyncExternalStore } from "react";
import { failure, readOptions, requestToken } from "./arguments.js";
import { Connection } from "./react_connection.js";
import { CONNECTING, IDLE, metaKey, revisionIn } from "./react_feed.js";

/** @import { FeedOptions, FeedState, NotificationOptions, RollcallProviderProps, RoomOptions, RoomState } from "rollcall-client/react" */
/** @import { Feed, Source } from "./react_feed.js" */

const Context = createContext(/** @type {Connection | null} */ (null));

/** @param {RollcallProviderProps} props */
export function RollcallProvider({ children, client, getToken, ...options }) {
  const latestGetToken = useLatest(getToken);
  const connection = useMemo(
    () => new Connection(client, { ...options, servers: options.servers ?? [], getToken: getToken && ((request) => latestGetToken.current && requestToken(latestGetToken.current, request)) }),
    [client, toKey(options), Boolean(getToken)],
  );
  useEffect(() => connection.subscribe(() => {}), [connection]);
  // Signing in usually renders the provider again.
  useEffect(() => connection.checkSignIn());
  return createElement(Context.Provider, { value: connection }, children);
}

export function useRollcall() {
  const connection = useConnection();
  return useSyncExternalStore(connection.subscribe, () => connection.client, () => null);
}

/**
 * @param {string | null | undefined} room
 * @param {RoomOptions} [options]
 * @returns {RoomState}
 */
export function useRoom(room, options) {
  // An invalid `meta` is reported as `error`, so it must not be checked while rendering.
  const meta = options?.meta;
  /** @type {RoomOptions} */
  const { as, history = 0, device, keepOnReload = false, state = false, onMessage } = readOptions("useRoom", meta ? { ...options, meta: undefined } : options, ROOM_OPTIONS);
  const source = room === null || room === undefined ? null : { room, as, history, device, keepOnReload, state };
  const { snapshot, find, retry } = useFeed(source, onMessage);
  useEffect(() => {
    if (meta) find()?.setMeta(meta);
  }, [find, metaKey(meta)]);

  const actions = useMemo(() => {
    const handle = async () => (await mounted(find)).handle();
    return /** @type {Omit<RoomState, keyof typeof snapshot | "retry" | "revisionOf">} */ ({
      send: async (data, options) => (await mounted(find)).send(data, options),
      update: async (registration) => (await mounted(find)).update(registration),
      history: async (page) => (await handle()).history(page),
      editMessage: async (revision, data, options) => (await handle()).edit(revision, data, options),
      deleteMessage: async (revision) => (await handle()).delete(revision),
      async setState(key, value, options) {
        const { state } = await handle();
        if (value !== undefined) return state.set(key, value, options);
        // A deletion ignores the lifetime, so that one options object can serve both cases.
        const others = { ...options };
        delete others.ttl_s;
        delete others.ephemeral;
        return state.delete(key, others);
      },
      appendState: async (key, text, options) => (await handle()).state.append(key, text, options),
      commit: async (commit) => (await handle()).state.commit(commit),
    });
  }, [find]);
  const revisionOf = useCallback((/** @type {string} */ key) => revisionIn(snapshot.state, key), [snapshot.state]);
  return useMemo(() => ({ ...snapshot, ...actions, revisionOf, retry }), [snapshot, actions, revisionOf, retry]);
}

/** @param {() => Feed | undefined} find */
async function mounted(find) {
  // A child's effect runs before its parent has subscribed.
  await undefined;
  const found = find();
  if (!found) throw failure("not_owner", "the hook is not in this room: the room is null or has changed, or the component was unmounted");
  return found;
}

/**
 * @param {NotificationOptions} [options]
 * @returns {FeedState}
 */
export function useNotifications(options) {
  /** @type {NotificationOptions} */
  const { history = 0, user, onMessage } = readOptions("useNotifications", options, ["history", "user", "onMessage"]);
  const { snapshot: { messages, truncated, status, error }, find, retry } = useFeed({ history, user }, onMessage);
  const deleteMessage = useCallback(async (/** @type {number} */ revision) => (await (await mounted(find)).handle()).delete(revision), [find]);
  return useMemo(() => ({ messages, truncated, status, error, deleteMessage, retry }), [messages, truncated, status, error, deleteMessage, retry]);
}

/**
 * Subscribes to the feed that all components with an equal source share.
 * @param {Source | null} source
 * @param {FeedOptions["onMessage"]} onMessage
 */
function useFeed(source, onMessage) {
  const connection = useConnection();
  const key = toKey(source);
  const find = useCallback(() => connection.find(key), [connection, key]);
  const latest = useLatest({ connection, key, onMessage });
  const subscribe = useCallback(
    (/** @type {() => void} */ onChange) => {
      if (!source) return () => {};
      // After a transition, React unsubscribes some time after it has committed the next room's handler.
      const isCurrent = () => latest.current.connection === connection && latest.current.key === key;
      return connection.feed(key, source).subscribe({ onChange, onMessage: (message) => isCurrent() && latest.current.onMessage?.(message) });
    },
    [connection, key],
  );
  const initial = source ? CONNECTING : IDLE;
  const snapshot = useSyncExternalStore(subscribe, () => find()?.snapshot ?? initial, () => initial);
  return { snapshot, find, retry: useCallback(() => find()?.retry(), [find]) };
}

function useConnection() {
  const connection = useContext(Context);
  if (!connection) throw new Error("rollcall: this hook needs a provider; wrap the component in <RollcallProvider servers={[…]}>");
  return connection;
}

/**
 * A ref to the value of the last committed render.
 * @template T
 * @param {T} value
 */
function useLatest(value) {
  const ref = useRef(value);
  useInsertionEffect(() => {
    ref.current = value;
  });
  return ref;
}

/**
 * Makes options comparable by value, so that they can be written inline. Names may be bigints.
 * @param {unknown} options
 */
const toKey = (options) => JSON.stringify(options, (_, value) => (typeof value === "bigint" ? String(value) : value));

const ROOM_OPTIONS = ["as", "history", "meta", "device", "keepOnReload", "state", "onMessage"];
