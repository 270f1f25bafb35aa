// Declines the backlog of a handle that the package opens on the application's client.

/**
 * The option is not enumerable, because a client of an earlier release would warn that it is unknown.
 * @template {object} Options
 * @param {Options} options
 * @returns {Options}
 */
export const withoutBacklog = (options) => Object.defineProperty(options, "backlog", { value: false });
