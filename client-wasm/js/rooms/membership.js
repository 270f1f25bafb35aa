// The registration behind a room. All handles that joined with the same name and device share it, and it ends with the
// last of them. It also follows the page into and out of the back/forward cache.

import { failure } from "../common/arguments.js";
import { copyArgument } from "../common/values.js";
import { handOver } from "./handover.js";
import { holdProcess } from "./page_process.js";

/** @import { Failure, Options } from "../common/arguments.js" */

/**
 * The part of the generated client class that registrations need.
 * @typedef {object} Client
 * @property {string} state
 * @property {string} [device]
 * @property {{ client: string, session_grace_ms: number } | null} welcome
 * @property {(username: string, options: Options) => Promise<unknown>} connectUser
 * @property {(username: string, options: Options) => Promise<unknown>} disconnectUser
 * @property {(username: string, data: unknown, options: Options) => Promise<unknown>} sendMessage
 * @property {(event: string, listener: (event: Takeover) => void) => void} on
 * @property {(event: string, listener: (event: Takeover) => void) => void} off
 */
/** @typedef {{ username: string, device: string, code?: string }} Takeover */
/** @typedef {{ keepOnReload: boolean, onLost: (error: Failure) => void }} Holder */

export class Membership {
  #client;
  /** @type {Set<Holder>} */
  #holders = new Set();
  /** @type {Options | undefined} The last registration that the server accepted. */
  #accepted;
  /** @type {{ registration: Options, result: Promise<unknown> } | undefined} The newest one in flight. */
  #pending;
  /** @type {Promise<unknown> | undefined} The attempt to register again after the back/forward cache. */
  #rejoining;

  /**
   * Adds a holder to the client's membership with this name and device, which is created if necessary.
   * @param {Client} client
   * @param {string} username
   * @param {string} device
   * @param {Holder} holder
   */
  static acquire(client, username, device, holder) {
    /** @type {Map<string, Membership>} */
    const all = MEMBERSHIPS.get(client) ?? new Map();
    const key = keyOf({ username, device });
    const membership = all.get(key) ?? new Membership(client, username, device);
    MEMBERSHIPS.set(client, all.set(key, membership));
    membership.#holders.add(holder);
    return membership;
  }

  /**
   * @param {Client} client
   * @param {string} username
   * @param {string} device
   */
  static exists(client, username, device) {
    return MEMBERSHIPS.get(client)?.has(keyOf({ username, device })) ?? false;
  }

  /**
   * @param {Client} client
   * @param {string} username
   * @param {string} device
   */
  constructor(client, username, device) {
    this.#client = client;
    this.username = username;
    this.device = device;
    client.on("devicereplaced", this.#onDeviceReplaced);
    for (const event of TAKEOVERS) client.on(event, this.#onTakeover);
    holdProcess();
    globalThis.addEventListener?.("pagehide", this.#onPageHide);
    globalThis.addEventListener?.("pageshow", this.#onPageShow);
  }

  /**
   * Whether `register` sends a request before it returns.
   * @param {Options} registration
   */
  needsRequest(registration) {
    return Object.keys(registration).length > 0 || !(this.#accepted ?? this.#pending);
  }

  /**
   * Registers for a join. A join without registration fields keeps those of earlier joins.
   * @param {Options} registration
   * @returns {Promise<unknown>}
   */
  async register(registration) {
    if (this.needsRequest(registration)) return this.update(registration);
    if (this.#accepted) return this.#rejoining;
    return this.#pending?.result.catch((error) => {
      // The other join's invalid argument must not fail this one.
      if (error.field && error.code !== "forbidden" && this.#holders.size > 0) return this.register(registration);
      throw error;
    });
  }

  /** @param {Options} registration */
  async update(registration) {
    const result = this.#client.connectUser(this.username, { ...registration, device: this.device });
    this.#pending = { registration, result };
    try {
      const registered = await result;
      this.#accepted = registration;
      return registered;
    } finally {
      if (this.#pending?.result === result) this.#pending = undefined;
    }
  }

  /**
   * @param {unknown} data
   * @param {Options} options
   */
  async send(data, options) {
    if (this.#rejoining && options.store === false) return { dropped: true };
    if (this.#rejoining) {
      data = copyArgument(data);
      await this.#rejoining;
    }
    return this.#client.sendMessage(this.username, data, { ...options, device: this.device });
  }

  /**
   * Removes a holder. The last one queues the leave before this returns, so that a following join is ordered after it.
   * @param {Holder} holder
   */
  async release(holder) {
    if (!this.#holders.delete(holder) || this.#holders.size > 0) return;
    this.#end();
    if (this.#accepted) await this.#disconnect();
  }

  #disconnect() {
    return this.#client.disconnectUser(this.username, { device: this.device }).catch((error) => {
      if (!ALREADY_GONE.includes(error.code)) throw error;
    });
  }

  #end() {
    MEMBERSHIPS.get(this.#client)?.delete(keyOf(this));
    this.#client.off("devicereplaced", this.#onDeviceReplaced);
    for (const event of TAKEOVERS) this.#client.off(event, this.#onTakeover);
    globalThis.removeEventListener?.("pagehide", this.#onPageHide);
    globalThis.removeEventListener?.("pageshow", this.#onPageShow);
  }

  /** @param {Failure} error */
  #lose(error) {
    const holders = [...this.#holders];
    this.#holders.clear();
    this.#end();
    for (const holder of holders) holder.onLost(error);
  }

  /** @param {Takeover} event */
  #onTakeover = ({ username, device, code }) => {
    if (username !== this.username || device !== this.device) return;
    // The client has no `Welcome` while it changes users.
    if (!this.#client.welcome) return this.#lose(userChanged());
    const cause = code ? `could not be registered again (${code})` : "was taken over by another session";
    this.#lose(failure(code ?? "not_owner", `${username} ${cause}; call join() to rejoin`));
  };

  /**
   * Follows the session, which has moved the registration because another tab took its client id.
   * @param {unknown} previous
   */
  #onDeviceReplaced = (previous) => {
    if (previous !== this.device) return;
    const all = MEMBERSHIPS.get(this.#client);
    all?.delete(keyOf(this));
    this.device = String(this.#client.device);
    all?.set(keyOf(this), this);
  };

  #onPageHide = () => {
    // Also when leaving: the request may never reach a server.
    handOver(this.#client, this.username, this.device);
    if (![...this.#holders].some((holder) => holder.keepOnReload)) this.#disconnect().catch(() => {});
  };

  /** @param {PageTransitionEvent} event */
  #onPageShow = ({ persisted }) => {
    if (persisted) this.#rejoin();
  };

  // A temporary failure is reported only after the call's timeout, which paces the attempts.
  #rejoin() {
    const attempt = this.update(this.#pending?.registration ?? this.#accepted ?? {});
    this.#rejoining = attempt;
    /** @param {Failure} [error] */
    const finish = (error) => {
      if (this.#rejoining !== attempt) return;
      this.#rejoining = undefined;
      if (!error || error.code === "closed" || this.#holders.size === 0) return;
      if (TEMPORARY.includes(error.code) || Object(error).reason === "write_backlog") this.#rejoin();
      else this.#lose(error);
    };
    attempt.then(() => finish(), finish);
  }
}

/**
 * The error of a call on a handle that has left. If an error ended the handle, joining again may be no remedy.
 * @param {string} place
 * @param {Failure | undefined} cause
 */
export function leftError(place, cause) {
  if (cause?.code === "forbidden") return cause;
  const detail = cause ? `: ${cause.message}` : "; call join() for a new one";
  return failure("not_owner", `this handle has left ${place}${detail}`);
}

export function userChanged() {
  return Object.assign(
    failure("unauthenticated", "the signed-in user changed; join and subscribe again as the new user"),
    { field: "sub" },
  );
}

/** @param {{ username: string, device: string }} registration */
const keyOf = ({ username, device }) => `${username} ${device}`;

/** @type {WeakMap<Client, Map<string, Membership>>} */
const MEMBERSHIPS = new WeakMap();
const TAKEOVERS = ["sessionreplaced", "registrationlost"];
const ALREADY_GONE = ["closed", "not_found", "not_owner", "forbidden"];
const TEMPORARY = ["timeout", "unreachable", "no_quorum", "rate_limited", "outcome_unknown", "unauthenticated"];
