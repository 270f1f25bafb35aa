// Stands in for the npm package with the browser bundle of a release.

import { readFile, writeFile } from "node:fs/promises";

// Node.js cannot fetch the bundle's module from a file.
const { fetch } = globalThis;
const read = async (url) => new Response(await readFile(url), { headers: { "content-type": "application/wasm" } });
globalThis.fetch = (url, init) => (url.protocol === "file:" ? read(url) : fetch(url, init));

// The minifier of f04dab1a removed a space from this pattern, so that its bundle refused to send bytes.
const file = new URL("./rollcall.js", import.meta.url);
const code = await readFile(file, "utf8");
if (code.includes("object(Uint8Array")) await writeFile(file, code.replace("object(Uint8Array", "object (Uint8Array"));

export const { Rollcall } = await import(file.href);
