// Which chunks replace earlier ones in the AI SDK's message, and how two of them combine. This module performs no I/O.

/** @import { Chunk } from "./log.js" */

/**
 * Returns one chunk with the effect of both, or nothing if `later` has to be applied after `earlier`.
 * @param {Chunk} earlier An update: metadata, a tool's result, or a new value of a data part.
 * @param {Chunk} later A chunk for the same part.
 * @returns {Chunk | undefined}
 */
export function combine(earlier, later) {
  if (earlier.type === "message-metadata") {
    const messageMetadata = mergeMetadata(earlier.messageMetadata, later.messageMetadata);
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
export function mergeMetadata(earlier, later) {
  const { merged, cleared } = overlay(earlier, later) ?? {};
  return cleared?.length === 0 ? merged : undefined;
}

/**
 * Splits metadata that `mergeMetadata` refuses into two updates. `clearing` has the fields of `earlier` in which a value such as
 * `null` keeps an object of `later` from extending an older one. `name` identifies the places of these values.
 * @param {any} earlier
 * @param {any} later
 */
export function splitMetadata(earlier, later) {
  const { merged, cleared } = overlay(earlier, later) ?? {};
  if (!cleared) return { name: "all", clearing: earlier, merged: later };
  return { name: JSON.stringify(cleared), clearing: Object.fromEntries(cleared.map(([field]) => [field, earlier[field]])), merged };
}

/**
 * @param {any} earlier
 * @param {any} later
 * @returns {{ merged: object, cleared: string[][] } | undefined} `cleared` has the paths where an object follows another kind of value.
 */
function overlay(earlier, later) {
  if (!isObject(earlier) || !isObject(later)) return undefined;
  const merged = new Map(Object.entries(earlier));
  const cleared = [];
  for (const [key, value] of Object.entries(later)) {
    const inner = overlay(merged.get(key), value);
    for (const path of inner?.cleared ?? (isObject(value) && merged.has(key) ? [[]] : [])) cleared.push([key, ...path]);
    merged.set(key, inner?.merged ?? value);
  }
  return { merged: Object.fromEntries(merged), cleared };
}

/** @param {unknown} value */
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** A part keeps these fields if a chunk omits them. */
const STICKY_FIELDS = ["providerMetadata", "toolMetadata", "providerExecuted"];
