// Bundles index.html with Vite's defaults, and writes each asset's Brotli form beside it.

import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { brotliCompressSync } from "node:zlib";
import { build } from "vite";

await build({ configFile: false, logLevel: "error" });

for (const name of readdirSync("dist/assets")) {
  writeFileSync(`dist/assets/${name}.br`, brotliCompressSync(readFileSync(`dist/assets/${name}`)));
}
