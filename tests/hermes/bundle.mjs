// Bundles `app.cjs` with Metro and React Native's configuration, and compiles the result to bytecode as a release
// build does. The client is the tarball that `target/packaged` has installed.

import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { PACKAGES, ROOT, bundlePath, hermesPath } from "./host.mjs";

const require = createRequire(`${PACKAGES}/`);
const { getDefaultConfig, mergeConfig } = require("@react-native/metro-config");
const { FileStore } = require("metro-cache");
const installed = resolve(ROOT, "target/packaged/node_modules");

async function bundle(name) {
  const config = mergeConfig(getDefaultConfig(PACKAGES), {
    watchFolders: [PACKAGES, import.meta.dirname, resolve(ROOT, "tests/tests/scenarios"), installed],
    cacheStores: [new FileStore({ root: resolve(ROOT, "target/tools/metro-cache") })],
    reporter: { update() {} },
    resolver: {
      useWatchman: false,
      sourceExts: ["js", "mjs", "cjs", "json"],
      nodeModulesPaths: [installed, PACKAGES],
      resolveRequest: (context, path, platform) =>
        context.resolveRequest(
          context,
          path.startsWith("node:") ? resolve(import.meta.dirname, "node.mjs") : path,
          platform,
        ),
    },
    // React Native's own start-up code needs a phone. `globals.mjs` takes its place.
    serializer: { getModulesRunBeforeMainModule: () => [] },
  });
  const out = bundlePath(name);
  await require("metro").runBuild(config, {
    entry: resolve(import.meta.dirname, "app.cjs"),
    platform: "ios",
    minify: false,
    out,
  });
  execFileSync(hermesPath("hermesc"), ["-w", "-emit-binary", "-out", `${out}.hbc`, out]);
}

mkdirSync(resolve(bundlePath("app"), ".."), { recursive: true });
await bundle("app");
