// Keeps consistent the copies of one room's state that React renders for one member. Each copy belongs to a feed (the
// store around one handle) with its own subscription, so a commit reaches the copies at different times. They are
// therefore updated together, once their handles have received the same commits.

import { IS_RESUMING, PENDING_COMMITS } from "../common/handle.js";
import { nameOf } from "./source.js";
import { StateCopy, keysOf } from "./state_copy.js";

/** @import { Rollcall, Room } from "rollcall-client" */
/** @import { CommitListener, PendingCommits } from "../common/changes.js" */
/** @import { Write } from "./writes.js" */
/**
 * How a copy's feed is notified. The feed must call `update` soon after `onOutdated`, and must publish its snapshot at
 * once after `onUpdate` or `onWrite`.
 * @typedef {{ onOutdated: () => void, onUpdate: () => void, onWrite: () => void }} Listener
 */
/** @typedef {{ onCommit: (sender: StateCopy, request: Parameters<CommitListener>) => void, onEmpty: () => void }} Owner */

export class StateGroup {
  /** @type {Map<string, Write[]>} The unanswered writes by key, oldest first. */
  writes = new Map();
  /** @type {Set<Write>} The unanswered writes that were shown as pending before they were sent. */
  delayed = new Set();

  #owner;
  /** @type {Map<StateCopy, Listener>} */
  #copies = new Map();
  /** @type {Map<StateCopy, Room>} */
  #handles = new Map();
  /** @type {Rollcall | undefined} */
  #client;
  /** Counts the handles' state events and the client's reconnects. */
  #changes = 0;
  /** The value of `#changes` when `#fence` last finished waiting for whole commits. */
  #fenced = 0;
  #isFencing = false;
  /** Resolves when `#fence` may send its next ping. */
  #nextFence = Promise.resolve();
  #reconnects = 0;
  /** @type {ReturnType<typeof setTimeout> | undefined} Set while changes are held back. */
  #timer;

  /** @param {Owner} owner */
  constructor(owner) {
    this.#owner = owner;
  }

  /**
   * @param {unknown} prefixes The option `statePrefixes`. The feed reports an invalid one.
   * @param {Listener} listener
   */
  createCopy(prefixes, listener) {
    const copy = new StateCopy(Array.isArray(prefixes) ? prefixes.map(nameOf) : [""], this);
    this.#copies.set(copy, listener);
    return copy;
  }

  /** @param {StateCopy} copy */
  deleteCopy(copy) {
    this.#copies.delete(copy);
    if (this.#copies.size === 0) clearTimeout(this.#timer);
    this.#checkEmpty();
  }

  /**
   * @param {StateCopy} copy
   * @param {Room} handle
   * @param {Rollcall} client
   */
  attach(copy, handle, client) {
    const { state } = handle;
    const isAttached = () => copy.source === state;
    copy.source = state;
    this.#handles.set(copy, handle);
    this.#setClient(client);

    const commits = commitsOf(copy);
    commits?.observe((...request) => isAttached() && this.#owner.onCommit(copy, request));
    const requests = [...this.writes.values()].flat().map(({ commit }) => commit.request);
    for (const request of new Set(requests)) if (request) commits?.show(...request);

    handle.on("state", () => this.#changes++);
    state.optimistic.onChange(({ keys, cause }) => {
      if (!isAttached()) return;
      copy.outdate(keys);
      // If the room's state has several copies, `addWrites` shows a local write in all of them together. So in that
      // case, as for any change that is not a local write, only mark this copy as outdated.
      if (cause !== "write" || (commits && this.#copies.size > 1)) return this.#copies.get(copy)?.onOutdated();
      // If this is the room's only copy of the state, update it directly. It need not be compared with other copies,
      // and this code runs for each write of a burst.
      if (this.#copies.size === 1 && copy.phase === "live") copy.update();
      else this.update(copy);
      this.#copies.get(copy)?.onWrite();
    });
  }

  /** @param {StateCopy} copy */
  detach(copy) {
    copy.pause();
    if (!this.#handles.delete(copy)) return;
    if (this.#handles.size === 0) this.#setClient(undefined);
    // The other copies may have been held back until this one agreed with them, so let them update.
    for (const [other, listener] of this.#copies) {
      if (other.source && (other.phase === "waiting" || other.outdated.size > 0)) listener.onOutdated();
    }
  }

  /** @param {string} key */
  findLive(key) {
    return [...this.#handles.keys()].find((copy) => copy.phase === "live" && copy.follows(key));
  }

  /**
   * @param {Write[]} writes The writes of one commit.
   * @param {StateCopy} [sender] The copy whose handle sends them.
   */
  addWrites(writes, sender) {
    for (const write of writes) {
      const queue = this.writes.get(write.key) ?? [];
      queue.push(write);
      this.writes.set(write.key, queue);
      if (!write.commit.isSent) this.delayed.add(write);
    }
    if (sender && this.#copies.has(sender) && this.#copies.size === 1) return;

    // Update the live copies first, because a waiting copy reads its values from them.
    const copies = [...this.#copies.keys()].filter((copy) => writes.some(({ key }) => copy.follows(key)));
    copies.sort((a, b) => Number(b.phase === "live") - Number(a.phase === "live"));
    for (const copy of copies) for (const write of writes) if (copy.follows(write.key)) copy.showWrite(write);
    for (const copy of copies) this.#copies.get(copy)?.onWrite();
  }

  /**
   * Shows a commit that one handle has sent as pending in the group's other handles. Each of them detects by itself
   * when its own state includes the commit.
   * @param {Parameters<CommitListener>} request
   * @param {StateCopy} sender
   */
  mirror(request, sender) {
    for (const copy of this.#handles.keys()) if (copy !== sender) commitsOf(copy)?.show(...request);
  }

  /**
   * @param {Write[]} writes The writes of one commit.
   * @param {"applied" | "failed"} outcome
   */
  endWrites(writes, outcome) {
    for (const write of writes) {
      const queue = this.writes.get(write.key) ?? [];
      if (queue.includes(write)) queue.splice(queue.indexOf(write), 1);
      if (queue.length === 0) this.writes.delete(write.key);
      this.delayed.delete(write);
    }

    for (const [copy, listener] of this.#copies) {
      for (const write of writes) copy.recordOutcome(write, outcome);
      // Skip a copy that is following its handle if the commit was passed to the handles (`commit.request` is set).
      // That copy's own handle reports when the commit is no longer pending.
      if (copy.phase === "live" && writes[0].commit.request) continue;
      const followed = writes.filter(({ key }) => copy.follows(key));
      for (const write of followed) copy.endWrite(write, outcome);
      if (followed.length > 0) listener.onOutdated();
    }
    this.#checkEmpty();
  }

  /**
   * Updates the copies that need not wait for another one, and makes their feeds publish a snapshot.
   * @param {StateCopy} [caller] The copy whose feed calls this, and publishes its snapshot by itself.
   */
  update(caller, isStalled = false) {
    const ready = this.#findReady(isStalled);
    const waiting = [...this.#copies.keys()].filter((copy) => copy.phase !== "live" && !ready.includes(copy));

    const joined = ready.filter((copy) => copy.phase !== "live");
    for (const copy of joined) copy.goLive();
    const changed = [...ready, ...waiting].filter((copy) => copy.update() || joined.includes(copy));
    // Undo failed writes even in the copies that are held back, because a broken connection holds them back for as long
    // as it lasts.
    const undone = [...this.#handles.keys()].filter((copy) => copy.rollBack());
    for (const copy of new Set([...changed, ...undone])) if (copy !== caller) this.#copies.get(copy)?.onUpdate();
  }

  /**
   * Returns the state copies that can be updated now, because their handles have received the same complete commits. A
   * copy that does not follow its handle yet is left out until that handle has caught up with the others.
   * @param {boolean} isStalled
   */
  #findReady(isStalled) {
    const attached = [...this.#handles.keys()];
    const live = attached.filter((copy) => copy.phase === "live");
    if (!isStalled && !haveSameRevisions(live)) return this.#holdBack([]);

    const ready = [...live];
    for (const copy of attached) {
      if (copy.phase !== "live" && ready.every((other) => hasCaughtUp(copy, other))) ready.push(copy);
    }
    if (!isStalled && this.#fenced !== this.#changes && !hasWitness(ready)) {
      this.#fence();
      return this.#holdBack(hasWitness(live) ? live : []);
    }

    clearTimeout(this.#timer);
    this.#timer = undefined;
    return ready;
  }

  /** @param {StateCopy[]} ready The copies that need not wait. */
  #holdBack(ready) {
    const changes = this.#changes;
    this.#timer ??= setTimeout(() => this.#checkStall(changes), STALL_MS);
    return ready;
  }

  /**
   * Stops waiting for a subscription that has stalled, if a ping succeeds and no event has arrived meanwhile. Otherwise
   * the connection may only be slow or broken, and the rest of the commit is still to come.
   * @param {number} changes The value of `#changes` when the timer was set.
   */
  async #checkStall(changes) {
    const timer = this.#timer;
    const isCaughtUp = await this.#ping().catch(() => false);
    if (timer !== this.#timer) return;
    this.#timer = undefined;
    this.update(undefined, isCaughtUp && changes === this.#changes);
  }

  /**
   * Waits until each commit that has reached one subscription has reached the others too. A ping shows that, because a
   * server sends no response between the events of one commit.
   */
  async #fence() {
    if (this.#isFencing) return;
    this.#isFencing = true;
    try {
      await this.#nextFence;
      this.#nextFence = pause(FENCE_INTERVAL_MS);
      while (!(await this.#ping())) await pause(RESUME_POLL_MS);
      await drain([...this.#handles.values()]);
    } catch {
      // The ping failed, so stop waiting for now. The timer that `#holdBack` sets while copies of the state are waiting
      // for each other causes another attempt.
      return;
    } finally {
      this.#isFencing = false;
    }
    this.#fenced = this.#changes;
    this.update();
  }

  /**
   * Pings the server, and resolves to whether all subscriptions have received the events from before the ping. That is
   * not certain around a reconnect, because each subscription resumes separately.
   */
  async #ping() {
    const reconnects = this.#reconnects;
    const isResuming = [...this.#handles.values()].some((handle) => Object(handle)[IS_RESUMING]);
    await this.#client?.ping();
    return !isResuming && reconnects === this.#reconnects;
  }

  /** @param {Rollcall | undefined} client */
  #setClient(client) {
    if (client === this.#client) return;
    for (const event of CONNECTION_EVENTS) {
      this.#client?.off(event, this.#onReconnect);
      client?.on(event, this.#onReconnect);
    }
    this.#client = client;
  }

  #onReconnect = () => {
    this.#changes++;
    this.#reconnects++;
  };

  #checkEmpty() {
    if (this.#copies.size === 0 && this.writes.size === 0) this.#owner.onEmpty();
  }
}

/**
 * @param {StateCopy} copy
 * @returns {PendingCommits | undefined}
 */
const commitsOf = (copy) => Object(copy.source)[PENDING_COMMITS];

/**
 * Whether the handles agree on the keys that have changed.
 * @param {StateCopy[]} copies
 */
function haveSameRevisions(copies) {
  if (copies.length < 2) return true;
  return [...new Set(copies.flatMap((copy) => [...copy.outdated]))].every((key) => {
    const revisions = copies.filter((copy) => copy.follows(key)).map((copy) => copy.source?.revision(key));
    return revisions.every((revision) => revision === revisions[0]);
  });
}

/**
 * Whether a new handle agrees with another on all common keys. The new handle's snapshot may lack a pending write that
 * has been answered. It may also include a pending increment or append, which the handle then shows twice.
 * @param {StateCopy} copy
 * @param {StateCopy} other
 */
function hasCaughtUp(copy, other) {
  const keys = [...keysOf(copy.source), ...keysOf(other.source)];
  return keys.every((key) => {
    if (!copy.follows(key) || !other.follows(key)) return true;
    const [a, b] = [copy, other].map(({ source }) => source?.optimistic.get(key));
    const isSameValue = a === b || (typeof a === "object" && typeof b === "object");
    return isSameValue && copy.source?.revision(key) === other.source?.revision(key);
  });
}

/**
 * Whether one copy follows all keys that the others follow. If none does, equal revisions on the shared keys do not
 * show that a commit has reached every copy.
 * @param {StateCopy[]} copies
 */
const hasWitness = (copies) =>
  copies.length < 2 || copies.some((copy) => copies.every(({ prefixes }) => prefixes.every((it) => copy.follows(it))));

/**
 * Waits until the handles have applied the events that arrived in this task, which takes some microtasks each. A timer
 * would let in the first part of the next commit.
 * @param {Room[]} handles
 */
async function drain(handles) {
  const position = () => handles.map(({ cursor }) => cursor).join();
  for (let last; last !== position();) {
    last = position();
    for (let turn = 0; turn < MICROTASKS_PER_EVENT; turn++) await undefined;
  }
}

/** @type {(ms: number) => Promise<void>} */
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

const CONNECTION_EVENTS = /** @type {const} */ (["state", "failover"]);
/** How many microtasks `drain` waits for progress. It is several times what a handle needs to apply an event. */
const MICROTASKS_PER_EVENT = 64;
/** The shortest interval between the pings of `#fence`, which limits the load from each viewer of a busy room. */
const FENCE_INTERVAL_MS = 50;
const RESUME_POLL_MS = 100;
const STALL_MS = 5000;
