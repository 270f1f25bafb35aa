// Checks and advice for the environments that only the npm package meets: bundlers, Jest, React Native and edge
// runtimes. The bundle that servers serve leaves them out.

import { failure } from "../common/arguments.js";
import { REFERENCE_TYPES_PROBE, WITHOUT_WASM_HINT } from "./loader.js";

/** @typedef {typeof environments} Environments */

export const environments = {
  /** Throws if the runtime lacks a global that every browser has. */
  checkGlobals() {
    if (typeof globalThis.crypto?.getRandomValues !== "function") {
      throw failure(
        "internal",
        'rollcall: this runtime has no crypto.getRandomValues; in React Native, import "react-native-get-random-values" before connect()',
      );
    }

    for (const name of ["TextDecoder", "TextEncoder"]) {
      const global = Object(globalThis);
      // Jest's jsdom environment hides these globals of Node.js, so take them from its `util` module.
      const found = global[name] ?? global.process?.getBuiltinModule?.("util")[name];
      if (!found) {
        throw failure("internal", `rollcall: this runtime has no ${name}; import a polyfill before connect()`);
      }
      global[name] ??= found;
    }
  },

  /**
   * Throws if the runtime forbids compiling WebAssembly, as edge runtimes do. Finding the module can fail there first,
   * but advice about its location would not help, because it could not be compiled anyway.
   */
  checkCompiler() {
    try {
      new WebAssembly.Module(REFERENCE_TYPES_PROBE);
    } catch (cause) {
      if (!/disallowed by embedder|dynamic wasm/i.test(String(cause))) return;
      throw failure(
        "internal",
        `rollcall: this runtime forbids compiling WebAssembly, as edge runtimes do; import rollcall-client/server, or ${WITHOUT_WASM_HINT}`,
      );
    }
  },

  /** @param {string | URL} [url] Where the module was expected. */
  locationHint(url) {
    // Vite's development server maps files outside the application to this path, and refuses most of them.
    if (!String(url).includes("/@fs/")) return WASM_URL_HINT;
    return `if npm linked the package, install its tarball instead of its directory; ${WASM_URL_HINT}`;
  },
};

const WASM_URL_HINT =
  "if your bundler does not copy it (esbuild and Angular do not), deploy rollcall-client/rollcall_bg.wasm and pass its location to connect() as wasmUrl";
