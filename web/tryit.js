// Owns the drawer "Try it": join a room, send, register, look up, take a number, each through the public client, and what
// this page holds as a result. The trace of messages in it is trace.js.

import { run, say, submits } from "./call.js";
import { byId, count, el, plural, revisionText, userText } from "./dom.js";
import { Drawer } from "./drawer.js";
import { address, roomOf } from "./store.js";
import { Trace } from "./trace.js";

/** Names of one lookup (the contract's limit). */
const NAMES_LIMIT = 1000;
/** Results of one lookup that are listed. */
const SHOWN_LIMIT = 50;
/** Numbers taken that stay in view. */
const NUMBERS_SHOWN = 6;

export class TryIt {
  #held;
  #route;
  /** The username of the latest join. */
  #entered = null;
  #drawer = new Drawer("tryit");
  #trace = new Trace();
  #numbers = [];

  constructor(held, route) {
    this.#route = route;
    this.#held = held;
    this.#drawer.onToggle = () => this.connected();
    held.onLost = ({ username }, what) => say(byId("enter-result"), "bad", [userText(username), ` ${what}`]);
    submits(byId("enter-form"), byId("enter-result"), () => this.#enter(byId("enter-form").elements));
    submits(byId("send-form"), byId("send-result"), () => this.#send(byId("send-form").elements.text));
    const { elements } = byId("join-form");
    submits(byId("join-form"), byId("join-result"), () => this.#join(elements));
    submits(byId("lookup-form"), byId("lookup-result"), () => this.#lookUp(byId("lookup-form").elements.usernames.value));
    byId("sequence-button").addEventListener("click", () => run(byId("sequence-button"), byId("sequence-result"), () => this.#takeNumber()));
  }

  open() {
    this.#drawer.show(true);
  }

  /** The trace is of the present connection, while somebody looks. */
  connected() {
    this.#trace.listenTo(this.#drawer.isOpen ? this.#held.rollcall : null);
  }

  /** Joins a room and opens it, so that the member and its messages appear beside the drawer. */
  async #enter(fields) {
    const name = fields.username.value.trim();
    const { username } = await this.#held.join(`${fields.room.value.trim()}/${name}`, { device: "default" });
    this.#entered = username;
    this.#route.go("rooms", roomOf(username));
    say(byId("send-result"), "ok");
    byId("send-form").elements.text.focus();
    return [userText(name), " joined ", userText(roomOf(username))];
  }

  async #send(text) {
    const members = this.#held.values().filter(({ username }) => roomOf(username));
    const sender = members.find(({ username }) => username === this.#entered) ?? members.at(-1);
    if (!sender) throw new Error("Join a room first.");
    const { revision } = await this.#held.client.sendMessage(sender.username, { text: text.value }, { device: sender.device });
    text.value = "";
    return ["Sent to ", userText(roomOf(sender.username)), ", revision ", revisionText(revision)];
  }

  async #join(fields) {
    const username = fields.username.value.trim();
    const device = fields.device.value.trim() || "default";
    const ip = fields.ip.value.trim();
    const { revision } = await this.#held.join(username, { ip, port: Number(fields.port.value), device });
    return [userText(username), " joined, revision ", revisionText(revision)];
  }

  async #lookUp(text) {
    const names = [...new Set(text.split(/[\s,]+/).filter(Boolean))];
    if (names.length > NAMES_LIMIT) throw new Error(`At most ${count(NAMES_LIMIT)} names at once.`);
    const { users, unknown, revision } = await this.#held.client.getUserAddress(names);
    const found = users.flatMap(({ username, addresses }) => addresses.map((found) =>
      el("li", { "data-user": username }, el("b", {}, userText(username)), " ", el("span", { class: "mono" }, address(found)), " ", el("small", {}, found.device))));
    const absent = unknown.map((name) => el("li", { "data-unknown": name }, el("b", {}, userText(name)), " is offline"));
    const lines = [...found, ...absent];
    const hidden = lines.length - SHOWN_LIMIT;
    return [el("ul", {}, ...lines.slice(0, SHOWN_LIMIT)), hidden > 0 && `and ${plural(hidden, "more", "more")}, `, el("small", {}, "as of revision ", revisionText(revision))];
  }

  async #takeNumber() {
    const number = await this.#held.client.getSequenceNumber();
    this.#numbers.unshift(number);
    this.#numbers.length = Math.min(this.#numbers.length, NUMBERS_SHOWN);
    const [newest, ...older] = this.#numbers.map(count);
    return [el("b", { class: "number", "data-number": String(number) }, newest), older.length > 0 && el("small", {}, ` previous: ${older.join(", ")}`)];
  }

  /** Draws who this page has joined as. */
  showHeld() {
    byId("held-list").replaceChildren(...this.#held.values().map((held) => {
      const leave = async () => {
        await this.#held.leave(held);
        return [userText(held.username), " left"];
      };
      const button = el("button", { class: "quiet", type: "button", "aria-label": `Leave as ${held.username}` }, "Leave");
      button.addEventListener("click", () => run(button, byId("enter-result"), leave));
      return el("li", {}, el("i", { class: "dot", "aria-hidden": "true" }), el("b", {}, userText(held.username)), el("small", {}, userText(held.device)), button);
    }));
  }
}
