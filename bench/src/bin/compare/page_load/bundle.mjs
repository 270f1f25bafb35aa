// Bundles index.html with Vite's defaults, and writes each asset's Brotli form beside it.

/** @type {(name: string) => Promise<any>} The type checker has no declarations for these modules. */
const load = (name) => import(name);
const { readFileSync, readdirSync, writeFileSync } = await load("node:fs");
const { brotliCompressSync } = await load("node:zlib");
const { build } = await load("vite");

await build({ configFile: false, logLevel: "error" });

for (const name of readdirSync("dist/assets")) {
  writeFileSync(`dist/assets/${name}.br`, brotliCompressSync(readFileSync(`dist/assets/${name}`)));
}
