// Compares the installed npm package with its declarations: exports, members, signatures, options and event names.
//
// What exists is read from running objects, because client.js assembles its class at run time.

import ts from "typescript";
import { INTENDED } from "./intended.js";
import { compareEvents, compareOptions } from "./options.js";
import {
  ENTRIES,
  PACKAGE,
  checker,
  declaredExports,
  declaredType,
  isPublic,
  membersOf,
  signaturesOf,
} from "./program.js";
import { compareProperty, compareSignatures } from "./signatures.js";
import { createSamples } from "./samples.js";

/** @import { Callable } from "./options.js" */

/** @type {Set<string>} */
const differences = new Set();
/** @type {Callable[]} */
const callables = [];
const samples = await createSamples();

for (const { entry, types, files } of ENTRIES) {
  const declared = declaredExports(types);
  const values = declared.filter((symbol) => symbol.flags & ts.SymbolFlags.Value);
  for (const file of files) {
    // This Node.js cannot load the entries for `require`. The suite `browser_apps` compares those.
    if (file.endsWith(".cjs")) continue;
    const module = await import(`${PACKAGE}/${file}`);
    compareNames(
      `${file} `,
      Object.keys(module),
      values.map(({ name }) => name),
    );
    if (file !== files[0]) continue;
    for (const symbol of values) {
      if (symbol.name in module) {
        compareExport(`${entry} ${symbol.name}`, module[symbol.name], checker.getTypeOfSymbol(symbol));
      }
    }
  }
  for (const symbol of declared.filter(hasMethods)) {
    const name = `${entry} ${symbol.name}`;
    if (!(name in samples.objects)) differences.add(`${name} has no object in samples.js`);
  }
}
for (const [name, object] of Object.entries(samples.objects)) compareMembers(name, object, declaredType(name));
for (const callable of callables) {
  for (const [name, found, declared] of [
    ...(await compareOptions(callable, samples)),
    ...(await compareEvents(callable)),
  ]) {
    compareNames(name, found, declared);
  }
}

const problems = [
  ...[...differences].filter((difference) => !INTENDED.includes(difference)),
  ...INTENDED.filter((difference) => !differences.has(difference)).map(
    (difference) => `intended.js lists what no longer holds: ${difference}`,
  ),
];
for (const problem of problems) console.error(problem);
// The samples wait for responses that never come.
ts.sys.exit(problems.length > 0 ? 1 : 0);

/**
 * @param {string} prefix
 * @param {string[]} found
 * @param {string[]} declared
 */
function compareNames(prefix, found, declared) {
  for (const name of found) if (!declared.includes(name)) differences.add(`${prefix}${name} is not declared`);
  for (const name of declared) if (!found.includes(name)) differences.add(`${prefix}${name} is not implemented`);
}

/**
 * @param {string} name
 * @param {any} value
 * @param {ts.Type} type
 */
function compareExport(name, value, type) {
  const constructors = type.getConstructSignatures();
  if (constructors.length === 0) return compareFunction(name, value, signaturesOf(type), value);
  const usable = constructors.filter(({ declaration }) => !declaration || isPublic(declaration));
  if (usable.length > 0) compareFunction(name, value, usable, (...args) => new value(...args));
  compareMembers(name, value, type);
}

/**
 * @param {string} name
 * @param {unknown} implementation
 * @param {readonly ts.Signature[]} signatures
 * @param {(...args: any[]) => unknown} call
 */
function compareFunction(name, implementation, signatures, call) {
  if (signatures.length === 0) {
    return void (typeof implementation === "function" && differences.add(`${name} is not declared as a function`));
  }
  if (typeof implementation !== "function") return void differences.add(`${name} is not a function`);
  for (const problem of compareSignatures(implementation, signatures, name)) differences.add(`${name} ${problem}`);
  callables.push({ name, signatures, call });
}

/**
 * @param {string} owner
 * @param {any} object
 * @param {ts.Type} type
 */
function compareMembers(owner, object, type) {
  const found = descriptorsOf(object);
  const declared = membersOf(type);
  declared.delete("prototype");
  const own = [...found].filter(([name, { isForeign }]) => !isForeign || declared.has(name));
  compareNames(
    `${owner}.`,
    own.map(([name]) => name),
    [...declared.keys()],
  );
  for (const [name, symbol] of declared) {
    const member = found.get(name);
    if (!member || member.isForeign) continue;
    const { descriptor, key } = member;
    for (const problem of compareProperty(descriptor, symbol)) differences.add(`${owner}.${name} ${problem}`);
    if (!descriptor.get) {
      compareFunction(`${owner}.${name}`, descriptor.value, signaturesOf(checker.getTypeOfSymbol(symbol)), (...args) =>
        object[key](...args),
      );
    }
  }
}

/**
 * The members of an object, as their classes define them. `bindHandle` hides those behind bound copies.
 * @param {object} object
 */
function descriptorsOf(object) {
  /** @type {Map<string, { key: string | symbol, descriptor: PropertyDescriptor, isForeign: boolean }>} */
  const members = new Map();
  const builtIn = typeof object === "function" ? ["length", "name", "prototype"] : ["constructor"];
  for (
    let owner = object;
    owner !== Object.prototype && owner !== Function.prototype;
    owner = Object.getPrototypeOf(owner)
  ) {
    for (const key of Reflect.ownKeys(owner)) {
      const name = typeof key === "symbol" ? `[${key.description?.replace("nodejs.", "Symbol.")}]` : key;
      // Such names belong to wasm-bindgen, Vue, or the package's other bundles.
      if (builtIn.includes(name) || /^(_|\[rollcall\.)/.test(name)) continue;
      const isForeign = samples.foreignPrototypes.includes(owner);
      if (members.has(name) && !isBoundCopy(members.get(name)?.descriptor)) continue;
      members.set(name, { key, descriptor: Object.getOwnPropertyDescriptor(owner, key) ?? {}, isForeign });
    }
  }
  return members;
}

/** @param {PropertyDescriptor} [descriptor] */
function isBoundCopy({ get, value = get, enumerable } = {}) {
  return (
    !enumerable &&
    typeof value === "function" &&
    /\[native code\]|^\(.*\) => (prototype\[|Reflect\.get)/.test(String(value))
  );
}

/** @param {ts.Symbol} symbol */
function hasMethods(symbol) {
  const isObject = symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface);
  return isObject && [...(symbol.members?.values() ?? [])].some(({ flags }) => flags & ts.SymbolFlags.Method);
}
