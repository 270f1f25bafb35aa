// The hook that shares a Yjs document and its provider between components.
"use client";

import { useEffect, useInsertionEffect, useMemo, useReducer, useSyncExternalStore } from "react";
import { YjsProvider } from "rollcall-client/yjs";
import * as Y from "yjs";
import { describe, invalid, readOptions } from "../common/arguments.js";
import { CAN_HIDE, toKey, useConnection } from "./context.js";
import { hasValues } from "./snapshot.js";
import { DocOwnership } from "./yjs_ownership.js";

/** @import { CommitError, Rollcall, Room } from "rollcall-client" */
/** @import { OfflineYjsOptions, OfflineYjsState, YjsHookOptions } from "rollcall-client/react-yjs" */
/** @import { Failure } from "../common/arguments.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Feed } from "./feed.js" */
/** @import { Source } from "./source.js" */

/**
 * @param {string | null | undefined} room
 * @param {OfflineYjsOptions} [options]
 * @returns {OfflineYjsState}
 */
export function useYjs(room, options) {
  const connection = useConnection();
  /** @type {OfflineYjsOptions} */
  const {
    as,
    device,
    presence = true,
    readOnly = false,
    doc,
    immediate = false,
    ...providerOptions
  } = readOptions("useYjs", options, OPTIONS);
  if (doc !== undefined && !(doc instanceof Y.Doc)) {
    throw invalid("doc", `must be a Y.Doc from the application's only copy of yjs, got ${describe(doc)}`);
  }
  if (typeof immediate !== "boolean") throw invalid("immediate", `must be true or false, got ${describe(immediate)}`);
  // This equals the source of `useRoom(room, { as, device, presence, state: true })`, so both hooks share a handle.
  const source =
    room === null || room === undefined || options?.doc === null
      ? null
      : { room, as, history: 0, device, keepOnReload: false, state: true, ...(presence !== true && { presence }) };
  const create = () => new DocumentStore(connection, source, { ...providerOptions, readOnly }, doc ?? immediate);
  const store = useMemo(create, [connection, doc, toKey([source, providerOptions, immediate])]);
  useEffect(() => void store.setReadOnly(readOnly), [store, readOnly]);
  // The document is held in an insertion effect, because React's `<Activity>` ends all other kinds of effect when it
  // hides a component.
  const [, render] = useReducer((count) => count + 1, 0);
  useInsertionEffect(() => (CAN_HIDE ? store.hold(render) : undefined), [store]);
  return useSyncExternalStore(
    store.subscribe,
    () => store.snapshot,
    () => store.initial,
  );
}

const DENIALS = ["forbidden", "unauthenticated"];
const OPTIONS = [
  "as",
  "device",
  "presence",
  "doc",
  "immediate",
  "readOnly",
  "connect",
  "keepVersions",
  "subdocuments",
  "awarenessInterval",
];

/**
 * One hook's document. It opens with the first subscription, and closes after the last once its edits are stored. A
 * hidden hook then keeps it for as long as the feed keeps its values.
 */
class DocumentStore {
  /** @type {OfflineYjsState} */
  initial;
  /** @type {OfflineYjsState} */
  snapshot;

  #connection;
  #source;
  #options;
  /** Returns the Yjs document to use until the room is joined: the application's own, a new one, or null. */
  #earlyDoc;
  /** @type {DocOwnership | undefined} Only the application's own document has one. */
  #ownership;
  /** @type {Failure | undefined} Why that document is not used. */
  #refusal;
  /** @type {Y.Doc | null} */
  #doc;
  #hasEarlyEdits = false;
  /** @type {Rollcall | undefined} */
  #client;
  /** @type {((value?: unknown) => void) | undefined} Ends the wait of `#closeWhenSaved` for a change. */
  #wake;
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
  #isHeld = false;
  /**
   * Whether the Yjs provider (`#provider`) was kept from before the hook's component was hidden. Such a provider saves
   * no edits.
   */
  #isKept = false;

  /**
   * @param {Connection} connection
   * @param {Source | null} source
   * @param {Omit<YjsHookOptions, "as" | "device" | "presence">} options
   * @param {Y.Doc | boolean} early The application's document, or whether to create one at once.
   */
  constructor(connection, source, options, early) {
    this.#connection = connection;
    this.#source = source;
    this.#options = options;
    const own = source && early instanceof Y.Doc ? early : null;
    this.#ownership = own ? DocOwnership.of(own) : undefined;
    this.#refusal = this.#ownership?.check(source?.room);
    this.#earlyDoc = () => own ?? (source && early ? new Y.Doc({ gc: !options.keepVersions }) : null);
    this.#doc = this.#earlyDoc();
    const retry = () => (this.#feed ? this.#feed.retry() : void (this.isMounted && this.#open()));
    this.snapshot = this.initial = {
      doc: null,
      provider: null,
      status: source ? "connecting" : "idle",
      saved: true,
      error: null,
      retry,
    };
    this.#update();
  }

  get isMounted() {
    return this.#onChange !== undefined;
  }

  get #hasKeptEdits() {
    return this.#isKept && this.#provider?.saved === false && !this.#provider.readOnly;
  }

  /** @param {() => void} onChange */
  subscribe = (onChange) => {
    this.#onChange = onChange;
    this.#open();
    return () => {
      this.#onChange = undefined;
      // StrictMode subscribes again at once, and an editor may still edit in its own cleanup.
      setTimeout(() => this.#closeWhenSaved());
    };
  };

  /** @param {() => void} render Renders the hook, also while it is hidden. */
  hold(render) {
    // A document that the application has passed in (`#ownership`) need not be held while the hook is hidden, because
    // the application keeps it.
    if (!this.#source || this.#ownership) return undefined;
    this.#isHeld = true;
    const release = this.#connection.hold([toKey(this.#source)], (cause) => {
      if (!this.#isKept) return;
      // Keep a document with unsaved edits after an error, because the hook's `retry()` can still save them. The
      // exception is an error that means that the user has lost access.
      const awaitsRetry = this.isMounted && this.#hasKeptEdits && cause && !DENIALS.includes(cause.code);
      if (!hasValues(this.#feed?.snapshot) && !awaitsRetry) this.#discardAndWait();
      this.#update();
      render();
    });
    return () => {
      this.#isHeld = false;
      release();
      if (this.#isKept && this.#releases.length === 0) setTimeout(() => this.#closeWhenSaved());
    };
  }

  /** @param {boolean} readOnly */
  async setReadOnly(readOnly) {
    this.#options.readOnly = readOnly;
    const provider = this.#provider;
    // Save the pending edits first, because the provider would not save them once it is read-only. A rejection is
    // ignored here, because a server's refusal is reported in the hook's `error`.
    if (readOnly && provider?.readOnly === false && !provider.saved) await provider.flush().catch(() => {});
    if (provider && readOnly === this.#options.readOnly) provider.readOnly = readOnly;
  }

  /** Leaves the room. The provider sends its remaining edits once. */
  close() {
    this.#discard();
    this.#unsubscribe();
    this.#feed = undefined;
    if (this.#ownership?.holder === this) this.#ownership.holder = undefined;
    this.#update();
  }

  #pause() {
    this.#isKept = true;
    this.#provider?.disconnect();
    this.#handle = undefined;
    this.#unsubscribe();
  }

  #unsubscribe() {
    for (const release of this.#releases.splice(0)) release();
    this.#client?.off("userchanged", this.#onUserChanged);
    this.#client = undefined;
  }

  #open() {
    const source = this.#source;
    if (!source || this.#releases.length > 0) return;
    this.#refusal = this.#ownership?.take(this, source.room);
    if (this.#refusal) return this.#update();
    this.#feed = this.#connection.feed(toKey(source), source);
    this.#releases = [
      // Keeps the client open for the last edits, also if RollcallProvider unmounts with the hook.
      this.#connection.subscribe(this.#update),
      this.#feed.subscribe({ hook: this, isMounted: () => this.isMounted, onChange: this.#update, onMessage() {} }),
    ];
    this.#doc?.on("update", this.#onEarlyUpdate);
    this.#update();
  }

  async #closeWhenSaved() {
    while (!this.isMounted && this.#awaitsJoin) await new Promise((resolve) => (this.#wake = resolve));
    while (!this.isMounted && this.#provider?.saved === false && !this.#provider.readOnly) {
      if (this.#isKept && this.#isHeld) break;
      try {
        // An editor may have disconnected the provider in its cleanup.
        this.#provider.connect();
        await this.#provider.flush();
      } catch (error) {
        // Log that the edits are lost, unless `#feed` is unset. In that case, another hook has taken the document over.
        if (!this.isMounted && this.#feed) {
          console.error("rollcall: useYjs() was unmounted with edits that cannot be saved", error);
        }
        break;
      }
    }
    if (this.isMounted) return;
    if (this.#isHeld && this.#provider && hasValues(this.#feed?.snapshot)) return this.#pause();
    if (this.#hasEarlyEdits && !this.#provider && !this.#ownership && !this.#options.readOnly) {
      console.warn(
        "rollcall: useYjs() was unmounted before it had joined the room; its edits are lost unless a local provider such as y-indexeddb has them",
      );
    }
    this.close();
  }

  /**
   * Whether unsaved edits should wait for the room to be joined. They do not if the client has never connected: it
   * could not notice a change of user, and so might save the edits under the next user's identity.
   */
  get #awaitsJoin() {
    return (
      (this.#isKept ? !this.#provider?.saved : !this.#provider && !this.snapshot.saved) &&
      this.snapshot.status !== "error" &&
      !this.#options.readOnly &&
      Boolean(this.#client?.welcome)
    );
  }

  #update = () => {
    const feed = this.#feed?.snapshot;
    const { client } = this.#connection;
    const isOpen = this.#releases.length > 0;
    if (isOpen && client && !this.#client) {
      this.#ownership?.follow(client, false);
      (this.#client = client).on("userchanged", this.#onUserChanged);
    }
    if (isOpen && feed?.handle && feed.handle !== this.#handle && !this.#refusal) this.#attach(feed.handle);
    const doc = this.#doc;
    const provider = this.#provider;
    const error = this.#refusal;
    const next = {
      ...this.initial,
      // Until the room is joined, any content may be an edit that the cluster lacks.
      ...(doc && !error && { doc, provider, saved: provider?.saved ?? doc.store.clients.size === 0 }),
      ...(feed && { status: feed.status, error: feed.error ?? this.#error }),
      ...(error && { status: "error", error }),
    };
    this.#wake?.();
    if (Object.entries(next).every(([field, value]) => Reflect.get(this.snapshot, field) === value)) return;
    this.snapshot = /** @type {OfflineYjsState} */ (next);
    this.#onChange?.();
  };

  /** @type {(update: Uint8Array, origin: unknown, doc: Y.Doc, transaction: Y.Transaction) => void} */
  #onEarlyUpdate = (_update, _origin, _doc, { local }) => {
    this.#hasEarlyEdits ||= local;
    // An editor may change the document while React renders it.
    queueMicrotask(this.#update);
  };

  /**
   * After `retry()`, the new provider takes over the document, and saves the edits that the old one could not.
   * @param {Room} handle
   */
  #attach(handle) {
    if (this.#client) this.#ownership?.follow(this.#client, true);
    this.#refusal = this.#ownership?.check(this.#source?.room);
    if (this.#refusal) return;
    const doc = (this.#doc ??= new Y.Doc());
    doc.off("update", this.#onEarlyUpdate);
    this.#provider?.destroy();
    const provider = (this.#provider = new YjsProvider(handle, doc, this.#options));
    this.#handle = handle;
    this.#isKept = false;
    this.#error = null;
    /** @param {CommitError | null} error */
    const report = (error) => {
      if (provider === this.#provider) this.#error = error;
      this.#update();
    };
    provider.on("error", report);
    provider.on("saved", (isSaved) => report(isSaved ? null : this.#error));
  }

  /** A new user must neither see nor save the previous user's document. */
  #onUserChanged = () => this.#discardAndWait();

  #discardAndWait() {
    this.#discard();
    this.#refusal = this.#ownership?.check(this.#source?.room);
    this.#doc?.on("update", this.#onEarlyUpdate);
    this.#update();
  }

  #discard() {
    if (this.#hasKeptEdits) {
      console.warn("rollcall: useYjs() could not rejoin its room as the same user; its unsaved edits are lost");
    }
    this.#doc?.off("update", this.#onEarlyUpdate);
    if (this.#ownership) this.#provider?.destroy();
    else this.#doc?.destroy();
    this.#doc = this.#earlyDoc();
    this.#handle = undefined;
    this.#provider = this.#error = null;
    this.#hasEarlyEdits = this.#isKept = false;
  }
}
