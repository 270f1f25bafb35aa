// Serves the pages of this directory, and drives them in Chromium.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { createServer } from "node:http";
import { after, before } from "node:test";
import * as esbuild from "esbuild";
import { chromium } from "playwright-core";
import { TIMEOUT_MS, eventually, server, tokenFor } from "./common.mjs";

export const PROSEMIRROR = { input: ".ProseMirror", caret: ".collaboration-carets__caret" };

const DISABLED_FEATURES = [
  // Chromium's own toolbar takes over half of the CPU time of each new window.
  "InitialWebUI,PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
  "WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,WebUIOmniboxPopup,WebUIReloadButton",
  // The flag replaces Playwright's, so repeat the features that use the network or disturb automation.
  "AimEnabled,HttpsUpgrades,LensOverlay,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch",
  "AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,PaintHolding",
];

let browser, site;

/** Bundles these entry points and starts the browser, for all tests of a script. */
export function usePages(entryPoints) {
  before(() => start(entryPoints));
  after(async () => {
    await browser?.close();
    site?.close();
  });
}

async function start(entryPoints) {
  await esbuild.build({
    entryPoints: [...entryPoints, { in: "node_modules/rollcall-client/rollcall_bg.wasm", out: "rollcall_bg" }],
    // y-monaco imports a path that Monaco no longer exports.
    alias: { "monaco-editor/esm/vs/editor/editor.api.js": "monaco-editor/editor/editor.api.js" },
    loader: { ".wasm": "copy", ".ttf": "dataurl" },
    bundle: true,
    minifyWhitespace: true,
    format: "esm",
    outdir: "site",
  });
  site = await serve();
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  browser = await chromium.launch({
    executablePath,
    args: [`--disable-features=${DISABLED_FEATURES}`],
    timeout: TIMEOUT_MS,
  });
}

/** Serves the bundles, and a page for each at its name. */
async function serve() {
  const files = readdirSync("site");
  const types = { js: "text/javascript", css: "text/css", wasm: "application/wasm" };
  const http = createServer((request, response) => {
    const name = request.url.slice(1).split("?")[0];
    if (files.includes(name))
      return response.setHeader("Content-Type", types[name.split(".").pop()]).end(readFileSync(`site/${name}`));
    const style = files.includes(`${name}.css`) ? `<link rel="stylesheet" href="${name}.css">` : "";
    response.setHeader("Content-Type", "text/html; charset=utf-8");
    response.end(
      `<!doctype html><link rel="icon" href="data:,">${style}<body><script type="module" src="${name}.js"></script>`,
    );
  });
  await new Promise((resolve) => http.listen(0, "127.0.0.1", resolve));
  return http;
}

/** Opens a page in a browser profile of its own. The test fails if the page logs an error that `page.errors` keeps. */
export async function open(t, file, id, user, prepare = async () => {}) {
  const page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  page.errors = [];
  page.on("pageerror", (error) => page.errors.push(error.stack));
  page.on("console", (message) => message.type() === "error" && page.errors.push(message.text()));
  t.after(() => (page.errors.forEach((error) => t.diagnostic(`${user}: ${error}`)), page.close()));
  await prepare(page);
  const token = await tokenFor(user, [`docs/${id}`, "docs/second"]);
  await page.goto(
    `http://127.0.0.1:${site.address().port}/${file.split(".")[0]}?${new URLSearchParams({ id, user, server, token })}`,
  );
  await page.waitForFunction("window.provider || window.show || window.state");
  return page;
}

/** The HTTP fallback would bypass the handler, so its requests hang. */
export async function routeSockets(page, handler) {
  await page.route(server.replace("ws", "http"), () => {});
  await page.routeWebSocket(server, handler);
}

/** Waits until the editor shows this text, apart from its carets. */
export function shows(page, { input, caret }, text) {
  const read = (element, caret) => {
    const copy = element.cloneNode(true);
    for (const it of copy.querySelectorAll(caret)) it.remove();
    return copy.textContent.replaceAll("\u00a0", " ");
  };
  return eventually(() => page.locator(input).evaluate(read, caret), text);
}

export async function typeAtEnd(page, { input }, text) {
  await page.click(input);
  await page.keyboard.press("Control+End");
  await page.keyboard.type(text);
}

export const assertNoErrors = (...pages) =>
  assert.deepEqual(
    pages.flatMap((page) => page.errors),
    [],
  );
