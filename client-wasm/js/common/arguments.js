// Argument checks that depend on JavaScript's types: names, option objects and misspelled options.
// The protocol's own rules are checked by the WebAssembly module.

import { copyArgument, findLoss } from "./values.js";

/** @typedef {Error & { code: string, field?: string, reason?: string }} Failure */
/** @typedef {Record<string, unknown>} Options */

/**
 * Calls the application's `getToken` in a way that also suits callbacks that expect no request.
 * @template T
 * @param {(request: any) => T} getToken
 * @param {{ refresh: boolean, refused?: string[], open?: string[] }} request
 */
export function requestToken(getToken, request) {
  if (hasOwnDefault(getToken)) return getToken(undefined);
  // Identity SDKs merge their first argument into their own options, so the properties are not enumerable.
  const given = Object.defineProperty({}, "refresh", { value: request.refresh });
  // `refused` and `open` are lists of rooms. They are passed as getters, so that the client can detect whether the
  // application's `getToken` reads them.
  for (const name of ["refused", "open"]) {
    if (name in request) Object.defineProperty(given, name, { get: () => Reflect.get(request, name) });
  }
  return getToken(given);
}

/**
 * Checks what `getToken` returned, and removes the white space that a file or a response leaves around a JWT.
 * @param {unknown} value
 */
export function readToken(value) {
  if (typeof value === "string") return PADDED_JWT.test(value) ? value.trim() : value;
  if (typeof value !== "object" || value === null) return value;
  throw invalid(
    "getToken",
    `must return the token as a string, got ${describe(value)}; return the field or text that holds it`,
  );
}

/**
 * Whether the first parameter has a default that a token request must not replace, as in `(url = "/token") => …`.
 * @param {Function} callback
 */
function hasOwnDefault(callback) {
  const source = Function.prototype.toString.call(callback);
  const start = callback.length === 0 && (PARAMETER_DEFAULT.exec(source) ?? TRANSPILED_DEFAULT.exec(source));
  return Boolean(start && !REQUEST_DEFAULT.test(source.slice(start.index + start[0].length)));
}

/**
 * @param {string} code
 * @param {string} message
 * @param {unknown} [cause]
 * @returns {Failure}
 */
export function failure(code, message, cause) {
  return Object.assign(new Error(message, cause === undefined ? {} : { cause }), { code });
}

/**
 * @param {string} field The argument, as the caller names it.
 * @param {string} problem
 * @returns {Failure}
 */
export function invalid(field, problem) {
  return Object.assign(failure("invalid_argument", `${field} ${problem}`), { field });
}

/**
 * Describes a value for an error message. The contents of strings and objects may be secret and are omitted.
 * @param {unknown} value
 */
export function describe(value) {
  if (Array.isArray(value)) return "an array";
  if (typeof value === "object" && value !== null) return "an object";
  if (typeof value === "bigint") return `the BigInt ${value}n`;
  return ["string", "function"].includes(typeof value) ? `a ${typeof value}` : String(value);
}

/**
 * Converts an integer to its decimal string, so that numeric ids can be names. An id object stands for the result of
 * its `toJSON` method.
 * @param {string} field
 * @param {unknown} value
 */
export function toName(field, value) {
  const isIdObject = typeof value === "object" && value !== null && "toJSON" in value;
  const name = isIdObject && typeof value.toJSON === "function" ? value.toJSON() : value;
  if (typeof name === "string" || typeof name === "bigint" || Number.isSafeInteger(name)) return String(name);
  throw invalid(field, `must be a string or an integer, got ${describe(value)}`);
}

/**
 * Returns a value unchanged if JSON can carry all of it.
 * @template T
 * @param {string} field
 * @param {T} value
 */
export function checkJson(field, value) {
  const problem = findLoss(value);
  if (problem) throw invalid(field, problem);
  return value;
}

/**
 * A single name stands for a list of one.
 * @param {unknown} value
 */
export function toNames(value, field = "usernames") {
  if (value instanceof Set) throw invalid(field, "must be an array or a single name, got a Set; pass [...set]");
  if (!Array.isArray(value)) return [toName(field, value)];
  try {
    return value.map((name, index) => toName(`${field}[${index}]`, name));
  } catch (error) {
    // The error's message names the invalid item, as in `usernames[2]`. Its `field` property must be the name of an
    // argument, so reset it to the name without the index.
    throw Object.assign(/** @type {Failure} */ (error), { field });
  }
}

/**
 * @param {string} field
 * @param {unknown} value
 */
function checkTime(field, value) {
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= 0) return value;
  throw invalid(
    field,
    `must be a whole number of milliseconds since 1970, such as date.getTime(), got ${describe(value)}`,
  );
}

/**
 * Builds `room/name`. An error names the part at fault, because the caller never sees the combined username.
 * @param {string} room
 * @param {string} field The argument that `name` came from.
 * @param {string} name
 */
export function usernameIn(room, field, name) {
  checkPart("room", room);
  checkPart(field, name);
  const username = `${room}/${name}`;
  if (byteLength(username) <= USERNAME_BYTES) return username;
  const isRoomLonger = field === "as" && byteLength(room) > byteLength(name);
  throw invalid(
    isRoomLonger ? "room" : field,
    `is too long: room, slash and name have ${byteLength(username)} bytes, the limit is ${USERNAME_BYTES}`,
  );
}

/**
 * @param {string} field
 * @param {string} text
 */
function checkPart(field, text) {
  if (text === "") throw invalid(field, "must not be empty");
  if (FORBIDDEN.test(text)) {
    throw invalid(field, `must not contain whitespace or control characters, got ${JSON.stringify(text)}`);
  }
}

/** @param {unknown} history */
export function checkHistory(history) {
  checkRange("history", history, 0, MAX_HISTORY);
}

/**
 * @param {string} field
 * @param {unknown} value
 * @param {number} min
 * @param {number} [max]
 */
export function checkRange(field, value, min, max) {
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= min && value <= (max ?? value)) return value;
  throw invalid(
    field,
    `must be an integer from ${min}${max === undefined ? "" : ` to ${max}`}, got ${describe(value)}`,
  );
}

/**
 * @param {string} field
 * @param {unknown} value
 */
export function checkFlag(field, value) {
  if (typeof value !== "boolean") throw invalid(field, `must be true or false, got ${describe(value)}`);
}

/**
 * Returns the known options that have a value, with names converted, and `meta` checked and copied.
 * Warns once about each unknown option.
 * @param {string} method
 * @param {unknown} given
 * @param {string[]} known
 * @returns {Options}
 */
export function readOptions(method, given, known) {
  // `condition && { to }` is a common way to omit options.
  if (given === undefined || given === null || given === false || given === "") return {};
  if (typeof given !== "object" || Array.isArray(given) || given instanceof Map) {
    const got = given instanceof Map ? "a Map" : describe(given);
    throw invalid("options", `of ${method}() must be an object such as { ${known[0]}: … }, got ${got}`);
  }
  for (const name of Object.keys(given)) {
    if (known.includes(name)) continue;
    if (DESTRUCTIVE.test(method) && NARROWING.test(name)) throw unknownOption(method, name, known);
    warnOnce(`rollcall: ${method}() ignores the unknown option "${name}"; its options are ${known.join(", ")}`);
  }
  if (method in NARROWED_BY) requireValue(given, ...NARROWED_BY[method]);

  /** @type {Options} */
  const options = {};
  for (const name of known) {
    const value = Reflect.get(given, name);
    if (value === undefined || (value === null && name !== "data" && name !== "set")) continue;
    if (name === "usernames") options[name] = toNames(value);
    else if (name === "rooms") options[name] = toNames(value, name);
    else if (name === "meta") options[name] = copyArgument(checkJson(name, value));
    else if (name === "servers" || name === "statePrefixes") options[name] = copyArgument(value);
    else if (name === "original_sent_at_ms") options[name] = checkTime(name, value);
    else if (name === "by" && method !== "commit") options[name] = toName(name, value);
    else if (name === "after" && method !== "getRooms" && method !== "getState") {
      options[name] = value; // a revision
    } else if (name === "user" && value === true && ["listen", "useFeed"].includes(method)) options[name] = value;
    else {
      options[name] =
        NAME_OPTIONS.includes(name) && !(name === "key" && method === "connect") ? toName(name, value) : value;
    }
  }
  return options;
}

/**
 * Throws if the option `name` is present but empty, as in `{ to: undefined }`. Treating it as omitted would send a
 * message to more recipients, or delete more, than the caller intended.
 * @param {object} given
 * @param {string} name
 * @param {string} effect What omitting the option does.
 */
export function requireValue(given, name, effect) {
  const value = Reflect.get(given, name);
  if (name in given && (value === undefined || value === null || value === false || value === "")) {
    throw invalid(name, `is ${value === "" ? "empty" : value}; pass a value, or omit the option to ${effect}`);
  }
}

/**
 * Like `readOptions`, but refuses unknown options. Ignoring a misspelled recipient, condition or lifetime would change
 * a write's effect.
 * @param {string} method
 * @param {unknown} given
 * @param {string[]} known
 */
export function readStrictOptions(method, given, known) {
  const names = typeof given === "object" && !Array.isArray(given) ? Object.keys(given ?? {}) : [];
  const unknown = names.find((name) => !known.includes(name));
  if (unknown !== undefined) throw unknownOption(method, unknown, known);
  return readOptions(method, given, known);
}

/**
 * Refuses an options object after a call's last parameter, because it may be meant to narrow an audience or a deletion.
 * Other extra arguments are ignored, because a method that is passed as a callback also receives indexes, collections
 * and events.
 * @param {string} method
 * @param {ArrayLike<unknown>} args
 * @param {number} count The number of parameters.
 */
export function refuseSurplus(method, args, count) {
  const surplus = args[count];
  if (args.length !== count + 1 || typeof surplus !== "object" || surplus === null) return;

  const isPlain = !Object.getPrototypeOf(Object.getPrototypeOf(surplus) ?? surplus);
  const names = isPlain ? Object.keys(surplus).join(", ") : "";
  if (!names) return;
  throw invalid(
    "options",
    `{ ${names} } cannot be argument ${count + 1} of ${method}(), which takes ${count}; move or remove them`,
  );
}

/**
 * @param {string} method
 * @param {string} name
 * @param {string[]} known
 */
const unknownOption = (method, name, known) => invalid(name, `is unknown to ${method}(); use ${known.join(", ")}`);

/** @param {string} text */
export function warnOnce(text) {
  if (warnings.has(text) || warnings.size >= MAX_WARNINGS) return;
  warnings.add(text);
  console.warn(text);
}

/** @param {string} text */
const byteLength = (text) => new TextEncoder().encode(text).length;

/** The errors after which the same call may succeed later. */
export const TEMPORARY_CODES = [
  "timeout",
  "unreachable",
  "no_quorum",
  "overloaded",
  "rate_limited",
  "outcome_unknown",
  "unauthenticated",
];
/** @type {Set<string>} */
const warnings = new Set();
/**
 * Matches the methods that would delete or overwrite more than intended if they ignored an unknown option that looks
 * like a condition or filter. `NARROWING` matches the names of such options.
 */
const DESTRUCTIVE = /^(endSession|disconnectUser|deleteMessage|edit)/;
const NARROWING =
  /^(if|unless|condition|expect|only|except|where|filter|dry|preview|simulate|device.|session|socket|connection)/i;
/**
 * By method, the option that `requireValue` checks, and the effect of omitting that option.
 * @type {Record<string, [name: string, effect: string]>}
 */
const NARROWED_BY = {
  send: ["to", "send to the whole room"],
  sendMessage: ["to", "send to all subscribers"],
  endSession: ["device", "end all sessions of the user"],
  clearState: ["prefix", "clear the whole room"],
  "state.set": ["ifRevision", "overwrite any revision"],
  "state.append": ["ifRevision", "append to any revision"],
  "state.increment": ["ifRevision", "add to any revision"],
  "state.delete": ["ifRevision", "delete any revision"],
};
const MAX_HISTORY = 1000;
const MAX_WARNINGS = 100;
const NAME_OPTIONS = ["device", "to", "prefix", "inbox", "room", "user", "from", "after", "key"];
const PADDED_JWT = /^\s*[\w-]+\.[\w-]+\.[\w-]+\s*$/;
const PARAMETER_DEFAULT = /^[^(]*\(\s*(?:[\w$]+|\{[^{}]*\})\s*=\s*/;
const TRANSPILED_DEFAULT = /\?\s*arguments\[0\]\s*:\s*/;
/** Matches the default values, such as `{}`, which show that a `getToken` parameter expects the token request. */
const REQUEST_DEFAULT = /^(?:\{\s*(?:\}|refresh\b)|undefined\b|void 0)/;
const USERNAME_BYTES = 128;
const FORBIDDEN = new RegExp("[\\p{White_Space}\\p{Cc}\\p{Cs}]", "u");
