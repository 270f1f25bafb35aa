// Starts the first call of the token callback while the WebAssembly module downloads.

/** @typedef {(refresh: boolean, onTooEarly?: () => void) => Promise<unknown>} Ask */

/**
 * Calls `ask` now, and returns a function in its place whose first call has that result.
 * @param {Ask} ask Calls `onTooEarly` if its result must not be used.
 * @returns {Ask}
 */
export function askEarly(ask) {
  // The callback may use variables that its application sets right after it calls `connect`.
  /** @type {Promise<unknown> | undefined} */
  let early = Promise.resolve().then(() => ask(false, () => (early = undefined)));
  early.then(
    (token) => {
      // A user may sign in during the download, while there is no client to tell.
      if (!token) early = undefined;
    },
    () => {},
  );

  return async (refresh) => {
    if (!early) return ask(refresh);
    const result = early;
    early = undefined;

    try {
      return await result;
    } catch (error) {
      // The owner of a lazy client has yet to add its listener for this error.
      await new Promise((resolve) => setTimeout(resolve));
      throw error;
    }
  };
}
