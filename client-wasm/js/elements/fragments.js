// Decides which messages are HTML, and hands those to Turbo or htmx.

/** @import { RoomMessage } from "rollcall-client" */

/**
 * Whether a message is HTML from the back end, and so is safe to insert into the page. Any member can send the event
 * `html`, but none can set `published`. An `editable` message is refused too, because its author is a member, and a
 * replay has that member's last edit in place of the published data.
 * @param {RoomMessage} message
 */
export function isFragment({ event, data, published, editable, edited_by_author }) {
  return event === "html" && typeof data === "string" && published === true && !editable && !edited_by_author;
}

/**
 * Applies fragments in the order of the calls. Resolves once the page shows this one.
 * @param {string} html
 * @param {Element} source
 */
export async function applyFragment(html, source) {
  const { Turbo, htmx } = Object(globalThis);
  const template = document.createElement("template");
  template.innerHTML = html;

  if (template.content.querySelector("turbo-stream")) {
    if (!Turbo) throw new Error("it is a Turbo Stream, but window.Turbo is missing; load Turbo");
    Turbo.renderStreamMessage(html);
    // Turbo renders in the next frame. `render` returns the promise of the rendering that has already started.
    await Promise.all([...document.querySelectorAll("html > turbo-stream")].map((stream) => Object(stream).render()));
  } else if (htmx?.swap) {
    await swapOutOfBand(htmx, html, insertedIds(template.content), source);
  } else {
    throw new Error("it has no <turbo-stream>, and window.htmx is missing; wrap it in one, or load htmx");
  }
}

/**
 * Applies a fragment with htmx, and removes the older elements whose ids it has duplicated. The server may already have
 * rendered the row that the fragment inserts. Turbo removes such duplicates by itself, but htmx does not.
 * @param {any} htmx
 * @param {string} html
 * @param {string[]} ids
 * @param {Element} source
 */
function swapOutOfBand(htmx, html, ids, source) {
  const existing = ids.flatMap((id) => document.getElementById(id) ?? []);
  // A view transition would defer the swap until after the check below.
  const swapping =
    parseInt(htmx.version) < 4
      ? htmx.swap(source, html, { swapStyle: "none", transition: false })
      : htmx.swap({ text: html, sourceElement: source, target: source, swap: "none", transition: false });

  for (const element of existing) {
    if (document.querySelectorAll(`[id="${CSS.escape(element.id)}"]`).length > 1) element.remove();
  }
  return swapping;
}

/**
 * The ids of the elements that a fragment adds beside others.
 * @param {DocumentFragment} fragment
 * @returns {string[]}
 */
function insertedIds(fragment) {
  const parents = [...fragment.querySelectorAll("*")].filter((element) =>
    SWAP_ATTRIBUTES.some((name) => /^(before|after|append|prepend)/.test(element.getAttribute(name) ?? "")),
  );
  const ids = parents.flatMap((parent) => [...parent.children].map(({ id }) => id)).filter(Boolean);
  // Table rows are wrapped in a template.
  return [...ids, ...[...fragment.querySelectorAll("template")].flatMap(({ content }) => insertedIds(content))];
}

const SWAP_ATTRIBUTES = ["hx-swap-oob", "data-hx-swap-oob"];
