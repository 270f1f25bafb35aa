// Follows a Yjs document and its subdocuments: passes their changes to the writer, and applies the stored updates.

import * as Y from "yjs";
import { failure } from "./arguments.js";
import { PREFIX, concatenate, subdocumentPrefix } from "./yjs_log.js";
import { findMissing } from "./yjs_plan.js";
import { isFormattingCleanup } from "./yjs_updates.js";

/** @import { Compactor } from "./yjs_compactor.js" */
/** @import { Stored, UpdateLog } from "./yjs_log.js" */
/** @import { Document } from "./yjs_plan.js" */
/** @import { Writer } from "./yjs_writer.js" */
/** @typedef {Document & { isOpen: boolean, isApplying: boolean, unobserve: () => void }} Followed A subdocument opens with its `load()`. */

export class Documents {
  #origin;
  #writer;
  #hasSubdocuments;
  #onError;
  /** @type {Map<Y.Doc, Followed>} */
  #followed = new Map();
  /** @type {{ log: UpdateLog, compactor: Compactor } | undefined} */
  #connection;
  /** @type {Map<string, Stored[]>} The updates of the commit that is arriving, by the prefixes that it changes. */
  #arrived = new Map();
  #keepsVersions = false;
  #isSynced = false;

  /**
   * @param {unknown} origin That of the transactions with stored updates.
   * @param {Writer} writer
   * @param {(error: unknown) => void} onError
   * @param {boolean} hasSubdocuments Whether to store them.
   */
  constructor(origin, writer, onError, hasSubdocuments = true) {
    this.#origin = origin;
    this.#writer = writer;
    this.#hasSubdocuments = hasSubdocuments;
    this.#onError = onError;
  }

  /**
   * @param {Y.Doc} doc
   * @param {string} prefix
   */
  follow(doc, prefix = PREFIX) {
    if (prefix === PREFIX) claim(doc);
    else if (!this.#hasSubdocuments || OWNERS.get(doc) === null || this.#followed.has(doc)) return;
    else OWNERS.set(doc, this);
    const cleanups = new WeakSet();
    /** @type {(transaction: Y.Transaction) => unknown} */
    const classify = (transaction) => followed.isApplying && isFormattingCleanup(transaction) && cleanups.add(transaction);
    /** @type {(update: Uint8Array, origin: unknown, doc: Y.Doc, transaction: Y.Transaction) => void} */
    const onUpdate = (update, _origin, _doc, transaction) => {
      if (followed.isOpen) this.#writer.add(followed, update, !cleanups.has(transaction));
      else this.#open(followed);
    };
    // Yjs next encodes the transaction if anyone listens, which for a load is the whole document.
    /** @type {(transaction: Y.Transaction) => unknown} */
    const listen = ({ origin }) => doc[origin === this.#origin ? "off" : "on"]("update", onUpdate);
    const unobserve = () => {
      doc.off("afterTransactionCleanup", listen);
      doc.off("afterTransaction", classify);
      doc.off("update", onUpdate);
      doc.off("subdocs", this.#onSubdocs);
    };
    /** @type {Followed} */
    const followed = { doc, prefix, isOpen: false, isApplying: false, unobserve };
    this.#followed.set(doc, followed);
    if (this.#keepsVersions) doc.gc = false;
    doc.on("afterTransaction", classify);
    doc.on("afterTransactionCleanup", listen);
    doc.on("subdocs", this.#onSubdocs);
    for (const subdoc of doc.subdocs) this.follow(subdoc, subdocumentPrefix(subdoc.guid));
    if (prefix === PREFIX || doc.shouldLoad || !isEmpty(doc)) this.#open(followed);
  }

  /**
   * @param {UpdateLog} log
   * @param {Compactor} compactor
   */
  connect(log, compactor) {
    this.#connection = { log, compactor };
    for (const followed of this.#opened()) {
      if (findMissing(log, followed).size > 0) this.#writer.restore(followed);
      this.#load(followed);
    }
  }

  disconnect() {
    this.#connection = undefined;
    this.#arrived.clear();
  }

  destroy() {
    for (const { unobserve } of this.#followed.values()) unobserve();
    this.#followed.clear();
  }

  /** Turns garbage collection off, so that whatever these documents write has its deleted content. */
  keepVersions() {
    if (this.#keepsVersions) return;
    this.#keepsVersions = true;
    for (const doc of this.#followed.keys()) doc.gc = false;
  }

  /** @param {boolean} isSynced Settles `whenSynced` and `whenLoaded`. */
  setSynced(isSynced) {
    this.#isSynced = isSynced;
    for (const { doc } of this.#opened()) this.#guard(() => doc.emit("sync", [isSynced, doc]));
  }

  /** Makes the writer compare the main document with the room. */
  restoreMain() {
    for (const followed of this.#opened(PREFIX)) this.#writer.restore(followed);
  }

  /**
   * @param {string} key
   * @param {unknown} value `undefined` for a deletion.
   */
  receive(key, value) {
    const { prefix, stored } = this.#connection?.log.record(key, value) ?? {};
    if (prefix === undefined) return;
    const updates = this.#arrived.get(prefix) ?? [];
    this.#arrived.set(prefix, updates);
    if (stored) updates.push(stored);
  }

  /** Applies what `receive` was given, at the end of a commit. */
  commit() {
    const connection = this.#connection;
    const arrived = [...this.#arrived];
    this.#arrived.clear();
    for (const [prefix, updates] of arrived) for (const followed of this.#opened(prefix)) this.#apply(followed, updates);
    const losses = connection?.log.takeLosses((prefix) => this.#opened(prefix).length > 0) ?? [];
    for (const followed of losses.flatMap((prefix) => this.#opened(prefix))) this.#writer.restore(followed);
  }

  /** @param {{ added: Set<Y.Doc>, removed: Set<Y.Doc>, loaded: Set<Y.Doc> }} change */
  #onSubdocs = ({ added, removed, loaded }) => {
    for (const doc of added) this.follow(doc, subdocumentPrefix(doc.guid));
    for (const doc of loaded) this.#open(this.#followed.get(doc));
    // The writer still saves their remaining edits.
    for (const doc of removed) this.unfollow(doc);
  };

  /** @param {Y.Doc} doc */
  unfollow(doc) {
    this.#followed.get(doc)?.unobserve();
    this.#followed.delete(doc);
    for (const subdoc of doc.subdocs) this.unfollow(subdoc);
  }

  /** @param {string} [prefix] */
  #opened(prefix) {
    return [...this.#followed.values()].filter((followed) => followed.isOpen && (prefix ?? followed.prefix) === followed.prefix);
  }

  /** @param {Followed | undefined} followed */
  #open(followed) {
    if (!followed || followed.isOpen) return;
    followed.isOpen = true;
    const { doc, prefix } = followed;
    const log = this.#connection?.log;
    // A subdocument that is loaded again has the client id of its previous instance, and must continue after its edits.
    const previous = this.#writer.unsaved.filter((other) => other.prefix === prefix);
    if (!isEmpty(doc) && (!log || findMissing(log, followed).size > 0)) this.#writer.add(followed, undefined, true);
    for (const other of previous) this.#guard(() => Y.applyUpdate(doc, Y.encodeStateAsUpdate(other.doc), this.#origin));
    this.#load(followed);
    if (this.#isSynced) this.#guard(() => doc.emit("sync", [true, doc]));
  }

  /** @param {Followed} followed */
  #load(followed) {
    if (this.#connection) this.#apply(followed, this.#connection.log.updates(followed.prefix));
  }

  /**
   * @param {Followed} followed
   * @param {Stored[]} updates
   */
  #apply(followed, updates) {
    const { doc } = followed;
    const held = heldBack(doc);
    followed.isApplying = true;
    if (updates.length > 0) this.#guard(() => doc.transact(() => updates.forEach((stored) => this.#applyOne(doc, stored)), this.#origin));
    followed.isApplying = false;
    if (!this.#connection) return;
    // What Yjs held back for lack of these updates may be from another provider, but now has this one's origin.
    if (heldBack(doc) < held && findMissing(this.#connection.log, followed).size > 0) this.#writer.restore(followed);
    this.#connection.compactor.check(followed);
  }

  /**
   * @param {Y.Doc} doc
   * @param {Stored} stored
   */
  #applyOne(doc, stored) {
    try {
      Y.applyUpdate(doc, concatenate(stored), this.#origin);
    } catch (cause) {
      stored.status = "invalid";
      this.#onError(failure("malformed", `cannot apply the update in the state key "${[...stored.parts.keys()][0]}": ${cause}`, cause));
    }
  }

  /** @param {() => void} action It runs the application's observers. */
  #guard(action) {
    try {
      action();
    } catch (cause) {
      this.#onError(failure("internal", `an observer of the document threw an exception: ${cause}`, cause));
    }
  }
}

/**
 * A subdocument with a room of its own may have other readers, so its parent's provider must stop storing it.
 * @param {Y.Doc} doc
 */
function claim(doc) {
  OWNERS.get(doc)?.unfollow(doc);
  OWNERS.set(doc, null);
}

/** @type {WeakMap<Y.Doc, Documents | null>} What follows each subdocument, or `null` if it has its own provider. */
const OWNERS = new WeakMap();

/** @param {Y.Doc} doc */
const isEmpty = (doc) => doc.store.clients.size === 0;

/**
 * The bytes of updates that wait for others.
 * @param {Y.Doc} doc
 */
const heldBack = ({ store }) => (store.pendingStructs?.update.length ?? 0) + (store.pendingDs?.length ?? 0);
