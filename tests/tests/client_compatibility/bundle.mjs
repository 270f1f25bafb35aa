// Stands in for the npm package with the browser bundle of release f04dab1a.

import { readFile, writeFile } from "node:fs/promises";

// Node.js cannot fetch the bundle's module from a file.
globalThis.fetch = async (url) => new Response(await readFile(url), { headers: { "content-type": "application/wasm" } });

// The release's minifier removed a space from this pattern, so that its bundle refused to send bytes.
const file = new URL("./rollcall.js", import.meta.url);
await writeFile(file, (await readFile(file, "utf8")).replace("object(Uint8Array", "object (Uint8Array"));

export const { Rollcall } = await import(file.href);
