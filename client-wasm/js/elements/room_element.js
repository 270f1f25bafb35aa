// The base class of <rollcall-stream> and <rollcall-presence>. It reacts when an element's attributes change, and when
// the element is added to or removed from the page.
//
// Turbo and htmx can update a page in place (a morph), which keeps an element but resets its attributes to those that
// the server rendered. That removes the `state` attribute, which this script sets. So the element notices every morph,
// and treats it as newly rendered HTML.

import { followSignIn } from "./client.js";

/** @import { RollcallError } from "rollcall-client" */
/** @import { Channel } from "./channel.js" */

// `HTMLElement` does not exist when server-side code imports this module, so fall back to `Object`.
const Base = globalThis.HTMLElement ?? Object;

export class RoomElement extends Base {
  /** @type {Channel | undefined} */
  #channel;
  #isUpdateDue = false;
  #hasNewAttributes = false;
  #isWriting = false;

  get state() {
    return this.#channel?.state ?? "connecting";
  }

  get room() {
    return this.getAttribute("room") ?? "";
  }

  connectedCallback() {
    this.#scheduleUpdate();
  }

  disconnectedCallback() {
    this.#scheduleUpdate();
  }

  attributeChangedCallback() {
    if (this.#isWriting) return;
    this.#hasNewAttributes = true;
    this.#scheduleUpdate();
  }

  /** @returns {Channel | undefined} */
  findChannel() {
    return undefined;
  }

  /**
   * Sets an attribute, without the element mistaking the change for newly rendered HTML from the server.
   * @param {string} name
   * @param {string} value
   */
  write(name, value) {
    // An attribute that the server has just rendered must survive until the update reads it.
    if (this.#hasNewAttributes || this.getAttribute(name) === value) return;
    this.#isWriting = true;
    this.setAttribute(name, value);
    this.#isWriting = false;
  }

  /** @param {RollcallError} error */
  report(error) {
    console.error(`rollcall: <${this.localName} room="${this.room}"> has stopped: ${error.message}`);
    this.dispatchEvent(new CustomEvent("rollcall:error", { bubbles: true, detail: { room: this.room, error } }));
  }

  /**
   * Delays the element's update until the page has loaded and the current synchronous DOM changes, such as a Turbo or
   * htmx swap, are complete. An element that is only moved then keeps its channel (the shared room handle).
   */
  async #scheduleUpdate() {
    if (this.#isUpdateDue) return;
    this.#isUpdateDue = true;
    await (pageReady ??= waitForPage());
    this.#isUpdateDue = false;
    this.#update();
  }

  #update() {
    const previous = this.#channel;
    const isRendered = this.#hasNewAttributes || !previous;
    this.#hasNewAttributes = false;
    this.#channel = this.isConnected ? this.findChannel() : undefined;
    if (previous !== this.#channel) previous?.remove(this);
    if (!this.#channel || !isRendered) return;

    followSignIn();
    // A `state` of "live" or "stale" was written by this script, so the element comes from a page cache. That also
    // detects a cached page that htmx's history has morphed into the current one.
    const state = this.getAttribute("state");
    this.#channel.add(this, state === "live" || state === "stale");
  }
}

/** @type {Promise<unknown> | undefined} */
let pageReady;

/**
 * Resolves once the page has loaded. Before `DOMContentLoaded`, Turbo, htmx and the elements that a received HTML
 * fragment is meant to change may not exist yet.
 */
function waitForPage() {
  const timing = /** @type {PerformanceNavigationTiming} */ (performance.getEntriesByType?.("navigation")[0]);
  if (document.readyState === "complete" || timing?.domContentLoadedEventStart > 0) return Promise.resolve();
  return new Promise((resolve) => {
    document.addEventListener("DOMContentLoaded", resolve);
    addEventListener("load", resolve);
  });
}
