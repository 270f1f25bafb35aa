// The open room's state as a tree of keys, kept current by its subscription.

import { run } from "./call.js";
import { count, el, lastDigits, plural, setAttribute, setText, userText } from "./dom.js";
import { lifetime, parsedPreview, preview } from "./entry_text.js";
import { ExactEntries } from "./exact_entries.js";
import { field, part, setRows } from "./format.js";
import { treeRows } from "./key_tree.js";
import { askToClear, askToDeleteKey } from "./repair_delete.js";
import { askToSet } from "./repair_set.js";
import { everySecond, exact } from "./time.js";

/** @import { Feed } from "rollcall-client" */
/** @import { TreeRow } from "./key_tree.js" */
/** @import { Entry, RoomData } from "./room_data.js" */

/** Rows listed. With more keys than this, branches start closed. */
const LIMIT = 200;
/** The shortest time between redraws, because each one lists all matching keys. */
const REDRAW_MS = 200;

export class StateEntries {
  #data;
  #exact;
  /** @type {Feed | null} */
  #feed = null;
  #room = "";
  #note = "";
  #filter = field("#entries-filter");
  #isDue = false;
  /** @type {Map<string, boolean>} Whether each branch that the user has toggled is open. */
  #toggled = new Map();
  /** @type {Map<string, HTMLElement>} Rows are updated in place, so the buttons of a busy key stay clickable. */
  #lines = new Map();

  /** @param {RoomData} data */
  constructor(data) {
    this.#data = data;
    this.#exact = new ExactEntries(data, "");
    this.#filter.addEventListener("input", () => this.#draw());
    everySecond(() => this.#feed && this.#drawSoon());
    part("entries-add").addEventListener("click", () => askToSet(data, this.#room));
    part("entries-clear").addEventListener("click", () => {
      const state = this.#feed?.state;
      const prefix = this.#filter.value;
      if (state) {
        askToClear(data, this.#room, prefix, () =>
          state.entries(prefix).map(([key]) => ({ key, revision: state.revision(key) })),
        );
      }
    });
  }

  /**
   * @param {Feed | null} feed
   * @param {string} note Shown without a feed.
   */
  show(feed, note, room = "") {
    this.#feed = feed;
    this.#note = note;
    this.#room = room;
    this.#exact = new ExactEntries(this.#data, room);
    this.#filter.value = "";
    this.#toggled.clear();
    part("room").removeAttribute("data-entries");
    part("entries-result").replaceChildren();
    feed?.on("state", () => this.#drawSoon());
    this.#draw();
  }

  #drawSoon() {
    if (!this.#isDue) setTimeout(() => this.#draw(), REDRAW_MS);
    this.#isDue = true;
  }

  #draw() {
    this.#isDue = false;
    const state = this.#feed?.state;
    const filter = this.#filter.value;
    const keys = state?.entries(filter).map(([key]) => key) ?? [];
    const rows = [];
    for (const row of treeRows(
      keys,
      (prefix) => this.#toggled.get(prefix) ?? (keys.length <= LIMIT || filter.startsWith(prefix)),
    )) {
      if (rows.push(row) === LIMIT) break;
    }
    this.#drawRows(rows);
    setText(part("entries-count"), state ? count(state.size) : "");
    // The panel keeps its width once it had content. Otherwise a short-lived key, such as a lock, would shake the page.
    if (state?.size) part("room").toggleAttribute("data-entries", true);
    part("entries-tools").hidden = !state;
    part("entries-clear").hidden = keys.length === 0;
    setText(part("entries-clear"), filter ? "Clear these keys…" : "Clear state…");
    const unlisted = rows.reduce(
      (left, { branch }) => left - (!branch ? 1 : branch.isOpen ? 0 : branch.size),
      keys.length,
    );
    const rest = unlisted > 0 ? `and ${plural(unlisted, "more key")}. Type a prefix to find them.` : "";
    const none = state?.size === 0 ? "No entries." : "No key has this prefix.";
    setText(part("entries-note"), !state ? this.#note : keys.length === 0 ? none : rest);
    const { problem } = this.#exact;
    setText(part("entries-problem"), problem && `Expiry is not shown, and large numbers may be rounded: ${problem}`);
    if (!state || document.hidden) return;
    const visible = rows
      .filter(({ branch }) => !branch)
      .map(({ path }) => ({ key: path, revision: state.revision(path) }));
    void this.#exact.update(visible).then((hasRead) => hasRead && this.#drawSoon());
  }

  /** @param {TreeRow[]} rows */
  #drawRows(rows) {
    this.#lines = new Map(
      rows.map((row) => {
        const id = `${row.branch ? "branch" : "key"} ${row.depth} ${row.path}`;
        const line = this.#lines.get(id) ?? (row.branch ? this.#branchLine(row) : this.#keyLine(row));
        line.style.setProperty("--depth", String(row.depth));
        if (row.branch) {
          setAttribute(line.firstElementChild, "aria-expanded", String(row.branch.isOpen));
          setText(line.querySelector("small"), plural(row.branch.size, "key"));
        } else {
          this.#fillKey(line, row.path);
        }
        return [id, line];
      }),
    );
    setRows(part("entries"), [...this.#lines.values()], (line) => line);
  }

  /**
   * @param {TreeRow} row
   * @returns {HTMLElement}
   */
  #branchLine({ path, label }) {
    const button = el("button", { type: "button", title: path }, el("strong", {}, userText(label)), el("small"));
    button.addEventListener("click", () => {
      this.#toggled.set(path, button.getAttribute("aria-expanded") !== "true");
      this.#draw();
    });
    return el("li", { class: "branch" }, button);
  }

  /**
   * @param {TreeRow} row
   * @returns {HTMLElement}
   */
  #keyLine({ path, label }) {
    return el(
      "li",
      { "data-key": path },
      el(
        "span",
        {},
        el("strong", { title: path }, userText(label)),
        el("small", { class: "revision" }),
        el("small", { class: "lifetime" }),
      ),
      el(
        "span",
        { class: "repair" },
        this.#button("Edit", path, askToSet),
        this.#button("Delete", path, askToDeleteKey),
      ),
      el("code"),
    );
  }

  /**
   * @param {HTMLElement} line
   * @param {string} key
   */
  #fillKey(line, key) {
    const state = this.#feed?.state;
    const entry = this.#exact.get(key);
    const revision = entry?.revision ?? state?.revision(key);
    setText(line.querySelector(".lifetime"), entry ? lifetime(entry) : "");
    const version = `${revision} ${entry ? "exact" : "parsed"}`;
    if (line.dataset.version === version) return;
    line.dataset.version = version;
    setAttribute(line.querySelector(".lifetime"), "title", entry?.expiresAt ? exact(entry.expiresAt) : null);
    setText(line.querySelector(".revision"), lastDigits(revision));
    setAttribute(line.querySelector(".revision"), "title", `Revision ${revision}`);
    setText(line.querySelector("code"), entry ? preview(entry) : parsedPreview(state?.get(key)));
  }

  /**
   * A button that reads a key's current entry and opens a dialog that shows it.
   * @param {string} verb
   * @param {string} key
   * @param {(data: RoomData, room: string, entry: Entry) => void} open
   */
  #button(verb, key, open) {
    const button = el("button", { type: "button", class: "quiet", "aria-label": `${verb} ${key}` }, `${verb}…`);
    button.addEventListener("click", () =>
      run(button, part("entries-result"), async () => {
        const room = this.#room;
        const entry = await this.#data.entry(room, key);
        if (!entry) throw new Error("This key no longer exists.");
        if (room === this.#room) open(this.#data, room, entry);
      }),
    );
    return button;
  }
}
