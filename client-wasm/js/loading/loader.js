// Finds and starts the WebAssembly module, and explains what to configure when that fails.

import { describe, failure, invalid } from "../common/arguments.js";

/** @import { Environments } from "./environments.js" */
/** @typedef {(options: { module_or_path: Uint8Array }) => Promise<unknown>} Init */
/** @typedef {(wasmUrl?: string | URL) => Promise<{ bytes: Uint8Array, url?: string | URL }>} Read */
/**
 * The `Rollcall` of another copy of the client.
 * @typedef {{ connect(options: unknown): Promise<unknown> }} Replacement
 */

/**
 * How the module is obtained; the entry files set these functions. `replace` is called if a download fails.
 * `isPresent` means that no download is needed. `start` takes the place of reading and instantiating the module.
 * `sockets` takes the place of `EarlySockets`, and `inflate` that of `DecompressionStream`.
 * @type {{
 *   environments?: Environments,
 *   read?: Read,
 *   replace?: (error: unknown) => Promise<Replacement | undefined>,
 *   start?: () => Promise<undefined>,
 *   inflate?: (data: ArrayBuffer) => Promise<string | undefined>,
 *   isPresent?: boolean,
 *   sockets?: { take(url: string): WebSocket | undefined, close(): void },
 * }}
 */
export const source = {};

/** @param {string | URL} [url] Where the module was expected. */
export const locationHint = (url) => source.environments?.locationHint(url) ?? "check that the server provides it";

export const WITHOUT_WASM_HINT =
  "use the HTTP API, Server-Sent Events, or pusher-js with the Pusher-compatible endpoint";
/** A module with one `externref` parameter. Reference types are the newest WebAssembly feature that the client needs. */
export const REFERENCE_TYPES_PROBE = Uint8Array.of(0, 97, 115, 109, 1, 0, 0, 0, 1, 5, 1, 96, 1, 111, 0);
const HEADER_BYTES = 8;

/** @type {Promise<Replacement | undefined> | undefined} */
let loading;

/**
 * Starts the module once. After a failure the next call tries again.
 * @param {Init} init
 * @param {unknown} wasmUrl
 */
export function load(init, wasmUrl) {
  if (wasmUrl !== undefined && typeof wasmUrl !== "string" && !(wasmUrl instanceof URL)) {
    throw invalid("wasmUrl", `must be a string or a URL, got ${describe(wasmUrl)}`);
  }
  if (typeof WebAssembly === "undefined" && !source.start) {
    throw failure(
      "internal",
      `rollcall: this runtime has no WebAssembly, as in Safari's Lockdown Mode; import rollcall-client/react-native, or ${WITHOUT_WASM_HINT}`,
    );
  }
  source.environments?.checkGlobals();
  loading ??= (source.start?.() ?? start(init, wasmUrl)).catch((error) => {
    loading = undefined;
    source.environments?.checkCompiler();
    throw error;
  });
  return loading;
}

/**
 * Loads the standalone build of the client as a fallback, if the package's entry point has set `source.replace`.
 * @param {unknown} error Why a part of this copy is missing.
 */
export const findReplacement = (error) => source.replace?.(error).catch(() => undefined);

/**
 * @param {Init} init
 * @param {string | URL} [wasmUrl]
 */
async function start(init, wasmUrl) {
  let module;
  try {
    module = await /** @type {Read} */ (source.read)(wasmUrl);
  } catch (error) {
    const replacement = await findReplacement(error);
    if (!replacement) throw error;
    source.isPresent = true;
    return replacement;
  }
  try {
    await init({ module_or_path: module.bytes });
    source.isPresent = true;
    return undefined;
  } catch (cause) {
    throw startError(module, cause);
  }
}

/**
 * @param {Awaited<ReturnType<Read>>} module
 * @param {unknown} cause
 */
function startError({ bytes, url }, cause) {
  const explain = (/** @type {string} */ hint, code = "internal") =>
    failure(code, `rollcall: could not start ${url ?? "rollcall_bg.wasm"} (${cause}); ${hint}`, cause);
  if (/content.security.policy|\bCSP\b|unsafe-eval/i.test(String(cause))) {
    return explain("add 'wasm-unsafe-eval' to script-src in the page's Content-Security-Policy");
  }
  if (!WebAssembly.validate(REFERENCE_TYPES_PROBE)) {
    return explain("this browser is too old; the client needs Chrome 96, Firefox 90, Safari 16 or newer");
  }
  // A response without a length can end early without a network error.
  const hasHeader = bytes.subarray(0, HEADER_BYTES).every((byte, at) => byte === REFERENCE_TYPES_PROBE[at]);
  if (url && hasHeader && Object(cause).name === "CompileError") {
    return explain("the download is incomplete; check the network", "unreachable");
  }
  // Servers of single-page applications answer a request for a missing file with their index page.
  return explain(locationHint(url));
}
