// Which failures a feed retries, and after how long.

import { TEMPORARY_CODES } from "../common/arguments.js";

/**
 * Whether a server has refused the request. Only a server's `unauthenticated` names a field.
 * @param {import("rollcall-client").RollcallError} error
 */
export const isRefusal = ({ code, field }) =>
  code === "unauthenticated" ? field !== undefined : code !== "closed" && !TEMPORARY_CODES.includes(code);

export const backOff = (/** @type {number} */ ms) => Math.min(2 * ms, MAX_RETRY_MS);

export const MIN_RETRY_MS = 500;
export const MAX_RETRY_MS = 5000;
