// Builds the page with the compilers of Vue and Svelte, serves it, and prints the URL.

import { compile } from "svelte/compiler";
import { build, preview } from "vite";
import { compileScript, parse } from "vue/compiler-sfc";

function transform(source, id) {
  if (id.endsWith(".vue")) return compileScript(parse(source).descriptor, { id, inlineTemplate: true }).content;
  return id.endsWith(".svelte") ? compile(source, { filename: id }).js.code : null;
}

await build({ logLevel: "error", plugins: [{ name: "components", transform }], build: { minify: false } });
const { httpServer } = await preview({ logLevel: "error", preview: { host: "127.0.0.1", port: 0 } });
console.log(`http://127.0.0.1:${httpServer.address().port}/`);
