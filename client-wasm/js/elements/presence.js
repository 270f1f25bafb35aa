// <rollcall-presence>: joins a room, and shows its members through a template. Members choose their own names and
// metadata, so these only ever become text.

import { invalid } from "../common/arguments.js";
import { Channel } from "./channel.js";
import { RoomElement } from "./room_element.js";

/** @import { Member, Rollcall } from "rollcall-client" */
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
    render(element, this.#channel.handle?.members ?? []);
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
      for (const element of this.#channel.elements) render(element, this.#channel.handle?.members ?? []);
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

/**
 * @param {Element} element
 * @param {Member[]} members
 */
function render(element, members) {
  // Remove the members shown so far, including those that a cached page has kept from its last visit.
  for (const shown of element.querySelectorAll("[data-member]")) shown.remove();

  const template = element.querySelector("template");
  if (!template) return;
  const list = document.createDocumentFragment();
  for (const member of members) {
    const copy = document.importNode(template.content, true);
    for (const slot of copy.querySelectorAll("[data-field]")) {
      slot.textContent = fieldOf(member, slot.getAttribute("data-field") ?? "");
    }
    for (const item of [...copy.children]) {
      item.setAttribute("data-member", member.name);
      list.append(item);
    }
  }
  template.after(list);
}

/**
 * @param {Member} member
 * @param {string} path Such as `name` or `meta.label`.
 */
function fieldOf(member, path) {
  const value = path.split(".").reduce((parent, key) => Object(parent)[key], /** @type {unknown} */ (member));
  // A member could send an object whose conversion to text throws.
  return ["string", "number", "boolean"].includes(typeof value) ? String(value) : "";
}
