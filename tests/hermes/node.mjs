// Stands in for the modules of Node.js that the scenario driver imports.

import { files, listeners, send } from "./globals.mjs";

export default { exit: () => send("exit", 0) };

export function readFileSync(path) {
  if (typeof files[path] !== "string") throw new Error(`cannot read ${path}`);
  return files[path];
}

export function createInterface() {
  return {
    on(event, listener) {
      listeners.set(event, listener);
      return this;
    },
  };
}
