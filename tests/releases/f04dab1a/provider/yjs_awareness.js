// Yjs awareness, such as cursors and names, carried by transient messages. It is never stored.

import * as Y from "yjs";

/** @import { Room, RoomMessage } from "rollcall-client" */
/** @typedef {Record<string, any>} State */

/**
 * The interface of `Awareness` in y-protocols that editor bindings use, so that this package needs only `yjs`.
 * The base class is the event emitter that Yjs exports.
 */
export class Awareness extends Y.AbstractConnector {
  /** @type {Map<number, State>} */
  states = new Map();
  /** @type {Map<number, { clock: number, lastUpdated: number }>} */
  meta = new Map();

  /** @param {Y.Doc} doc */
  constructor(doc) {
    super(doc, undefined);
    this.clientID = doc.clientID;
    this.setLocalState({});
  }

  getStates() {
    return this.states;
  }

  getLocalState() {
    return this.states.get(this.clientID) ?? null;
  }

  /** @param {State | null} state */
  setLocalState(state) {
    setState(this, this.clientID, state, "local");
  }

  /**
   * @param {string} field
   * @param {unknown} value
   */
  setLocalStateField(field, value) {
    const state = this.getLocalState();
    if (state) this.setLocalState({ ...state, [field]: value });
  }
}

/** Keeps an awareness object in step with those of the room's other members. */
export class AwarenessChannel {
  #room;
  #awareness;
  #onError;
  /** @type {Map<number, { name: string, seenAt: number }>} The member behind each remote client. */
  #peers = new Map();
  #unsubscribe;
  #heartbeat;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #pause;
  #isDue = false;
  /** Whether the next message asks the other members for their states. */
  #isAsking = true;
  #hasFailed = false;

  /**
   * @param {Room<any, any>} room Without `send`, the channel only receives.
   * @param {Awareness} awareness
   * @param {(error: unknown) => void} onError
   */
  constructor(room, awareness, onError) {
    this.#room = room;
    this.#awareness = awareness;
    this.#onError = onError;
    this.#unsubscribe = [
      room.on("message", (message) => this.#receive(message)),
      room.on("left", ({ name }) => this.#drop((peer) => peer.name === name)),
      room.on("joined", () => this.#announce()),
    ];
    awareness.on("update", this.#onUpdate);
    this.#heartbeat = setInterval(() => {
      this.#drop(({ seenAt }) => Date.now() - seenAt > EXPIRY_MS);
      this.#announce();
    }, HEARTBEAT_MS);
    this.#announce();
  }

  close() {
    for (const unsubscribe of this.#unsubscribe) unsubscribe();
    this.#awareness.off("update", this.#onUpdate);
    clearInterval(this.#heartbeat);
    clearTimeout(this.#pause);
    this.#onError = () => {};
    this.#send(null);
    this.#drop(() => true);
  }

  /**
   * @param {unknown} _clients
   * @param {unknown} origin
   */
  #onUpdate = (_clients, origin) => {
    if (origin === "local") this.#announce();
  };

  /** Sends the local state now, or after the current pause. */
  #announce() {
    this.#isDue = this.#pause !== undefined;
    if (this.#isDue) return;
    this.#send(this.#awareness.getLocalState());
    this.#pause = setTimeout(() => {
      this.#pause = undefined;
      if (this.#isDue) this.#announce();
    }, PAUSE_MS);
  }

  /** @param {State | null} state */
  async #send(state) {
    if (!this.#room.send) return;
    try {
      const sent = await this.#room.send({ client: this.#awareness.clientID, state, ask: this.#isAsking }, { event: EVENT, store: false });
      this.#isAsking = "dropped" in sent;
      this.#hasFailed = false;
    } catch (error) {
      // The next heartbeat repairs any other failure.
      if (this.#hasFailed || !PERMANENT.includes(/** @type {{ code: string }} */ (error).code)) return;
      this.#hasFailed = true;
      this.#onError(error);
    }
  }

  /** @param {RoomMessage<any>} message */
  #receive({ event, name, data }) {
    const { client, state, ask } = data ?? {};
    if (event !== EVENT || !Number.isSafeInteger(client) || typeof state !== "object" || client === this.#awareness.clientID) return;
    const owner = this.#peers.get(client)?.name;
    const mayWrite = owner === undefined ? [...this.#peers.values()].filter((peer) => peer.name === name).length < MAX_CLIENTS_PER_MEMBER : owner === name;
    if (!mayWrite) return;
    if (state) this.#peers.set(client, { name, seenAt: Date.now() });
    else this.#peers.delete(client);
    if (ask) this.#announce();
    setState(this.#awareness, client, state, this);
  }

  /** @param {(peer: { name: string, seenAt: number }) => boolean} isGone */
  #drop(isGone) {
    for (const [client, peer] of this.#peers) {
      if (!isGone(peer)) continue;
      this.#peers.delete(client);
      setState(this.#awareness, client, null, this);
    }
  }
}

/**
 * Replaces one client's state and emits the events of y-protocols: `update` always, and `change` if the state differs.
 * @param {Awareness} awareness
 * @param {number} client
 * @param {State | null} state
 * @param {unknown} origin
 */
function setState(awareness, client, state, origin) {
  const { states, meta } = awareness;
  const before = states.get(client);
  if (state) {
    states.set(client, state);
    meta.set(client, { clock: (meta.get(client)?.clock ?? 0) + 1, lastUpdated: Date.now() });
  } else {
    meta.delete(client);
    if (!states.delete(client)) return;
  }
  const clients = { added: before ? [] : [client], updated: before && state ? [client] : [], removed: state ? [] : [client] };
  if (JSON.stringify(before) !== JSON.stringify(state)) awareness.emit("change", [clients, origin]);
  awareness.emit("update", [clients, origin]);
}

const EVENT = "yjs-awareness";
const PAUSE_MS = 100;
const HEARTBEAT_MS = 10_000;
/** The timeout of y-protocols. It removes the cursor of a closed tab whose member is still in the room. */
const EXPIRY_MS = 30_000;
const MAX_CLIENTS_PER_MEMBER = 32;
const PERMANENT = ["forbidden", "too_large", "invalid_argument"];
