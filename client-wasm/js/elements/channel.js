// A channel is one room handle that several HTML elements share. It retries opening the handle, tracks its state, and
// closes it.
//
// Turbo and htmx replace elements all the time. So that other members do not see the user leave, a channel stays open
// for a moment after its last element is removed, and opens a new handle before it closes the previous one.

import { failure, warnOnce } from "../common/arguments.js";
import { isRefusal, isTemporary, repeat } from "../common/retries.js";
import { TOKEN_UNAVAILABLE } from "../common/token_failures.js";
import { getClient, isSignedOut, signOutListeners } from "./client.js";

/** @import { Feed, Rollcall, RollcallError, RollcallEvents } from "rollcall-client" */
/** @import { ElementState } from "rollcall-client/elements" */
/** @import { RoomElement } from "./room_element.js" */
/** @typedef {Pick<Feed, "on" | "leave" | "members" | "state" | "recovered" | "truncated">} Handle */
/**
 * What differs between the kinds of elements. `onRender` is called for a new element, and for one that was morphed.
 * `onOpen` is called while `Channel.handle` is still the previous one.
 * @typedef {{
 *   open(client: Rollcall): Promise<Handle>,
 *   onRender(element: RoomElement, isCopy: boolean): void,
 *   onOpen(handle: Handle): void,
 *   onInterruption(kind: "gap" | "outage" | "end"): void,
 * }} Behavior
 */

export class Channel {
  /** @type {Set<RoomElement>} */
  elements = new Set();
  /** @type {ElementState} */
  state = "connecting";
  /** @type {Handle | undefined} */
  handle;

  #key;
  #behavior;
  /** @type {Rollcall | undefined} */
  #client;
  /** @type {AbortController | undefined} */
  #opening;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #closeTimer;

  /**
   * @param {string} key
   * @param {(channel: Channel) => Behavior} createBehavior
   */
  static find(key, createBehavior) {
    return CHANNELS.get(key) ?? new Channel(key, createBehavior);
  }

  /**
   * @param {string} key
   * @param {(channel: Channel) => Behavior} createBehavior
   */
  constructor(key, createBehavior) {
    this.#key = key;
    this.#behavior = createBehavior(this);
    CHANNELS.set(key, this);
  }

  get isStopped() {
    return !this.handle && !this.#opening;
  }

  /**
   * @param {RoomElement} element
   * @param {boolean} isCopy Whether the element comes from a cache of pages.
   */
  add(element, isCopy) {
    clearTimeout(this.#closeTimer);
    this.elements.add(element);
    element.write("state", this.state);
    this.#behavior.onRender(element, isCopy);
  }

  /** @param {RoomElement} element */
  remove(element) {
    this.elements.delete(element);
    if (this.elements.size > 0) return;
    this.#closeTimer = setTimeout(() => {
      CHANNELS.delete(this.#key);
      this.#stop();
      this.#follow(undefined);
    }, LINGER_MS);
  }

  /** Opens a handle, which replaces the current one. */
  async open() {
    this.#opening?.abort();
    this.#opening = new AbortController();
    const { signal } = this.#opening;
    const attempt = async () => {
      const client = await getClient();
      if (!signal.aborted) this.#follow(client);
      return this.#behavior.open(client);
    };

    try {
      const handle = await repeat(attempt, (error) => !signal.aborted && this.#shouldRetry(error), signal);
      if (signal.aborted) leave(handle);
      else this.#attach(handle);
    } catch (error) {
      if (!signal.aborted) this.#fail(/** @type {RollcallError} */ (error));
    }
  }

  /** @param {Handle} handle */
  #attach(handle) {
    this.#behavior.onOpen(handle);
    leave(this.handle);
    this.handle = handle;
    this.#opening = undefined;
    this.#setState(this.#client?.state === "connected" ? "live" : "stale");

    handle.on("error", (error) => {
      if (handle !== this.handle) return;
      if (this.#shouldRetry(error)) this.#restart();
      else this.#fail(error);
    });
  }

  /** @param {RollcallError} error */
  #shouldRetry(error) {
    const mayPass = isTemporary(error) || error.reason === TOKEN_UNAVAILABLE;
    if (!mayPass || this.#client?.state === "closed") return false;

    if (error.code === "unreachable") warnOnce(`rollcall: the elements keep trying to connect: ${error.message}`);
    const lacksLogin = error.code === "unauthenticated" && (isSignedOut() || isRefusal(error));
    this.#setState(lacksLogin ? "forbidden" : "stale");
    return true;
  }

  #restart = () => {
    this.#stop();
    this.#setState(isSignedOut() ? "forbidden" : "connecting");
    this.open();
  };

  /** @param {RollcallError} error */
  #fail(error) {
    this.#stop();
    this.#setState(error.code === "forbidden" || error.code === "unauthenticated" ? "forbidden" : "stale");
    for (const element of this.elements) element.report(error);
  }

  #stop() {
    this.#opening?.abort();
    this.#opening = undefined;
    leave(this.handle);
    this.handle = undefined;
    this.#behavior.onInterruption("end");
  }

  /** @param {Rollcall | undefined} client */
  #follow(client) {
    if (client === this.#client) return;
    this.#client?.off("state", this.#onState);
    this.#client?.off("resync", this.#onGap);
    this.#client?.off("userchanged", this.#restart);
    signOutListeners.delete(this.#restart);

    this.#client = client;
    if (client) signOutListeners.add(this.#restart);
    client?.on("state", this.#onState);
    client?.on("resync", this.#onGap);
    client?.on("userchanged", this.#restart);
  }

  /** @param {RollcallEvents["state"]} event */
  #onState = ({ state, code = "closed" }) => {
    if (!this.handle) return;
    if (state === "closed") {
      return this.#fail(/** @type {RollcallError} */ (failure(code, `the client was closed (${code})`)));
    }
    if (state !== "connected") this.#behavior.onInterruption("outage");
    this.#setState(state === "connected" ? "live" : "stale");
  };

  #onGap = () => this.#behavior.onInterruption("gap");

  /** @param {ElementState} state */
  #setState(state) {
    this.state = state;
    for (const element of this.elements) element.write("state", state);
  }
}

/** @param {Handle | undefined} handle */
export function leave(handle) {
  handle?.leave().catch(() => {}); // The session repeats a leave that failed.
}

/** @type {Map<string, Channel>} */
const CHANNELS = new Map();
/**
 * How long a channel stays open without elements. Turbo or htmx may remove the old element some frames before inserting
 * the new one.
 */
const LINGER_MS = 1000;
