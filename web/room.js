// The console's view of the selected room: its statistics, its members, the forms that send to the room, and the
// subscription that supplies the view's panels with data.

import { reason, submits } from "./call.js";
import { count, el, plural, setText, userText } from "./dom.js";
import { field, part, setRows, size } from "./format.js";
import { userLink } from "./links.js";
import { askToPublish } from "./publish.js";
import { HISTORY, History } from "./room_history.js";
import { fullness, ruleOf } from "./room_index.js";
import { StateEntries } from "./room_state.js";
import { Tail } from "./room_tail.js";
import { roomOf } from "./store.js";
import { everySecond, exact } from "./time.js";

/** @import { Feed, Rollcall } from "rollcall-client" */
/** @import { Held } from "./held.js" */
/** @import { RoomData } from "./room_data.js" */
/** @import { RoomIndex } from "./room_index.js" */
/** @import { Route } from "./route.js" */

/** The most members that the room's panel lists. The Users view has all of them. */
const NAMED = 100;

export class Room {
  /** @type {(text: string) => void} Called with the filter that finds the room's members in the Users view. */
  onFind = () => {};

  #index;
  #held;
  /** @type {string | null} */
  #name = null;
  /** @type {Feed | null} */
  #feed = null;
  /**
   * Increases whenever the view opens or closes a room. A response is ignored if this has changed since its request.
   */
  #visit = 0;
  #isReading = false;
  /** Whether subscribing failed for a temporary reason. */
  #shouldRetry = false;
  /** @type {[History, StateEntries, Tail]} */
  #panels;

  /**
   * @param {RoomIndex} index
   * @param {Route} route
   * @param {Held} held
   * @param {RoomData} data
   */
  constructor(index, route, held, data) {
    this.#panels = [new History(data), new StateEntries(data), new Tail()];
    this.#index = index;
    this.#held = held;
    route.onChange(() => route.room !== this.#name && this.#show(route.room));
    everySecond(() => this.#refresh());
    part("room-back").addEventListener("click", () => {
      route.go("rooms");
      route.focusTitle();
    });
    part("room-find").addEventListener("click", () => this.onFind(`${this.#name}/`));
    part("room-publish").addEventListener("click", () => askToPublish(this.#name ?? "", () => this.#client));
    const text = field("#room-say input");
    submits(part("room-join"), part("room-result"), async () => {
      await held.join(`${this.#name}/${field("#room-join input").value.trim()}`, { device: "default" });
      text.focus();
    });
    submits(part("room-say"), part("room-result"), async () => {
      const { username, device } = this.#speaker();
      await this.#client.sendMessage(username, { text: text.value }, { device });
      text.value = "";
    });
  }

  /** Subscribes again on the console's new connection. */
  connected() {
    this.#show(this.#name);
  }

  /** Shows the message field if this page has joined the room, and otherwise asks for a name. */
  showSpeaker() {
    const speaker = this.#speaker();
    part("room-join").hidden = speaker !== undefined;
    part("room-say").hidden = speaker === undefined;
    if (speaker) {
      field("#room-say input").placeholder = `Send a message as ${speaker.username.slice(`${this.#name}/`.length)}`;
    }
  }

  /** @returns {Rollcall} */
  get #client() {
    return this.#held.client;
  }

  #speaker() {
    return this.#held.values().find(({ username }) => roomOf(username) === this.#name);
  }

  /** @param {string | null} name */
  #show(name) {
    this.#feed?.leave().catch(() => {});
    this.#feed = null;
    this.#name = name;
    this.#visit += 1;
    this.#shouldRetry = true;
    for (const id of ["room-result", "room-problem", "room-facts", "room-full"]) part(id).replaceChildren();
    part("room-title").replaceChildren(userText(name ?? ""));
    for (const panel of this.#panels) panel.show(null, "Loading…");
    this.showSpeaker();
    this.#refresh();
  }

  #refresh() {
    if (this.#name === null) return;
    this.#drawMembers(this.#name);
    if (!this.#held.rollcall) return;
    if (this.#shouldRetry) void this.#listen(this.#name);
    void this.#readFacts(this.#name);
  }

  /** @param {string} name */
  async #listen(name) {
    const client = this.#client;
    const visit = this.#visit;
    this.#shouldRetry = false;
    /** @type {(state: boolean, note: string) => Promise<void>} The note explains why there is no state. */
    const subscribe = async (state, note) => {
      const feed = await client.listen(name, {
        history: HISTORY,
        presence: true,
        state,
        reactions: true,
        backlog: false,
      });
      if (visit !== this.#visit) return void feed.leave().catch(() => {});
      this.#feed?.leave().catch(() => {});
      this.#feed = feed;
      feed.on("error", (error) => {
        if (feed !== this.#feed) return;
        this.#feed = null;
        this.#fail(error);
      });
      setText(part("room-problem"), "");
      const [history, entries, tail] = this.#panels;
      history.show(feed, "", name);
      entries.show(state ? feed : null, note, name);
      tail.show(feed, "");
    };
    try {
      await subscribe(true, "");
    } catch (caught) {
      const error = /** @type {Error & { code: string }} */ (caught);
      // The room's state may be unreadable in the archive. Messages are archived separately and may be intact, so
      // subscribe again without the state.
      if (error.code === "internal" && !this.#feed) await subscribe(false, "Unavailable.").catch(() => {});
      if (visit === this.#visit) this.#fail(error);
    }
  }

  /** @param {Error & { code: string }} error */
  #fail(error) {
    this.#shouldRetry = TEMPORARY.includes(error.code);
    const isForbidden = error.code === "forbidden";
    setText(
      part("room-problem"),
      isForbidden ? `This token may not read the room: ${error.message}` : (reason(error) ?? error.message),
    );
    if (this.#feed) return;
    for (const panel of this.#panels) {
      panel.show(null, isForbidden ? "Needs the permission to read this room." : "Unavailable.");
    }
  }

  /** @param {string} name */
  async #readFacts(name) {
    if (this.#isReading) return;
    this.#isReading = true;
    const listing = await this.#index.list(`${name}/`, 1);
    this.#isReading = false;
    if (name !== this.#name) return;
    const usage = listing.usage?.get(name);
    const state = this.#index.largest?.find(({ room }) => room === name);
    setText(part("room-full"), fullness(state));
    setText(
      part("room-facts"),
      [
        usage && `${plural(usage.messages, "message")} retained, ${size(usage.message_bytes)}`,
        usage?.last_message_ms && `last message ${exact(usage.last_message_ms)}`,
        state && `state ${size(state.bytes)} of ${size(state.limit_bytes)}`,
        usage?.archived_bytes && `${size(usage.archived_bytes)} archived`,
        usage && `rule ${ruleOf(usage)}`,
      ]
        .filter(Boolean)
        .join(" · "),
    );
  }

  /** @param {string} room */
  #drawMembers(room) {
    const { isDeferred, members } = this.#index;
    const all = (isDeferred ? new Set(this.#feed?.members.map(({ name }) => name)) : members.get(room)) ?? new Set();
    const names = [];
    for (const name of all) if (names.push(name) === NAMED) break;
    setRows(
      part("room-members"),
      names.sort().map((name) => el("li", {}, el("i", { class: "dot", "aria-hidden": "true" }), userLink(name))),
    );
    setText(part("room-members-count"), count(all.size));
    setText(
      part("room-members-note"),
      all.size === 0 && (this.#feed || !isDeferred)
        ? "No members."
        : all.size > NAMED
          ? `and ${count(all.size - NAMED)} more`
          : "",
    );
    part("room-find").hidden = all.size === 0;
  }
}

/**
 * Error codes after which subscribing is tried again. `internal` is among them because a lost object of the archive
 * causes it only until that object is recovered or discarded.
 */
const TEMPORARY = ["no_quorum", "overloaded", "rate_limited", "timeout", "unreachable", "internal"];
