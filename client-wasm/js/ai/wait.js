// Waiting for a condition or a time, for both ends of a run.

/** Wakes the tasks that wait for a condition on their owner's state. */
export class Waiters {
  /** @type {Set<() => void>} */
  #checks = new Set();

  notify = () => {
    for (const check of [...this.#checks]) check();
  };

  /**
   * Resolves when the condition holds, the signal is aborted or the time is up. The caller checks which.
   * @param {() => unknown} condition
   * @param {{ signal?: AbortSignal, ms?: number }} [limits]
   * @returns {Promise<void>}
   */
  until(condition, { signal, ms } = {}) {
    return new Promise((resolve) => {
      const finish = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", finish);
        this.#checks.delete(check);
        resolve();
      };
      const check = () => void ((signal?.aborted || condition()) && finish());
      const timer = ms === undefined ? undefined : setTimeout(finish, ms);
      signal?.addEventListener("abort", finish);
      this.#checks.add(check);
      check();
    });
  }
}

/**
 * @param {number} ms
 * @param {AbortSignal} [signal]
 */
export const delay = (ms, signal) => new Waiters().until(() => false, { ms, signal });

/**
 * React Native's signals have neither `throwIfAborted` nor `reason`.
 * @param {AbortSignal} [signal]
 */
export function throwIfAborted(signal) {
  if (signal?.aborted) throw abortReason(signal);
}

/** @param {AbortSignal} [signal] */
const abortReason = (signal) => signal?.reason ?? abortError("The request was aborted.");

/**
 * `useChat` knows an abort by the error's name. React Native has no `DOMException`.
 * @param {string} message
 */
export const abortError = (message) => Object.assign(new Error(message), { name: "AbortError" });

/**
 * Stops waiting for a promise when the signal is aborted, without cancelling its work.
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(abortReason(signal));
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}
