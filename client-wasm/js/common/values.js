// Finds the values that `JSON.stringify` would silently empty, drop or turn into null, copies values, and orders keys.

import { isBytes } from "./bytes.js";

/**
 * Copies an argument of a call that has to wait, because the caller may modify it meanwhile. The copy is sent or
 * refused exactly as the original would be now.
 * @template T
 * @param {T} value
 * @returns {T}
 */
export function copyArgument(value) {
  try {
    return copyPart(value, 0);
  } catch {
    // The value is circular or has a getter that throws. The call reports that when it checks its arguments.
    return value;
  }
}

/**
 * @param {any} value
 * @param {number} depth
 * @returns {any}
 */
function copyPart(value, depth) {
  if (typeof value !== "object" || value === null) return value;
  if (depth > MAX_DEPTH) throw new RangeError();
  // A `Buffer` is copied with the `slice` of `Uint8Array`, because its own `slice` would share the memory.
  if (isBytes(value)) return ArrayBuffer.isView(value) ? Uint8Array.prototype.slice.call(value) : value.slice(0);
  if ("toJSON" in value || !["Object", "Array"].includes(typeOf(value))) {
    return findLoss(value) ? value : JSON.parse(JSON.stringify(value));
  }
  if (Array.isArray(value)) return value.map((item) => copyPart(item, depth + 1));

  const copy = Object.fromEntries(Object.entries(value).map(([key, part]) => [key, copyPart(part, depth + 1)]));
  if (!isClassInstance(value)) return copy;
  // A class instance may provide options through getters on its prototype, which may read private fields that the copy
  // lacks. So the copy gets a prototype that runs those getters on the original object.
  const inherited = new Proxy(Object.getPrototypeOf(value), { get: (base, key) => Reflect.get(base, key, value) });
  return Object.setPrototypeOf(copy, inherited);
}

/**
 * Describes the first part of a value that JSON cannot carry. `toJSON` methods apply, and `undefined` counts as absent.
 * @param {unknown} value
 * @returns {string | undefined} The rest of an error message that starts with the argument's name.
 */
export function findLoss(value) {
  /** @type {string | undefined} */
  let problem;
  try {
    if (isPlain(value, 0)) return undefined;

    JSON.stringify(value, function (key, part) {
      const loss = problem === undefined && describeLoss(part, this, key);
      if (loss) {
        problem = `${key === "" ? "is" : `has at key ${JSON.stringify(key)}`} ${loss[0]}, which JSON cannot carry; ${loss[1]}`;
      }
      return problem === undefined ? part : undefined;
    });
  } catch {
    problem ??= "cannot be serialized as JSON; remove circular references and BigInt values";
  }
  return problem;
}

/**
 * Whether a value has only parts that JSON obviously carries. This is much faster than a replacer function.
 * @param {any} value
 * @param {number} depth
 * @returns {boolean}
 */
function isPlain(value, depth) {
  if (typeof value === "string") return !LONE_SURROGATE.test(value);
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value === "boolean" || value === null || value === undefined) return true;
  if (value instanceof Date && value.toJSON === Date.prototype.toJSON) return Number.isFinite(value.getTime());
  if (typeof value !== "object" || depth > MAX_PLAIN_DEPTH || value.toJSON !== undefined) return false;

  if (Array.isArray(value)) {
    return typeOf(value) === "Array" && Array.prototype.every.call(value, (item) => isPlain(item, depth + 1));
  }
  if (typeOf(value) !== "Object" || isClassInstance(value)) return false;
  return Object.keys(value).every((key) => !LONE_SURROGATE.test(key) && isPlain(value[key], depth + 1));
}

/**
 * @param {unknown} value After its `toJSON` method.
 * @param {Record<string, unknown>} holder
 * @param {string} key
 * @returns {[what: string, fix: string] | undefined}
 */
function describeLoss(value, holder, key) {
  if (LONE_SURROGATE.test(key) || (typeof value === "string" && LONE_SURROGATE.test(value))) {
    return ["text with half of a surrogate pair", "cut text between characters, or call toWellFormed()"];
  }
  if (typeof value === "number") {
    return Number.isFinite(value) ? undefined : [String(value), "use a finite number or null"];
  }
  if (typeof value === "symbol") return ["a symbol", "use a string"];
  if (typeof value === "function") return isClassInstance(holder) ? undefined : ["a function", "call or remove it"];
  if (value === null) {
    return typeOf(holder[key]) === "Date" ? ["an invalid Date", "use a valid date or null"] : undefined;
  }
  if (typeof value !== "object") return undefined;
  const type = typeOf(value);
  if (type === "Number") return describeLoss(Number(value), holder, key);
  if (type === "Object" && hasOnlyGetters(value)) {
    return ["an object whose fields are private", "give its class a toJSON method"];
  }
  if (["Object", "Array", "String", "Boolean"].includes(type)) return undefined;
  const what = `an object of type ${type}`;
  if (ArrayBuffer.isView(value) || /ArrayBuffer$|^Blob$|^File$/.test(type)) {
    return [what, "pass a Uint8Array as the whole message or state value, or encode the bytes as a string"];
  }
  if (type === "Map") return [what, "convert it with Object.fromEntries()"];
  if (type === "Set") return [what, "convert it with Array.from()"];
  if (type === "Promise") return [what, "await it"];
  // Built-in types hide their content from JSON. An application's class may set `Symbol.toStringTag` and have fields.
  const isOpaque = /(Error|Event)$/.test(type) && (type === "Error" || type in globalThis);
  return isOpaque || Object.keys(value).length === 0 ? [what, "copy its fields into a plain object"] : undefined;
}

/**
 * The functions in the fields of a class instance are its methods, not its data.
 * @param {object} object
 */
function isClassInstance(object) {
  const prototype = Object.getPrototypeOf(object);
  return !Array.isArray(object) && prototype !== null && Object.getPrototypeOf(prototype) !== null;
}

/**
 * Whether an instance exposes its data only through the getters of its class, which JSON skips.
 * @param {object} object
 */
function hasOnlyGetters(object) {
  if (!isClassInstance(object) || Object.keys(object).length > 0) return false;
  for (let part = object; isClassInstance(part); part = Object.getPrototypeOf(part)) {
    if (Object.values(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(part))).some(({ get }) => get)) {
      return true;
    }
  }
  return false;
}

/**
 * Orders strings as the server orders their UTF-8 bytes.
 * @param {string} a
 * @param {string} b
 */
export function compareCodePoints(a, b) {
  let at = 0;
  while (at < a.length && a[at] === b[at]) at++;
  return (a.codePointAt(at) ?? -1) - (b.codePointAt(at) ?? -1);
}

/**
 * The index of the first item of a sorted list that is not below a value.
 * @template T
 * @param {T[]} list
 * @param {(item: T) => number} compare Compares an item with the value.
 */
export function sortedIndex(list, compare) {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(list[middle]) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The deepest nesting that is copied, which is far more than a server accepts. */
const MAX_DEPTH = 256;
/** The nesting depth at which `isPlain` gives up and returns false, so that it stops early on a circular value. */
const MAX_PLAIN_DEPTH = 16;
const LONE_SURROGATE = new RegExp("\\p{Cs}", "u");
/** @param {unknown} value */
const typeOf = (value) => Object.prototype.toString.call(value).slice("[object ".length, -1);
