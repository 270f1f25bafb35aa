// Reads, changes and seeds a Yjs document over HTTP, for back ends. It follows the same rules as an editor, in log.js.

import * as Y from "yjs";
import { describe, failure, invalid, toName } from "../arguments.js";
import { Documents } from "./documents.js";
import { LOCK_TTL_S, SEED, UpdateLog } from "./log.js";
import { planCompaction, planDifference } from "./plan.js";
import { RemoteState } from "./server_state.js";

/** @import { Failure } from "../arguments.js" */
/** @import { Write } from "./log.js" */
/** @import { Document } from "./plan.js" */
/** @import { Api } from "./server_state.js" */

/**
 * @param {Api} api
 * @param {string} room
 */
export async function readDocument(api, room) {
  return (await StoredDocument.read(api, checkTarget(api, room))).doc;
}

/**
 * @param {Api} api
 * @param {string} room
 * @param {(doc: Y.Doc) => unknown} change
 */
export async function changeDocument(api, room, change) {
  const name = checkTarget(api, room);
  checkCallback("change", change);
  const stored = await StoredDocument.read(api, name);
  await change(stored.doc);
  const writes = stored.plan();
  if (writes.length === 0) return stored.doc;
  await retryConflicts(() => stored.write(writes));
  // The change is stored, so its caller must see no failure. The next writer compacts instead.
  await stored.compact().catch(() => {});
  return stored.doc;
}

/**
 * No condition can say that a prefix has no keys. So a seed finds or sets `SEED` before it checks for a document, and
 * requires that key, which every first write deletes.
 * @param {Api} api
 * @param {string} room
 * @param {(doc: Y.Doc) => unknown} fill
 */
export async function seedDocument(api, room, fill) {
  const name = checkTarget(api, room);
  checkCallback("fill", fill);
  const empty = await StoredDocument.read(api, name);
  if (empty.exists) return false;
  await fill(empty.doc);
  const writes = empty.plan();
  if (writes.length === 0) throw invalid("fill", "must add content to the document that it is given, but left it empty");
  return retryConflicts(async () => {
    const revision = await claimSeed(api, name);
    const stored = await StoredDocument.read(api, name);
    if (stored.exists) return false;
    stored.state.conditions = [{ key: SEED, revision }];
    await stored.write(writes);
    return true;
  });
}

/** A document as the room had it, and the edits that were made to it since. */
class StoredDocument {
  doc = new Y.Doc();
  state;
  #log;
  /** @type {Set<Document>} */
  #changed = new Set();

  /**
   * @param {Api} api
   * @param {string} room
   */
  static async read(api, room) {
    return new StoredDocument(await RemoteState.read(api, room));
  }

  /** @param {RemoteState} state */
  constructor(state) {
    this.state = state;
    const log = (this.#log = new UpdateLog(/** @type {any} */ (state)));
    state.onChange = (key, value) => log.record(key, value);
    /** @type {unknown} */
    let first;
    /** @type {any} Collects what a provider's writer would send. */
    const writer = { unsaved: [], add: (/** @type {Document} */ document) => this.#changed.add(document), restore() {} };
    // An error that is thrown here comes back as that of an observer.
    const documents = new Documents(this, writer, (error) => {
      throw (first ??= error);
    });
    if (log.keepsVersions) documents.keepVersions();
    documents.connect(log, /** @type {any} */ ({ check() {} }));
    documents.setSynced(true);
    documents.follow(this.doc);
  }

  get exists() {
    return this.#log.exists;
  }

  /** The main document comes last, because its last part ends a seed. */
  plan() {
    const writes = [...this.#changed].flatMap((document) => planDifference(this.#log, document, false) ?? []);
    return writes.sort((a, b) => b.prefix.length - a.prefix.length);
  }

  /** @param {Write[]} writes */
  write(writes) {
    return this.#log.write(writes, () => false);
  }

  /** Takes one step for each changed document, because a document may have no editor that does. */
  async compact() {
    for (const document of this.#log.isLocked ? [] : this.#changed) {
      const write = planCompaction(this.#log, document, true);
      if (write) await this.write([write]);
    }
  }
}

/**
 * Returns the revision of `SEED`. Concurrent seeds share it, so that the first one to write wins.
 * @param {Api} api
 * @param {string} room
 */
async function claimSeed(api, room) {
  const [entry] = (await api.getState({ room, prefix: SEED, limit: 1 })).entries;
  if (entry?.key === SEED) return entry.revision;
  const commit = { conditions: [{ room, key: SEED, revision: 0 }], changes: [{ room, key: SEED, set: true, ttl_s: PATIENCE_S }] };
  return (await api.commit(commit)).revisions[0];
}

/**
 * @template T
 * @param {() => Promise<T>} attempt
 */
async function retryConflicts(attempt) {
  const deadline = Date.now() + PATIENCE_S * 1000;
  for (let pauseMs = 50; ; pauseMs = Math.min(2 * pauseMs, MAX_PAUSE_MS)) {
    try {
      return await attempt();
    } catch (error) {
      if (/** @type {Failure} */ (error).code !== "conflict") throw error;
      if (Date.now() > deadline) throw failure("conflict", `other writers kept the document busy for ${PATIENCE_S} s; the write was not completed, try again`, error);
    }
    await new Promise((resolve) => setTimeout(resolve, pauseMs * (0.5 + Math.random())));
  }
}

/**
 * @param {Api} api
 * @param {unknown} room
 */
function checkTarget(api, room) {
  if (typeof api?.getState !== "function" || typeof api.commit !== "function") throw invalid("api", `must be a RollcallServer, got ${describe(api)}`);
  return toName("room", room);
}

/**
 * @param {string} field
 * @param {unknown} value
 */
function checkCallback(field, value) {
  if (typeof value !== "function") throw invalid(field, `must be a function such as (doc) => …, got ${describe(value)}`);
}

/** Outlasts the lock of a writer that has died. */
const PATIENCE_S = 4 * LOCK_TTL_S;
const MAX_PAUSE_MS = 1000;
