// Which chunks replace earlier ones in the AI SDK's message, and how two of them combine. This module performs no I/O.

/** @import { Chunk } from "./log.js" */

/**
 * Returns one chunk with the effect of both, or nothing if `later` has to be applied after `earlier`.
 * @param {Chunk} earlier An update: a provider's metadata, a tool's result, or a new value of a data part.
 * @param {Chunk} later A chunk for the same part.
 * @returns {Chunk | undefined}
 */
export function combine(earlier, later) {
  if (earlier.type.startsWith("data-")) return later;
  const isResult = later.type === "tool-output-available" || later.type === "tool-output-error";
  if (earlier.type === "tool-output-available" ? !isResult : later.type.endsWith("-start")) return undefined;
  return { ...later, ...Object.fromEntries(STICKY_FIELDS.map((field) => [field, later[field] ?? earlier[field]])) };
}

/** A part keeps these fields if a chunk omits them. */
const STICKY_FIELDS = ["providerMetadata", "toolMetadata", "providerExecuted"];
