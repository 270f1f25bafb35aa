// Retries a call that opens a handle, such as `join`. The React hooks, the HTML elements and the package's `retry`
// entry point use this module. The main client does not load it.

import { TEMPORARY_CODES, failure } from "./arguments.js";

/** @import { RollcallError } from "rollcall-client" */

/**
 * Calls `attempt` until it succeeds, with growing pauses. The first call starts before this returns.
 * @template T
 * @param {() => Promise<T>} attempt
 * @param {(error: RollcallError) => boolean} shouldRetry Receives every failure, also after the abort.
 * @param {AbortSignal} [signal] Prevents further attempts. One in progress still delivers its result.
 */
export async function repeat(attempt, shouldRetry, signal) {
  for (let pauseMs = MIN_RETRY_MS; !signal?.aborted; pauseMs = backOff(pauseMs)) {
    try {
      return await attempt();
    } catch (error) {
      if (!shouldRetry(/** @type {RollcallError} */ (error))) throw error;
    }
    if (!signal?.aborted) await pause(jitter(pauseMs), signal);
  }
  throw failure("closed", "the retry was aborted by its signal");
}

/**
 * @param {number} ms
 * @param {AbortSignal} [signal]
 */
function pause(ms, signal) {
  return new Promise((resolve) => {
    const finish = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", finish);
      resolve(undefined);
    };
    const timer = setTimeout(finish, ms);
    signal?.addEventListener("abort", finish);
  });
}

export const isTemporary = (/** @type {RollcallError} */ error) => TEMPORARY_CODES.includes(error?.code);

/**
 * Whether the error is a server's refusal, rather than a temporary or local failure. The client also raises
 * `unauthenticated` itself, but only a server's error with that code has a `field`.
 * @param {RollcallError} error
 */
export const isRefusal = ({ code, field }) =>
  code === "unauthenticated" ? field !== undefined : code !== "closed" && !TEMPORARY_CODES.includes(code);

export const backOff = (/** @type {number} */ ms) => Math.min(2 * ms, MAX_RETRY_MS);

/** Randomizes a pause, so that the pages that one outage has hit do not all retry at once. */
export const jitter = (/** @type {number} */ ms) => ms * (0.5 + Math.random());

export const MIN_RETRY_MS = 500;
export const MAX_RETRY_MS = 5000;
