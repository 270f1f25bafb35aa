// <rollcall-stream>: applies a room's HTML fragments, and fires `rollcall:change` for every other change.
//
// A page typically fetches new HTML on that event. An element without a `since` revision was rendered at an unknown
// time and may be outdated, so it fires the event once. If the fetched HTML replaces the element, the new element would
// fire too, and so on forever. A new element at the same URL therefore fires only if the room has changed since the
// previous element arrived. One change then causes at most two fetches, and a change during a fetch is not missed.

import { Channel, leave } from "./channel.js";
import { applyFragment, isFragment } from "./fragments.js";
import { RoomElement } from "./room_element.js";
import { Throttle } from "./throttle.js";

/** @import { Rollcall, RoomMessage } from "rollcall-client" */
/** @import { Behavior, Handle } from "./channel.js" */

export class StreamElement extends RoomElement {
  static get observedAttributes() {
    return ["room", "since", "state"];
  }

  /** @override */
  findChannel() {
    return Channel.find(JSON.stringify([this.room]), (channel) => new Stream(channel, this.room));
  }
}

/** @implements {Behavior} */
class Stream {
  #channel;
  #room;
  /**
   * The room handle whose messages are applied to the page. If a handle was opened before the server last rendered the
   * element, its messages are not applied, and only record that the room has changed (`#hasChanged`).
   * @type {Handle | undefined}
   */
  #source;
  /** @type {number | undefined} The revision after which the page needs messages. */
  #since;
  /** @type {string | undefined} The page's URL at the last rendering. */
  #url;
  /** Whether the room may have changed since the last rendering arrived. */
  #hasChanged = false;
  /**
   * Whether the page's HTML may lack a change that the room had before that HTML reached the browser. It is checked and
   * reset once the room handle for that HTML has opened.
   */
  #mayBeBehind = false;
  #gapAtMs = -Infinity;
  #events = new Throttle(() => this.#announce());

  /**
   * @param {Channel} channel
   * @param {string} room
   */
  constructor(channel, room) {
    this.#channel = channel;
    this.#room = room;
  }

  /** @param {Rollcall} client */
  async open(client) {
    const options = { state: true, backlog: false };
    const feed = await client.listen(this.#room, { ...options, since: this.#since });
    if (feed.recovered !== false && !feed.truncated) return feed;

    // Some messages after `since` are gone. Subscribe again without a replay, because the remaining fragments could
    // depend on the missing ones.
    leave(feed);
    return client.listen(this.#room, options);
  }

  /**
   * @param {RoomElement} element
   * @param {boolean} isCopy Whether the element comes from a page cache. Its `since` then covers the fragments that it
   *   shows, but the page may have been cached before a fetch for another change ended.
   */
  onRender(element, isCopy) {
    const since = readRevision(element.getAttribute("since"));
    const mayBeBehind = this.#hasChanged || this.#url !== location.href;
    this.#hasChanged = false;
    this.#url = location.href;
    if (mayBeBehind && (since === undefined || isCopy)) this.#events.request();
    if (since === undefined && this.#source) return;

    const hasOthers = [...this.#channel.elements].some((other) => other !== element && other.isConnected);
    this.#since = hasOthers && this.#since !== undefined ? Math.min(this.#since, since ?? Infinity) : since;
    this.#mayBeBehind ||= mayBeBehind;
    this.#source = undefined;
    this.#events.pause();
    this.#channel.open();
  }

  /** @param {Handle} handle */
  onOpen(handle) {
    if (!this.#channel.handle) this.#hasChanged = true;
    if (!handle.recovered) this.#since = undefined;
    // State changes are not replayed. So in a room with state, the page may lack a change even after a complete replay
    // of the messages.
    const isComplete = handle.recovered && handle.state.size === 0;
    if (!isComplete && (this.#mayBeBehind || this.#hasChanged)) this.#events.request();
    this.#mayBeBehind = false;
    this.#source = handle;
    this.#events.resume();

    handle.on("message", (message) => this.#receive(handle, message));
    handle.on("state", this.#noteChange);
    handle.on("edited", this.#noteChange);
    handle.on("deleted", this.#noteChange);
  }

  /** @param {"gap" | "outage" | "end"} kind */
  onInterruption(kind) {
    this.#hasChanged = true;
    if (kind === "gap") return this.#noteGap();

    this.#gapAtMs = -Infinity;
    if (kind === "outage") return;
    this.#source = undefined;
    this.#events.pause();
  }

  /**
   * Requests one `rollcall:change` event after the client has missed events. The client reports such a gap once for
   * each subscription, without naming the subscription, so reports soon after the first are ignored. The changes after
   * the first report arrive as ordinary events, unless they were evicted.
   */
  #noteGap() {
    if (performance.now() - this.#gapAtMs < SAME_GAP_MS && !this.#source?.truncated) return;
    this.#gapAtMs = performance.now();
    this.#events.request();
  }

  /**
   * @param {Handle} handle
   * @param {RoomMessage} message
   */
  #receive(handle, message) {
    // A member's transient message, such as a cursor, changes nothing that a fetch could return.
    if (message.store === false && !message.published) return;
    this.#hasChanged = true;
    const element = [...this.#channel.elements].find(({ isConnected }) => isConnected);
    if (handle !== this.#source || !element) return;

    if (message.lost) this.#noteGap();
    if (message.store !== false) this.#since = message.revision;
    if (isFragment(message)) this.#apply(handle, message, element);
    else this.#events.request();
  }

  /**
   * @param {Handle} handle
   * @param {RoomMessage} message
   * @param {Element} source
   */
  async #apply(handle, { data, revision, store }, source) {
    try {
      await applyFragment(String(data), source);
    } catch (error) {
      console.error(`rollcall: could not apply message ${revision} of the room "${this.#room}"`, error);
      return this.#noteChange();
    }

    // Advance the `since` attribute, because the Back button restores a copy of the page, which must resume after the
    // fragments that it shows.
    if (handle !== this.#source || store === false) return;
    for (const element of this.#channel.elements) {
      const shown = readRevision(element.getAttribute("since")) ?? 0;
      if (revision > shown) element.write("since", String(revision));
    }
  }

  #noteChange = () => {
    this.#hasChanged = true;
    this.#events.request();
  };

  #announce() {
    const elements = [...this.#channel.elements];
    // Postpone the event while Turbo is loading. It ignores a refresh during a visit, and a frame whose request is
    // cancelled by each refresh would never load.
    if (elements.some((element) => refreshed(element)?.hasAttribute("aria-busy"))) return this.#events.request();

    for (const element of elements) {
      const event = new CustomEvent("rollcall:change", {
        bubbles: true,
        cancelable: true,
        detail: { room: this.#room },
      });
      if (element.dispatchEvent(event) && element.hasAttribute("refresh")) refresh(element);
    }
  }
}

/**
 * The Turbo frame or the page that the attribute `refresh` names.
 * @param {Element} element
 */
function refreshed(element) {
  const id = element.getAttribute("refresh");
  if (id === null) return null;
  return id ? document.getElementById(id) : document.documentElement;
}

/** @param {Element} element */
function refresh(element) {
  const { Turbo } = Object(globalThis);
  const target = Object(refreshed(element));
  if (Turbo && target === document.documentElement) {
    Turbo.renderStreamMessage('<turbo-stream action="refresh"></turbo-stream>');
  } else if (Turbo && target.localName === "turbo-frame") {
    if (target.src) target.reload();
    else target.src = location.href;
  } else {
    console.error(
      `rollcall: refresh="${element.getAttribute("refresh")}" needs Turbo, and must be empty or a <turbo-frame>'s id`,
    );
  }
}

/**
 * A template may render a missing revision as "" or "None".
 * @param {string | null} text
 */
function readRevision(text) {
  const revision = /^\s*\d+\s*$/.test(text ?? "") ? Number(text) : NaN;
  return Number.isSafeInteger(revision) ? revision : undefined;
}

/** How long after a gap the client's other subscriptions can still report the same one. */
const SAME_GAP_MS = 5000;
