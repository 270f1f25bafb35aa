// Shows the members in a <rollcall-presence>, each as a copy of its template. Members choose their own names and
// metadata, so these only ever become text.
//
// The rows of an unchanged member stay in the page. A join then does not lay out the whole list again, and takes no
// row's focus away.

/** @import { Member } from "rollcall-client" */

/**
 * The rows that each element has made, and the HTML of the template that they came from. A member who changes becomes
 * a new object, and so gets new rows.
 * @type {WeakMap<Element, { html: string, rows: WeakMap<Member, Element[]> }>}
 */
const caches = new WeakMap();

/** @param {Element} element */
export function forgetRows(element) {
  caches.delete(element);
}

/**
 * @param {Element} element
 * @param {Member[]} members
 */
export function showMembers(element, members) {
  const template = element.querySelector("template");
  const rows = new Set(template && rowsFor(element, template, members));

  // This also removes the rows that a cached page has kept from its last visit, but not those of a nested element.
  for (const shown of element.querySelectorAll("[data-member]")) {
    if (!rows.has(shown) && shown.parentElement?.closest(element.localName) === element) shown.remove();
  }

  /** @type {Element | null} */
  let previous = template;
  for (const row of rows) {
    if (previous?.nextElementSibling !== row) previous?.after(row);
    previous = row;
  }
}

/**
 * @param {Element} element
 * @param {HTMLTemplateElement} template
 * @param {Member[]} members
 */
function rowsFor(element, template, members) {
  const html = template.innerHTML;
  const cached = caches.get(element);
  /** @type {WeakMap<Member, Element[]>} */
  const rows = cached?.html === html ? cached.rows : new WeakMap();
  caches.set(element, { html, rows });

  return members.flatMap((member) => {
    const known = rows.get(member);
    // A morph of the element's children may have reused a row for other content.
    if (known?.every((row) => row.getAttribute("data-member") === member.name)) return known;

    const filled = fill(template, member);
    rows.set(member, filled);
    return filled;
  });
}

/**
 * @param {HTMLTemplateElement} template
 * @param {Member} member
 */
function fill(template, member) {
  const copy = document.importNode(template.content, true);
  for (const slot of copy.querySelectorAll("[data-field]")) {
    slot.textContent = fieldOf(member, slot.getAttribute("data-field") ?? "");
  }

  const rows = [...copy.children];
  for (const row of rows) row.setAttribute("data-member", member.name);
  return rows;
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
