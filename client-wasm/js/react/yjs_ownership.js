// Ties an application's own Yjs document to its first room and user, because a provider copies all of it into a room.

import { failure, invalid } from "../common/arguments.js";

/** @import { Rollcall } from "rollcall-client" */
/** @import { Doc } from "yjs" */
/** @typedef {{ isOver: boolean }} Login The time between two `userchanged` events of a client. */

/** Records the room and the user that a document belongs to, and the hook that has it open. */
export class DocOwnership {
  /** @type {{ isMounted: boolean, close(): void } | undefined} The hook that has the document open. */
  holder;

  #doc;
  /** @type {string | undefined} */
  #room;
  /** @type {Login | undefined} */
  #login;
  /** @type {string | null | undefined} `null` stands for an anonymous user. */
  #subject;

  /** @param {Doc} doc */
  static of(doc) {
    const ownership = OWNERSHIPS.get(doc) ?? new DocOwnership(doc);
    OWNERSHIPS.set(doc, ownership);
    return ownership;
  }

  /** @param {Doc} doc */
  constructor(doc) {
    this.#doc = doc;
  }

  /**
   * Returns why the document must not be used in this room, if so.
   * @param {unknown} room
   */
  check(room) {
    if (this.#login?.isOver) {
      return Object.assign(failure("unauthenticated", "doc belongs to the previous user; pass a new Y.Doc"), {
        field: "sub",
      });
    }
    if (this.#doc.isDestroyed) return invalid("doc", "was destroyed; pass a new Y.Doc");
    if ((this.#room ?? String(room)) !== String(room)) {
      return invalid("doc", `belongs to the room ${JSON.stringify(this.#room)}; pass a new Y.Doc for each room`);
    }
    return undefined;
  }

  /**
   * Takes the document over from an unmounted hook that is still saving it. Returns why that is not possible, if so.
   * @param {NonNullable<DocOwnership["holder"]>} holder
   * @param {unknown} room
   */
  take(holder, room) {
    const other = this.holder === holder ? undefined : this.holder;
    const refusal =
      this.check(room) ??
      (other?.isMounted
        ? invalid("doc", "is in use by another useYjs(); call the hook once and pass its result down")
        : undefined);
    if (refusal) return refusal;
    other?.close();
    this.holder = holder;
    this.#room = String(room);
    return undefined;
  }

  /**
   * Records the client's current user, also for the time after the hook has unmounted.
   * @param {Rollcall} client
   * @param {boolean} isJoined Whether a server has confirmed that user.
   */
  follow(client, isJoined) {
    if (this.#login?.isOver) return;
    this.#login = loginOf(client);
    if (!isJoined) return;
    // A remounted RollcallProvider has a new client, which emits no `userchanged`.
    const subject = client.welcome?.subject ?? null;
    if (this.#subject !== undefined && this.#subject !== subject) this.#login = { isOver: true };
    this.#subject = subject;
  }
}

/** @param {Rollcall} client */
function loginOf(client) {
  const known = LOGINS.get(client);
  if (known && !known.isOver) return known;
  const login = { isOver: false };
  const end = () => {
    login.isOver = true;
    client.off("userchanged", end);
  };
  client.on("userchanged", end);
  LOGINS.set(client, login);
  return login;
}

/** @type {WeakMap<Doc, DocOwnership>} */
const OWNERSHIPS = new WeakMap();
/** @type {WeakMap<Rollcall, Login>} */
const LOGINS = new WeakMap();
