// Which chunks replace earlier ones in the AI SDK's message, and how two of them combine. This module performs no I/O.

/** @import { Chunk } from "./log.js" */

/**
 * Returns one chunk with the effect of both, or nothing if `later` has to be applied after `earlier`.
 * @param {Chunk} earlier An update: metadata, a preliminary tool result, or a new value of a data part.
 * @param {Chunk} later A chunk for the same part.
 * @returns {Chunk | undefined}
 */
export function combine(earlier, later) {
  if (earlier.type === "message-metadata") {
    const messageMetadata = merge(earlier.messageMetadata, later.messageMetadata);
    return messageMetadata && { ...later, messageMetadata };
  }
  if (earlier.type.startsWith("data-")) return later;
  const isResult = later.type === "tool-output-available" || later.type === "tool-output-error";
  if (earlier.type === "tool-output-available" ? !isResult : later.type.endsWith("-start")) return undefined;
  return { ...later, ...Object.fromEntries(STICKY_FIELDS.map((field) => [field, later[field] ?? earlier[field]])) };
}

/**
 * Merges metadata as the AI SDK does. Returns nothing if an object follows another kind of value: the merged object would
 * extend what that value has replaced.
 * @param {any} earlier
 * @param {any} later
 * @returns {object | undefined}
 */
function merge(earlier, later) {
  if (!isObject(earlier) || !isObject(later)) return undefined;
  const merged = new Map(Object.entries(earlier));
  for (const [key, value] of Object.entries(later)) {
    const next = isObject(value) && merged.has(key) ? merge(merged.get(key), value) : value;
    if (next === undefined) return undefined;
    merged.set(key, next);
  }
  return Object.fromEntries(merged);
}

/** @param {unknown} value */
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** A part keeps these fields if a chunk omits them. */
const STICKY_FIELDS = ["providerMetadata", "toolMetadata", "providerExecuted"];
