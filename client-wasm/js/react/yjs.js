// The hook that shares a Yjs document and its provider between components.
"use client";

import { useEffect, useMemo, useSyncExternalStore } from "react";
import { YjsProvider } from "rollcall-client/yjs";
import * as Y from "yjs";
import { readOptions } from "../arguments.js";
import { toKey, useConnection } from "./context.js";

/** @import { CommitError, Room } from "rollcall-client" */
/** @import { YjsHookOptions, YjsState } from "rollcall-client/react-yjs" */
/** @import { Connection } from "./connection.js" */
/** @import { Feed, Source } from "./feed.js" */

/**
 * @param {string | null | undefined} room
 * @param {YjsHookOptions} [options]
 * @returns {YjsState}
 */
export function useYjs(room, options) {
  const connection = useConnection();
  /** @type {YjsHookOptions} */
  const { as, device, readOnly = false, ...providerOptions } = readOptions("useYjs", options, ["as", "device", "readOnly", "connect", "keepVersions", "subdocuments"]);
  // This equals the source of `useRoom(room, { as, device, state: true })`, so both hooks share a handle.
  const source = room === null || room === undefined ? null : { room, as, history: 0, device, keepOnReload: false, state: true };
  const store = useMemo(() => new DocumentStore(connection, source, { ...providerOptions, readOnly }), [connection, toKey([source, providerOptions])]);
  useEffect(() => void store.setReadOnly(readOnly), [store, readOnly]);
  return useSyncExternalStore(store.subscribe, () => store.snapshot, () => store.initial);
}

/** One hook's document. It opens with the first subscription, and closes after the last once its edits are stored. */
class DocumentStore {
  /** @type {YjsState} */
  initial;
  /** @type {YjsState} */
  snapshot;

  #connection;
  #source;
  #options;
  /** @type {(() => void) | undefined} */
  #onChange;
  /** @type {Feed | undefined} */
  #feed;
  /** @type {(() => void)[]} */
  #releases = [];
  /** @type {Room | undefined} The handle of `#provider`. */
  #handle;
  /** @type {YjsProvider | null} */
  #provider = null;
  /** @type {CommitError | null} */
  #error = null;

  /**
   * @param {Connection} connection
   * @param {Source | null} source
   * @param {Omit<YjsHookOptions, "as" | "device">} options
   */
  constructor(connection, source, options) {
    this.#connection = connection;
    this.#source = source;
    this.#options = options;
    const retry = () => this.#feed?.retry();
    this.snapshot = this.initial = { doc: null, provider: null, status: source ? "connecting" : "idle", saved: true, error: null, retry };
  }

  /** @param {() => void} onChange */
  subscribe = (onChange) => {
    this.#onChange = onChange;
    if (this.#source && !this.#feed) this.#open(this.#source);
    return () => {
      this.#onChange = undefined;
      // StrictMode subscribes again at once, and an editor may still edit in its own cleanup.
      setTimeout(() => this.#closeWhenSaved());
    };
  };

  /** @param {boolean} readOnly */
  async setReadOnly(readOnly) {
    this.#options.readOnly = readOnly;
    const provider = this.#provider;
    // A read-only provider would no longer save the earlier edits. A refusal reaches `error`.
    if (readOnly && provider?.readOnly === false && !provider.saved) await provider.flush().catch(() => {});
    if (provider && readOnly === this.#options.readOnly) provider.readOnly = readOnly;
  }

  /** @param {Source} source */
  #open(source) {
    this.#feed = this.#connection.feed(toKey(source), source);
    this.#releases = [
      // Keeps the client open for the last edits, also if RollcallProvider unmounts with the hook.
      this.#connection.subscribe(() => {}),
      this.#feed.subscribe({ onChange: this.#update, onMessage() {} }),
    ];
    this.#update();
  }

  async #closeWhenSaved() {
    while (!this.#onChange && this.#provider?.saved === false && !this.#provider.readOnly) {
      try {
        // An editor may have disconnected the provider in its cleanup.
        this.#provider.connect();
        await this.#provider.flush();
      } catch (error) {
        if (!this.#onChange) console.error("rollcall: useYjs() was unmounted with edits that cannot be saved", error);
        break;
      }
    }
    if (this.#onChange) return;
    for (const release of this.#releases.splice(0)) release();
    this.#feed = undefined;
    this.#discard();
  }

  #update = () => {
    const feed = this.#feed?.snapshot;
    if (feed?.handle && feed.handle !== this.#handle) this.#attach(feed.handle);
    const provider = this.#provider;
    const next = {
      ...this.initial,
      ...(provider && { doc: provider.doc, provider, saved: provider.saved }),
      ...(feed && { status: feed.status, error: feed.error ?? this.#error }),
    };
    if (Object.entries(next).every(([field, value]) => Reflect.get(this.snapshot, field) === value)) return;
    this.snapshot = /** @type {YjsState} */ (next);
    this.#onChange?.();
  };

  /**
   * After `retry()`, the new provider takes over the document, and saves the edits that the old one could not.
   * @param {Room} handle
   */
  #attach(handle) {
    const doc = this.#provider?.doc ?? new Y.Doc();
    this.#provider?.destroy();
    const provider = (this.#provider = new YjsProvider(handle, doc, this.#options));
    if (!this.#handle) this.#connection.client?.on("userchanged", this.#discard);
    this.#handle = handle;
    this.#error = null;
    /** @param {CommitError | null} error */
    const report = (error) => {
      if (provider === this.#provider) this.#error = error;
      this.#update();
    };
    provider.on("error", report);
    provider.on("saved", (isSaved) => report(isSaved ? null : this.#error));
  }

  /** Also runs for a new user, who must neither see nor save the previous user's document. */
  #discard = () => {
    this.#connection.client?.off("userchanged", this.#discard);
    this.#provider?.doc.destroy();
    this.#handle = undefined;
    this.#provider = this.#error = null;
    this.#update();
  };
}
