// Shares awareness with the room. Changes travel as transient messages, and a state lasts as long as its owner's device
// is present. A `listen` handle cannot ask for the states, so editors also keep a resting one in an ephemeral entry.

import { setState } from "./yjs_awareness.js";
import { EMPTY_UPDATE, PREFIX } from "./yjs_log.js";

/** @import { Rollcall, Room, RoomMessage, StateEvent } from "rollcall-client" */
/** @import { Awareness, State } from "./yjs_awareness.js" */
/** @typedef {{ client?: Rollcall, device?: string }} Session */
/**
 * One client's state. Editors of version 0.3 send neither `clock` nor `page`.
 * @typedef {{ client: number, state: State | null, name: string, device: string, clock?: number, page?: number }} Report
 */
/** @typedef {Report & { seenAt: number, isPresent: boolean }} Peer `isPresent`: whether a presence event will tell of its leaving. */
/**
 * @typedef {object} Host
 * @property {() => boolean} mayWrite Whether the channel may change the room's state.
 * @property {() => void} onCaughtUp After a reconnect, a message came back, and so did all earlier events. Without the
 *   permission to send, the channel cannot tell, and calls this at once.
 * @property {(error: unknown) => void} onError
 */

export class AwarenessChannel {
  #room;
  #session;
  #awareness;
  #host;
  /** @type {Map<number, Peer>} */
  #peers = new Map();
  #unsubscribe;
  #heartbeat;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #sendTimer;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #retryTimer;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #storeTimer;
  #sentAt = -Infinity;
  #retryMs = RETRY_MS;
  /** Whether messages ask the other members for their states. It ends when such a message comes back. */
  #isAsking = true;
  /** @type {string | undefined} The JSON of the state that was last given to the room's entry. */
  #stored;
  /** The time before which the entry is not written. */
  #storeAt = 0;
  #hasFailed = false;
  #isClosed = false;

  /**
   * @param {Room<any, any>} room Without `send`, the channel only receives.
   * @param {Session} session
   * @param {Awareness} awareness
   * @param {Host} host
   */
  constructor(room, session, awareness, host) {
    this.#room = room;
    this.#session = session;
    this.#awareness = awareness;
    this.#host = host;
    NEWEST.set(awareness.doc, this);
    this.#unsubscribe = [
      room.on("message", (message) => this.#onMessage(message)),
      room.on("state", (event) => this.#onState(event)),
      room.on("left", ({ name }) => this.#drop((peer) => peer.name === name)),
      room.on("updated", ({ name, device, reason }) => reason && this.#drop((peer) => peer.name === name && peer.device === device)),
      room.on("joined", () => this.#announce()),
      () => awareness.off("update", this.#onUpdate),
      ...RECONNECTS.map((type) => () => session.client?.off(type, this.#onReconnect)),
    ];
    for (const type of RECONNECTS) session.client?.on(type, this.#onReconnect);
    awareness.on("update", this.#onUpdate);
    // Editors of version 0.3 remove a state after 30 s without a message.
    this.#heartbeat = setInterval(() => {
      this.#drop((peer) => this.#hasExpired(peer));
      this.#announce();
    }, HEARTBEAT_MS);
    // Like a message, these must arrive after the application has added its handlers.
    queueMicrotask(() => room.state.entries(KEY_PREFIX).forEach(([key, value]) => this.#readEntry(key, value)));
    this.#announce();
    this.store();
  }

  close() {
    this.#isClosed = true;
    for (const unsubscribe of this.#unsubscribe) unsubscribe();
    clearInterval(this.#heartbeat);
    for (const timer of [this.#sendTimer, this.#retryTimer, this.#storeTimer]) clearTimeout(timer);
    this.#send();
    this.#writeEntry();
    this.#drop(() => true);
  }

  /** Updates the room's entry once the local state rests. Until then, a new reader gets it with the next message. */
  store() {
    clearTimeout(this.#storeTimer);
    this.#storeTimer = setTimeout(() => this.#writeEntry(), REST_MS);
  }

  /** @returns {Omit<Report, "name" | "device">} */
  get #own() {
    const { clientID: client, meta } = this.#awareness;
    return { client, state: this.#isClosed ? null : this.#awareness.getLocalState(), clock: meta?.get(client)?.clock, page: PAGE };
  }

  /**
   * @param {{ added: number[], updated: number[], removed: number[] }} change
   * @param {unknown} origin
   */
  #onUpdate = ({ added, updated, removed }, origin) => {
    if (origin === this) return;
    if ([...added, ...updated, ...removed].includes(this.#awareness.clientID)) {
      this.#announce();
      this.store();
    }
    // A y-websocket provider that shares the awareness removes all remote states when it disconnects.
    for (const client of removed) queueMicrotask(() => this.#peers.has(client) && this.#show(/** @type {Peer} */ (this.#peers.get(client))));
  };

  /** Messages may have been lost in both directions. */
  #onReconnect = () => {
    if (this.#session.client?.state !== "connected") return;
    // Among them may be the last one of a provider whose member has stayed.
    for (const peer of this.#peers.values()) Object.assign(peer, { isPresent: false, seenAt: Date.now() });
    this.#isAsking = true;
    this.#retryMs = RETRY_MS;
    if (!this.#room.send) this.#host.onCaughtUp();
    this.#announce();
    this.store();
  };

  /** Sends the local state now, or after the current pause. A hidden tab's timers are late, so the clock decides. */
  #announce() {
    clearTimeout(this.#sendTimer);
    const waitMs = this.#sentAt + PAUSE_MS - performance.now();
    if (waitMs > 0) this.#sendTimer = setTimeout(() => this.#announce(), waitMs);
    else this.#send();
  }

  async #send() {
    if (!this.#room.send) return;
    this.#sentAt = performance.now();
    const ask = this.#isAsking && !this.#isClosed;
    try {
      const sent = await this.#room.send({ ...this.#own, ...(ask && { ask }) }, { event: EVENT, store: false });
      this.#hasFailed = false;
      if ("dropped" in sent || (ask && this.#isAsking && !this.#isClosed)) this.#retry();
      else if (!this.#isAsking) this.#retryMs = RETRY_MS;
    } catch (error) {
      if (this.#isClosed) return;
      if (!PERMANENT.includes(/** @type {{ code: string }} */ (error).code)) return this.#retry();
      this.#host.onCaughtUp();
      if (!this.#hasFailed) this.#host.onError(error);
      this.#hasFailed = true;
    }
  }

  /** After `close`, this continues until the removal is sent, the room is left or another channel has taken over. */
  #retry() {
    clearTimeout(this.#retryTimer);
    if (this.#session.client?.state === "closed") return;
    this.#retryTimer = setTimeout(() => (!this.#isClosed || NEWEST.get(this.#awareness.doc) === this) && this.#announce(), this.#retryMs);
    this.#retryMs = Math.min(this.#retryMs * 1.5, HEARTBEAT_MS);
  }

  async #writeEntry() {
    const own = this.#own;
    const json = this.#host.mayWrite() && Object.keys(own.state ?? {}).length > 0 ? JSON.stringify(own.state) : undefined;
    if (json === this.#stored || performance.now() < this.#storeAt) return;
    this.#stored = json;
    const key = keyOf(own.client);
    try {
      if (json === undefined) return void (await this.#room.state.commit({ changes: [{ key, delete: true }] }));
      const text = new TextEncoder().encode(JSON.stringify({ ...own, name: this.#room.name, device: this.#session.device }));
      await this.#room.state.commit({ changes: [{ key, set: Uint8Array.from([...EMPTY_UPDATE, ...text]), ephemeral: true }] });
    } catch (error) {
      // Readers still get the heartbeat.
      if (json === undefined) return;
      this.#stored = "";
      if (/** @type {{ code: string }} */ (error).code === "forbidden") this.#storeAt = performance.now() + FORBIDDEN_PAUSE_MS;
    }
  }

  /** @param {RoomMessage<any>} message */
  #onMessage({ event, name, device, data }) {
    if (event !== EVENT || !isReport(data)) return;
    const { client, state, clock, page, ask } = data;
    if (client === this.#awareness.clientID) {
      if (!ask || name !== this.#room.name) return;
      this.#isAsking = false;
      return this.#host.onCaughtUp();
    }
    if (!this.#accept({ client, state, clock, page, name, device })) return;
    // In a hidden tab, the heartbeats of others stand in for the late timer.
    if (ask || performance.now() - this.#sentAt > HEARTBEAT_MS * 1.5) this.#announce();
  }

  /** @param {StateEvent<unknown>} event */
  #onState({ key, value, deleted }) {
    if (!key.startsWith(KEY_PREFIX)) return;
    if (!deleted) return this.#readEntry(key, value);
    // The entry also ends with a membership that is then restored, and when the room is cleared.
    if (key === keyOf(this.#awareness.clientID)) {
      this.#stored &&= "";
      this.store();
    }
    // If the owner is still here, it stores its state again.
    this.#drop((peer) => keyOf(peer.client) === key && !peer.isPresent);
  }

  /**
   * @param {string} key
   * @param {unknown} value
   */
  #readEntry(key, value) {
    const report = this.#isClosed ? undefined : decodeEntry(value);
    if (!report || key !== keyOf(report.client) || report.client === this.#awareness.clientID) return;
    if (report.name === this.#room.name && report.device === this.#session.device && report.page !== PAGE) {
      // With `keepOnReload`, the membership outlives the page that wrote this.
      if (this.#host.mayWrite()) this.#room.state.commit({ changes: [{ key, delete: true }] }).catch(() => {});
      return;
    }
    const known = this.#peers.get(report.client);
    if (!known || Number(report.clock) > Number(known.clock)) this.#accept(report);
  }

  /**
   * Returns false if the client id is another member's, or the member has too many.
   * @param {Report} report
   */
  #accept(report) {
    const { client, state, name, device, page } = report;
    const known = this.#peers.get(client);
    if (!known) this.#drop((peer) => peer.name === name && peer.device === device && page !== undefined && peer.page !== page);
    if (known ? known.name !== name : [...this.#peers.values()].filter((peer) => peer.name === name).length >= MAX_CLIENTS_PER_MEMBER) return false;
    const isPresent = (known?.isPresent && known.device === device) || this.#room.members.some((member) => member.name === name && member.addresses.some((it) => it.device === device));
    if (state) this.#peers.set(client, { ...report, seenAt: Date.now(), isPresent });
    else this.#peers.delete(client);
    this.#show(report);
    return true;
  }

  /** @param {Report} report */
  #show({ client, state, clock }) {
    const last = this.#awareness.meta.get(client)?.clock ?? 0;
    setState(this.#awareness, client, state, Math.max(last, clock ?? last + 1), this);
  }

  /**
   * Timers apply only where presence cannot decide.
   * @param {Peer} peer
   */
  #hasExpired({ client, page, isPresent, seenAt }) {
    if (page !== undefined && (isPresent || this.#room.state.has(keyOf(client)))) return false;
    return Date.now() - seenAt > (isPresent ? RELEASED_EXPIRY_MS : EXPIRY_MS);
  }

  /** @param {(peer: Peer) => boolean} isGone */
  #drop(isGone) {
    for (const peer of this.#peers.values()) {
      if (!isGone(peer)) continue;
      this.#peers.delete(peer.client);
      this.#show({ ...peer, state: null });
    }
  }
}

/**
 * @param {any} data
 * @returns {data is Report & { ask?: boolean }}
 */
function isReport(data) {
  return Number.isSafeInteger(data?.client) && typeof data.state === "object" && Number.isSafeInteger(data.clock ?? 0);
}

/** @param {unknown} value */
function decodeEntry(value) {
  try {
    const report = JSON.parse(new TextDecoder().decode(/** @type {Uint8Array} */ (value).subarray(EMPTY_UPDATE.length)));
    return isReport(report) && typeof report.name === "string" ? report : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Like `VERSIONS` in yjs_log.js, an entry passes for a part with an empty update. The JSON follows that update.
 * @param {number} client
 */
const keyOf = (client) => `${KEY_PREFIX}${client}/0/1`;

const KEY_PREFIX = `${PREFIX}awareness-`;
const EVENT = "yjs-awareness";
/** Tells this page from an earlier one with the same device, whose states it replaces. */
const PAGE = Math.floor(Math.random() * 1e6);
/** @type {WeakMap<object, AwarenessChannel>} Each document's last channel. */
const NEWEST = new WeakMap();
const RECONNECTS = /** @type {const} */ (["state", "failover", "resync", "registrationrenewed"]);
const PAUSE_MS = 100;
const RETRY_MS = 200;
const REST_MS = 700;
const FORBIDDEN_PAUSE_MS = 60_000;
const HEARTBEAT_MS = 10_000;
/** The timeout of y-protocols. */
const EXPIRY_MS = 30_000;
/** An editor of version 0.3 can reload without a presence event. In a hidden tab, its heartbeat comes once a minute. */
const RELEASED_EXPIRY_MS = 90_000;
const MAX_CLIENTS_PER_MEMBER = 32;
const PERMANENT = ["forbidden", "too_large", "invalid_argument"];
