// Limits the wait for a dynamic import of the client's own code.

import { failure } from "./arguments.js";

/**
 * Returns a function that resolves to the module. If the import fails or exceeds the limit, that function rejects with
 * `unreachable`, and its next call starts another. An import reports no progress and cannot be aborted, so a slow one
 * continues, and its result serves the later calls.
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} start
 */
export function importer(name, start) {
  /** @type {Promise<T> | undefined} */
  let attempt;
  /** @type {(module: T) => void} Resolves the newest attempt. */
  let finish;
  async function begin() {
    let timer;
    try {
      return await new Promise((resolve, reject) => {
        finish = resolve;
        timer = setTimeout(() => reject(new Error(TIMED_OUT)), LIMIT_MS);
        start().then((module) => {
          finish(module);
          attempt ??= Promise.resolve(module);
        }, reject);
      });
    } catch (cause) {
      attempt = undefined;
      throw failure("unreachable", `rollcall: could not load ${name} (${cause}); check the network`, cause);
    } finally {
      clearTimeout(timer);
    }
  }
  return () => (attempt ??= begin());
}

/** @param {unknown} error An error of a function that `importer` has returned. */
export const hasTimedOut = (error) => Object(error).cause?.message === TIMED_OUT;

const LIMIT_MS = 60_000;
const TIMED_OUT = `not loaded after ${LIMIT_MS / 1000} s`;
