// The room list, and the panel with the largest rooms by state.

import { copiesOnClick, count, el, plural, setAttribute, setText, userText } from "./dom.js";
import { field, holdOrder, part, setRows, size } from "./format.js";
import { fullness, PAGE, ruleOf } from "./room_index.js";
import { ago, duration, everySecond } from "./time.js";

/** @import { RoomUsage as Usage } from "rollcall-client" */
/** @import { Live } from "./live.js" */
/** @import { Listing, RoomIndex, StateSize } from "./room_index.js" */
/** @import { Route } from "./route.js" */
/** @typedef {{ room: string, members?: number, usage?: Usage, state?: StateSize }} Row */

/** The most rooms that the list shows. Others are found by their prefix. */
const LIMIT = 200;
/** The number of rooms in the panel of the largest ones. */
const LARGEST = 5;
/** The panel of the largest rooms shows the age of its data once that is this old. */
const STALE_MS = 3000;

/** @type {Record<string, (row: Row) => number | undefined>} The figure that each column sorts by, largest first. */
const FIGURES = {
  room: () => 0,
  members: ({ members }) => members,
  last_message_ms: ({ usage }) => usage?.last_message_ms,
  messages: ({ usage }) => usage?.messages,
  message_bytes: ({ usage }) => usage?.message_bytes,
  state_bytes: ({ state }) => state?.bytes,
  archived_bytes: ({ usage }) => usage?.archived_bytes,
};

export class Rooms {
  #index;
  #route;
  #live;
  #filter = field("#room-form input");
  #list = part("room-list");
  /** @type {Listing & { prefix: string, rankedAt?: number } | null} */
  #listing = null;
  /** @type {Map<string, HTMLElement>} */
  #lines = new Map();
  #sort = "members";
  #isReading = false;

  /**
   * @param {RoomIndex} index
   * @param {Route} route
   * @param {Live} live
   */
  constructor(index, route, live) {
    this.#index = index;
    this.#route = route;
    this.#live = live;
    route.onChange(() => this.refresh());
    everySecond(() => this.refresh());
    this.#filter.addEventListener("input", () => this.refresh(true));
    part("room-form").addEventListener("submit", (event) => {
      event.preventDefault();
      route.go("rooms", this.#prefix.replace(/\/+$/, ""));
    });
    for (const button of part("rooms-head").querySelectorAll("button")) {
      button.addEventListener("click", () => {
        this.#sort = button.dataset.by ?? "room";
        this.refresh(true);
      });
    }
    copiesOnClick(part("rooms-copy"), () => part("rooms-command").textContent);
  }

  /** @param {string} command A terminal command that joins a room. */
  suggest(command) {
    setText(part("rooms-command"), command);
  }

  /** @param {boolean} [resort] Reorders the rows even under the pointer. */
  refresh(resort = false) {
    this.#draw(resort);
    void this.#read();
  }

  get #prefix() {
    return this.#filter.value.trim();
  }

  get #isVisible() {
    return this.#route.pane.id === "rooms";
  }

  async #read() {
    const { standing, watching } = this.#live.picture();
    if (this.#isReading || standing !== "live" || !watching) return;
    this.#isReading = true;
    const prefix = this.#prefix;
    const sort = this.#sort;
    const isVisible = this.#isVisible;
    const [listing] = await Promise.all([
      isVisible ? this.#readListing(prefix, sort) : null,
      this.#index.readLargest(),
    ]).finally(() => (this.#isReading = false));
    if (listing) this.#listing = { ...listing, prefix };
    this.#drawLargest();
    this.#draw(false);
    if (prefix !== this.#prefix || sort !== this.#sort || isVisible !== this.#isVisible) void this.#read();
  }

  /**
   * Reads the first rooms by name and, if there are more, adds those that rank highest in the sorted column.
   * @param {string} prefix
   * @param {string} sort
   */
  async #readListing(prefix, sort) {
    const listing = await this.#index.list(prefix);
    if (!listing.usage || !listing.more || sort === "room") return listing;
    const ranked = await this.#index.rank(prefix, sort, LIMIT);
    if (!ranked) return listing;

    const usage = new Map([...ranked.usage, ...listing.usage]);
    const sizes = new Map([...ranked.sizes, ...listing.sizes]);
    return { ...listing, usage, sizes, rankedAt: ranked.asOf };
  }

  /** @returns {Row[]} */
  #rows() {
    const { members, largest, isDeferred } = this.#index;
    const sizes = isDeferred ? this.#listing?.sizes : undefined;
    const usage = this.#listing?.usage;
    const states = new Map(largest?.map((state) => [state.room, state]));
    const prefix = this.#prefix;
    const figure = FIGURES[this.#sort];
    // Sort rooms with equal values by recent activity, as the server does when it picks the top rooms for a column.
    // With another tie-break, the list would show rooms that the server did not pick, and whose usage it did not send.
    const isRanked = this.#listing?.rankedAt && this.#sort !== "room";
    const activity = (/** @type {Row} */ row) => (isRanked && row.usage?.last_revision) || 0;
    return [...new Set([...(sizes ?? members).keys(), ...(usage?.keys() ?? []), ...states.keys()])]
      .filter((room) => `${room}/`.startsWith(prefix))
      .map((room) => ({
        room,
        members: isDeferred ? sizes?.get(room) : (members.get(room)?.size ?? 0),
        usage: usage?.get(room),
        state: states.get(room),
      }))
      .sort((a, b) => (figure(b) ?? 0) - (figure(a) ?? 0) || activity(b) - activity(a) || (a.room < b.room ? -1 : 1));
  }

  /** @param {boolean} resort */
  #draw(resort) {
    if (!this.#isVisible) return;
    const rows = this.#rows();
    const shown = rows.slice(0, LIMIT);
    if (!resort) holdOrder(this.#list, shown, [...this.#lines.keys()], ({ room }) => room);
    this.#lines = new Map(shown.map((row) => [row.room, fill(this.#lines.get(row.room) ?? this.#line(row.room), row)]));
    setRows(this.#list, [...this.#lines.values()], (line) => line);
    for (const button of part("rooms-head").querySelectorAll("button")) {
      const order = this.#sort === "room" ? "ascending" : "descending";
      setAttribute(button.parentElement, "aria-sort", button.dataset.by === this.#sort ? order : null);
    }
    const listing = this.#listing && this.#prefix.startsWith(this.#listing.prefix) ? this.#listing : null;
    part("rooms").toggleAttribute("data-usage", this.#listing?.usage !== null);
    part("rooms").toggleAttribute("data-stored", this.#index.largest !== null);
    part("rooms").toggleAttribute(
      "data-archived",
      rows.some(({ usage }) => usage?.archived_bytes),
    );
    part("rooms-empty").hidden = !listing?.usage || rows.length > 0 || this.#prefix !== "";
    setText(part("rooms-count"), listing === null ? "" : `${count(rows.length)}${listing.more ? "+" : ""}`);
    setText(
      part("rooms-note"),
      listing === null
        ? "Loading rooms…"
        : [
            rows.length === 0 &&
              this.#prefix !== "" &&
              "No listed room has this prefix. Press Enter to open it anyway.",
            rows.length === 0 && this.#prefix === "" && !listing.usage && "No room has members.",
            rows.length > LIMIT && `Showing ${LIMIT} rooms. Type a prefix to find others.`,
            listing.rankedAt &&
              `All rooms were ranked ${duration(Date.now() - listing.rankedAt)} ago, and ties go to the most recently active.`,
            listing.more &&
              !listing.rankedAt &&
              this.#sort !== "room" &&
              `${this.#index.isDeferred ? "The list" : "Usage"} covers the first ${count(PAGE)} rooms by name. Operators can sort all rooms.`,
            listing.note,
          ]
            .filter(Boolean)
            .join(" "),
    );
  }

  /**
   * @param {string} room
   * @returns {HTMLElement}
   */
  #line(room) {
    return el(
      "tr",
      { onclick: () => this.#route.go("rooms", room) },
      el(
        "td",
        {},
        el(
          "button",
          { type: "button", title: room },
          el("i", { class: "dot", "aria-hidden": "true" }),
          userText(room),
          el("span", { class: "chip full" }),
        ),
      ),
      ...[
        "figure",
        "figure usage",
        "figure usage",
        "figure usage",
        "figure stored",
        "figure archived",
        "rule usage",
      ].map((name) => el("td", { class: name })),
    );
  }

  #drawLargest() {
    const largest = this.#index.largest?.slice(0, LARGEST) ?? [];
    part("largest-zone").hidden = largest.length === 0;
    const age = Date.now() - this.#index.largestAsOf;
    part("largest-age").hidden = age < STALE_MS;
    setText(part("largest-age"), `Ranked ${duration(age)} ago.`);
    setRows(
      part("largest"),
      largest.map((state) => {
        const { room, entries, bytes, limit_bytes: limit } = state;
        const bar = el("i", { "aria-hidden": "true" });
        bar.style.setProperty("--used", `${((100 * bytes) / Math.max(1, limit)).toFixed(1)}%`);
        return el(
          "li",
          { title: plural(entries, "entry", "entries"), "data-full": fullness(state) !== "" },
          el("button", { type: "button", onclick: () => this.#route.go("rooms", room) }, userText(room)),
          el("span", {}, `${size(bytes)} of ${size(limit)}`),
          bar,
        );
      }),
    );
  }
}

/**
 * Writes a room's figures into its table row.
 * @param {HTMLElement} line
 * @param {Row} row
 */
function fill(line, { members, usage, state }) {
  const last = usage?.last_message_ms && ago(usage.last_message_ms);
  const cells = [
    members !== undefined && count(members),
    last && (last === "now" ? last : `${last} ago`),
    usage && count(usage.messages),
    usage && size(usage.message_bytes),
    state?.bytes && size(state.bytes),
    usage?.archived_bytes && size(usage.archived_bytes),
    usage && ruleOf(usage),
  ];
  cells.forEach((text, column) => setText(line.children[column + 1], text || "–"));
  setText(line.querySelector(".full"), fullness(state));
  line.toggleAttribute("data-full", fullness(state) !== "");
  line.toggleAttribute("data-empty", members === 0);
  return line;
}
