// The unanswered state writes of one provider. They belong to a room and a member, whichever hook has made them.

import { failure } from "../common/arguments.js";
import { encodeBytes } from "../common/bytes.js";
import { copyOf } from "../common/changes.js";
import { nameOf } from "./source.js";
import { StateGroup } from "./state_group.js";

/** @import { Room, SharedState } from "rollcall-client" */
/** @import { Options } from "../common/arguments.js" */
/** @import { CommitListener } from "../common/changes.js" */
/** @import { Source } from "./source.js" */
/** @import { StateCopy } from "./state_copy.js" */
/**
 * `start` sends a commit that waits for a join, and `request` is set once a handle has reported it. A blocked
 * commit has its handle, but waits for an earlier commit.
 * @typedef {{
 *   room: unknown,
 *   as: unknown,
 *   device?: unknown,
 *   isSent: boolean,
 *   isBlocked?: boolean,
 *   start?: (state: SharedState<any>) => void,
 *   request?: Parameters<CommitListener>,
 * }} Commit
 */
/** @typedef {{ room: string, key: string, change: Options, commit: Commit, revision?: number }} Write */
/** @typedef {{ writes: Write[], parts: Map<StateGroup, Write[]> }} Shown A commit can change several rooms. */

export class Writes {
  /** @type {Map<string, StateGroup>} */
  #groups = new Map();
  /** @type {Map<Commit, Shown>} The commits that are shown as pending. */
  #shown = new Map();
  /** @type {Set<Commit>} The commits that wait for a join, oldest first. */
  #waiting = new Set();
  /** @type {Commit | undefined} The commit that a handle is about to report. */
  #starting;
  /** @type {((value?: unknown) => void)[]} Each makes a blocked commit check again. */
  #wakers = [];

  /** Whether a new write may have to wait for an earlier one. */
  get hasWaiting() {
    return this.#waiting.size > 0;
  }

  /**
   * @param {unknown} room
   * @param {unknown} as
   */
  groupOf(room, as) {
    const id = idOf({ room, as });
    const group =
      this.#groups.get(id) ??
      new StateGroup({
        onCommit: (sender, request) => this.#share({ room, as, isSent: true }, sender, request),
        onEmpty: () => this.#groups.get(id) === group && this.#groups.delete(id),
      });
    this.#groups.set(id, group);
    return group;
  }

  /**
   * Makes a hook's write. One that must wait for the join shows as pending meanwhile.
   * @template T
   * @param {Source} source
   * @param {{ changes: unknown, work: (state: SharedState<any>) => Promise<T>, mustWait: boolean }} write
   * @param {(use: (handle: Room) => Promise<void>) => Promise<void>} withHandle
   * @returns {Promise<T>}
   */
  write({ room, as, device }, { changes, work, mustWait }, withHandle) {
    return new Promise((resolve, reject) => {
      /** @type {Commit} */
      const commit = { room, as, device, isSent: false, start: (state) => resolve(work(state)) };
      if (mustWait) this.#addWaiting(commit, changes);

      const sending = withHandle(async ({ state }) => {
        if (!this.hasWaiting) return this.#send(commit, state);
        while ((commit.isBlocked = this.#isBlocked(commit, changes))) await this.#awaitTurn(commit, changes);
        for (const earlier of this.#conflicts(commit, changes)) this.#send(earlier, state);
        this.#send(commit, state);
      });
      sending.catch((error) => {
        if (!commit.isSent) this.#end(commit, "failed");
        reject(error);
      });
    });
  }

  /** Hides the writes of the previous user. */
  clear() {
    for (const commit of this.#shown.keys()) this.#end(commit, "failed");
  }

  /**
   * @param {Commit} commit
   * @param {unknown} changes
   */
  #addWaiting(commit, changes) {
    this.#waiting.add(commit);
    this.#show(commit, changes);
  }

  /** @param {Commit} commit */
  #deleteWaiting(commit) {
    if (this.#waiting.delete(commit)) for (const wake of this.#wakers.splice(0)) wake();
  }

  /**
   * Whether a commit must wait for an earlier, unsent commit of the same member.
   *
   * It waits for a conflicting commit of another device. This handle must not send that one itself, because ephemeral
   * entries (which last only as long as their writer's registration) would then belong to the wrong device. A commit
   * also waits for a blocked commit of its own device, to keep their order.
   * @param {Commit} commit
   * @param {unknown} changes
   */
  #isBlocked(commit, changes) {
    return (
      this.#earlier(commit).some(({ device, isBlocked }) => isBlocked && device === commit.device) ||
      this.#conflicts(commit, changes).some(({ device }) => device !== commit.device)
    );
  }

  /**
   * @param {Commit} commit
   * @param {unknown} changes
   */
  async #awaitTurn(commit, changes) {
    const waking = new Promise((resolve) => this.#wakers.push(resolve));
    if (!this.#waiting.has(commit)) this.#addWaiting(commit, changes);
    await waking;
    if (commit.isSent || this.#waiting.has(commit)) return;
    throw Object.assign(failure("unauthenticated", "the signed-in user changed before the write"), { field: "sub" });
  }

  /**
   * The member's waiting commits that precede this one.
   * @param {Commit} commit
   */
  #earlier(commit) {
    const earlier = [];
    for (const other of commit.isSent ? [] : this.#waiting) {
      if (other === commit) break;
      if (idOf(other) === idOf(commit)) earlier.push(other);
    }
    return earlier;
  }

  /**
   * Returns the member's unsent earlier commits, up to the last one that writes a key of `commit`. They must be sent
   * first, because `commit` may be based on their values. If they kept waiting for their own hook to join the room,
   * they would be applied after `commit` and overwrite it.
   * @param {Commit} commit
   * @param {unknown} changes
   */
  #conflicts(commit, changes) {
    const earlier = this.#earlier(commit);
    if (earlier.length === 0) return [];

    const keys = new Set((this.#shown.get(commit)?.writes ?? toWrites(commit, changes)).map(({ key }) => key));
    const overlaps = earlier.map((other) => this.#shown.get(other)?.writes.some(({ key }) => keys.has(key)));
    return earlier.slice(0, overlaps.lastIndexOf(true) + 1);
  }

  /**
   * @param {Commit} commit
   * @param {SharedState<any>} state
   */
  #send(commit, state) {
    if (commit.isSent) return;
    commit.isSent = true;
    this.#deleteWaiting(commit);

    this.#starting = commit;
    commit.start?.(state);
    this.#starting = undefined;
    // Starting a valid commit makes the room handle report it at once, which sets `commit.request`. If that is still
    // unset, the commit's arguments are invalid.
    if (!commit.request) this.#end(commit, "failed");
  }

  /**
   * Shows a handle's commit in the member's other feeds.
   * @param {Commit} direct Stands for the commit if the application has called the handle itself.
   * @param {StateCopy} sender
   * @param {Parameters<CommitListener>} request
   */
  #share(direct, sender, request) {
    const commit = this.#starting ?? direct;
    this.#starting = undefined;
    const [changes, sending] = request;
    commit.request = request;

    const { writes, parts } = this.#shown.get(commit) ?? this.#show(commit, changes, sender);
    for (const group of parts.keys()) group.mirror(request, sender);
    // Keep copies of the values. A feed that joins later shows this request too, and by then the caller may have
    // modified the originals.
    commit.request = [
      changes.map((change, at) =>
        typeof change.set === "object" ? { ...change, set: writes[at]?.change.set } : change,
      ),
      sending,
    ];
    sending.then(
      ({ revisions }) => {
        for (const [at, write] of writes.entries()) write.revision = revisions[at];
        this.#end(commit, "applied");
      },
      () => this.#end(commit, "failed"),
    );
  }

  /**
   * @param {Commit} commit
   * @param {unknown} changes
   * @param {StateCopy} [sender]
   */
  #show(commit, changes, sender) {
    const writes = toWrites(commit, changes);
    const shown = { writes, parts: this.#byGroup(writes) };
    this.#shown.set(commit, shown);
    for (const [group, own] of shown.parts) group.addWrites(own, sender);
    return shown;
  }

  /**
   * @param {Commit} commit
   * @param {"applied" | "failed"} outcome
   */
  #end(commit, outcome) {
    const parts = this.#shown.get(commit)?.parts ?? [];
    this.#shown.delete(commit);
    this.#deleteWaiting(commit);
    for (const [group, own] of parts) group.endWrites(own, outcome);
  }

  /**
   * Splits writes by the `StateGroup` of their room. The result stays valid until the writes end, because a group with
   * unanswered writes is not deleted.
   * @param {Write[]} writes
   */
  #byGroup(writes) {
    /** @type {Shown["parts"]} */
    const parts = new Map();
    for (const write of writes) {
      const group = this.groupOf(write.room, write.commit.as);
      if (parts.has(group)) parts.get(group)?.push(write);
      else parts.set(group, [write]);
    }
    return parts;
  }
}

/**
 * The key of a room's and member's `StateGroup`. Hooks without `as`, which only read, share one for each room.
 * @param {{ room: unknown, as: unknown }} member
 */
const idOf = ({ room, as }) => JSON.stringify([nameOf(room), as === undefined ? null : nameOf(as)]);

/**
 * @param {Commit} commit
 * @param {any} changes As the application gave them, or as they are sent.
 * @returns {Write[]}
 */
function toWrites(commit, changes) {
  try {
    return changes.map((/** @type {Options} */ change) => ({
      room: nameOf(change.room ?? commit.room),
      key: nameOf(change.key),
      change: copyOf(encodeBytes(change, "set")),
      commit,
    }));
  } catch {
    // The handle reports invalid changes.
    return [];
  }
}
