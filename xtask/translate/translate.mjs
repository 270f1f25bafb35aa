// Usage: translate.mjs MODULE.wasm, in a directory that has installed the `package.json` beside this file.
//
// Prints `rollcall_translated.js`: polywasm's translation of every function of the module, and polywasm's runtime
// without its translator (decision 0056). polywasm has no interface for that, so this script edits the source of the
// pinned version, and fails if an edit does not match.

// @ts-ignore: the type check has no declarations of Node.js.
import { createRequire } from "node:module";
// @ts-ignore
import process from "node:process";

const load = createRequire(`${process.cwd()}/`);
const { Buffer } = load("node:buffer");
const { readFileSync } = load("node:fs");
/** @type {typeof import("esbuild")} */
const esbuild = load("esbuild");
const POLYWASM = readFileSync(load.resolve("polywasm"), "utf8");
const LICENSE = readFileSync(load.resolve("polywasm/LICENSE.md"), "utf8");

/** The expression with which polywasm compiles `js`, the translation of one function. */
const COMPILE = 'new Function("f", "F", "c", "t", "d", "e", "g", "l", js)';
const HEADER_BYTES = 8;
const CODE_SECTION = 10;

const wasm = readFileSync(process.argv[2]);
const translations = await Promise.all((await translate(wasm)).map(minify));
// The translations stay strings, because Babel needs gigabytes of memory to process them as code.
process.stdout.write(`// Generated from rollcall_bg.wasm. This WebAssembly object can run only MODULE_BASE64.
/*! Contains parts of polywasm (https://github.com/evanw/polywasm).

${LICENSE}*/
${await runtime()}
export const MODULE_BASE64 = "${withoutCode(wasm).toString("base64")}";
const TRANSLATIONS = ${JSON.stringify(translations, null, 1)};
`);

/**
 * Returns the JavaScript source of each function of a module.
 * @param {Uint8Array} bytes
 * @returns {Promise<string[]>}
 */
async function translate(bytes) {
  const source = editPolywasm([
    // A function returns its translation instead of running it.
    [COMPILE, "(() => () => js)"],
    [
      "if (startSection >= 0) funcs[startSection]();",
      "this.translations = funcs.slice(-codeSection.length).map((func) => func());",
    ],
  ]);
  const { Instance, Module } = (await import(`data:text/javascript,${encodeURIComponent(source)}`)).WebAssembly;
  const unusedImports = new Proxy({}, { get: () => ({}) });
  return new Instance(new Module(bytes), unusedImports).translations;
}

/** @param {string} code */
async function minify(code) {
  return (await esbuild.transform(code, { minifyWhitespace: true, minifyIdentifiers: true })).code.trim();
}

/** Returns the source of a polywasm that takes its functions from `TRANSLATIONS`. */
async function runtime() {
  const source = editPolywasm([
    ["i < codeSection.length", "i < TRANSLATIONS.length"],
    ["= compileCode(", "= compileTranslation("],
    // Lets esbuild drop the translator's optimizer, which an import would otherwise generate.
    ["var optimizeNode = compileOptimizations();", ""],
    ["var astBufferSingleton = new Int32Array(1 << 16);", ""],
  ]);
  const replacement = `
    function compileTranslation(funcs, types, createLazyFunc, tables, data, elements, globals, context, wasm, index) {
      const js = TRANSLATIONS[index];
      return ${COMPILE}(funcs, createLazyFunc, context, tables, data, elements, globals, library);
    }`;
  return (await esbuild.transform(source + replacement, { treeShaking: true })).code;
}

/** @param {[from: string, to: string][]} edits */
function editPolywasm(edits) {
  return edits.reduce((source, [from, to]) => {
    const parts = source.split(from);
    if (parts.length === 2) return parts.join(to);
    throw new Error(`\`${from}\` occurs ${parts.length - 1} times in polywasm instead of once; update this edit`);
  }, POLYWASM);
}

/**
 * Removes a module's code section, so that a start does not decode it.
 * @param {Uint8Array} bytes
 */
function withoutCode(bytes) {
  for (let start = HEADER_BYTES; start < bytes.length;) {
    const end = sectionEnd(bytes, start);
    if (bytes[start] === CODE_SECTION) return Buffer.concat([bytes.subarray(0, start), bytes.subarray(end)]);
    start = end;
  }
  throw new Error("the WebAssembly module has no code section");
}

/**
 * A section consists of a one-byte id, its size in LEB128, and its content.
 * @param {Uint8Array} bytes
 * @param {number} start
 */
function sectionEnd(bytes, start) {
  let at = start + 1;
  let size = 0;
  for (let shift = 0; ; shift += 7) {
    const byte = bytes[at++];
    size |= (byte & 0x7f) << shift;
    if ((byte & 0x80) === 0) return at + size;
  }
}
