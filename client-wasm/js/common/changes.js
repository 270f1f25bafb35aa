// What a change does to a value of room state, for the views that show writes before the server has confirmed them.

import { decodeBytes } from "./bytes.js";

/** @import { Options } from "./arguments.js" */
/** @typedef {(changes: Options[], sending: Promise<{ revisions: number[] }>) => void} CommitListener */
/**
 * Lets the handles of one member show each other's writes. `observe` sets the listener for a handle's own commits, and
 * `show` adds another handle's commit to its optimistic view.
 * @typedef {{ observe: (listener: CommitListener) => void, show: CommitListener }} PendingCommits
 */

/**
 * The caller may modify its value, and the view must show what other clients will read.
 * @param {Options} change
 * @returns {Options}
 */
export function copyOf(change) {
  try {
    return typeof change.set === "object" ? JSON.parse(JSON.stringify(change)) : decodeBytes({ ...change }, "set");
  } catch {
    // The request fails for the same reason, with an error that names the field.
    return {};
  }
}

/**
 * A change that the server will refuse because of the value's type changes nothing.
 * @param {unknown} value
 * @param {{ change: Options }} write
 */
export function apply(value, { change: { set, append, increment, delete: isDeleted } }) {
  if (set !== undefined) return set;
  if (typeof append === "string" && (value === undefined || typeof value === "string")) return (value ?? "") + append;
  if (typeof increment === "number" && (value === undefined || Number.isSafeInteger(value))) {
    const sum = Number(value ?? 0) + increment;
    return Number.isSafeInteger(sum) ? sum : value;
  }
  return isDeleted === true ? undefined : value;
}

/**
 * @param {unknown} a
 * @param {unknown} b
 */
export function isSame(a, b) {
  if (a instanceof Uint8Array && b instanceof Uint8Array) {
    return a.length === b.length && a.every((byte, at) => byte === b[at]);
  }
  return a === b || JSON.stringify(a) === JSON.stringify(b);
}
