// @ts-self-types="./rollcall.d.ts"
// Entry of the npm package in React Native, and in other runtimes that may lack WebAssembly. There, it runs the
// build's translation of the module to JavaScript.

import "./loading/react_native_globals.js";
import { failure } from "./common/arguments.js";
import { importer } from "./common/importer.js";
import { environments } from "./loading/environments.js";
import { source } from "./loading/loader.js";
// @ts-expect-error: the build generates this file.
import { initSync } from "./rollcall_bindings.js";
// @ts-expect-error: the build generates this file.
import { WASM_BASE64 } from "./rollcall_wasm.js";

export * from "./client.js";

// `rollcall_translated.js` is the WebAssembly module translated to JavaScript. The import is dynamic, so that a browser
// with WebAssembly does not download it.
// @ts-expect-error: the build generates this file.
const importTranslation = importer("rollcall_translated.js", () => import("./rollcall_translated.js"));

source.environments = environments;
source.isPresent = true;
source.start = async () => {
  const translated = typeof WebAssembly === "undefined" && (await importTranslation());
  try {
    if (translated) startTranslated(translated);
    else initSync({ module: decode(WASM_BASE64) });
  } catch (cause) {
    throw failure(
      "internal",
      `rollcall: could not start rollcall_bg.wasm (${cause}); the runtime must allow WebAssembly or new Function(), which needs 'unsafe-eval' in a page's script-src`,
      cause,
    );
  }
  return undefined;
};

/** @param {{ WebAssembly: unknown, MODULE_BASE64: string }} translated */
function startTranslated(translated) {
  // The generated bindings need a global `WebAssembly` only during `initSync`, so a stand-in is set for that call. It
  // is removed afterwards, because it cannot run other libraries' WebAssembly modules.
  Reflect.set(globalThis, "WebAssembly", translated.WebAssembly);
  try {
    initSync({ module: decode(translated.MODULE_BASE64) });
  } finally {
    Reflect.deleteProperty(globalThis, "WebAssembly");
  }
}

/**
 * Uses a plain loop, because Hermes interprets, and `Uint8Array.from` would call a function for each byte.
 * @param {string} base64
 */
function decode(base64) {
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
