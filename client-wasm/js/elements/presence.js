// <rollcall-presence>: joins a room, and shows its members through a template.

import { invalid } from "../common/arguments.js";
import { Channel } from "./channel.js";
import { forgetRows, showMembers } from "./member_rows.js";
import { RoomElement } from "./room_element.js";

/** @import { Rollcall } from "rollcall-client" */
/** @import { Behavior, Handle } from "./channel.js" */

export class PresenceElement extends RoomElement {
  static get observedAttributes() {
    return ["room", "as", "meta", "watch", "keep-on-reload", "state"];
  }

  /** @override */
  findChannel() {
    const { room } = this;
    const as = this.getAttribute("as") ?? undefined;
    const isMember = !this.hasAttribute("watch");
    const keepOnReload = this.hasAttribute("keep-on-reload");
    const key = JSON.stringify([room, as, isMember, keepOnReload]);
    return Channel.find(key, (channel) => new Presence(channel, room, isMember ? { as, keepOnReload } : undefined));
  }
}

/** @implements {Behavior} */
class Presence {
  #channel;
  #room;
  #joinOptions;
  /** @type {string | undefined} The last attribute `meta`. */
  #meta;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #renderTimer;

  /**
   * @param {Channel} channel
   * @param {string} room
   * @param {{ as: string | undefined, keepOnReload: boolean } | undefined} joinOptions Without them, it only watches.
   */
  constructor(channel, room, joinOptions) {
    this.#channel = channel;
    this.#room = room;
    this.#joinOptions = joinOptions;
  }

  /** @param {Rollcall} client */
  async open(client) {
    if (!this.#joinOptions) return client.listen(this.#room, { presence: true, transient: false, backlog: false });
    return client.join(this.#room, { ...this.#joinOptions, meta: parseMeta(this.#meta), backlog: false });
  }

  /** @param {RoomElement} element */
  onRender(element) {
    const meta = element.getAttribute("meta") ?? this.#meta;
    const hasNewMeta = meta !== this.#meta;
    this.#meta = meta;
    if (hasNewMeta || this.#channel.isStopped) this.#channel.open();

    // A morph may have changed the rows, or reused them for other content.
    forgetRows(element);
    showMembers(element, this.#channel.handle?.members ?? []);
  }

  /** @param {Handle} handle */
  onOpen(handle) {
    for (const type of /** @type {const} */ (["joined", "updated", "left"])) handle.on(type, this.#scheduleRender);
    this.#scheduleRender();
  }

  onInterruption() {
    this.#scheduleRender();
  }

  /** Delays the rendering, so that a burst of joins renders the list only once. */
  #scheduleRender = () => {
    if (this.#renderTimer !== undefined) return;
    this.#renderTimer = setTimeout(() => {
      this.#renderTimer = undefined;
      for (const element of this.#channel.elements) showMembers(element, this.#channel.handle?.members ?? []);
    });
  };
}

/** @param {string | undefined} text */
function parseMeta(text) {
  try {
    return text ? JSON.parse(text) : undefined;
  } catch (error) {
    throw invalid("meta", `must be a JSON object such as {"label": "Ann"}: ${error}`);
  }
}
