// Checks the served files against the minimum browser versions in the manual. It runs in the repository's root, and its
// argument is the `package.json` of the installed tools.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

/** @typedef {{ chrome: string, firefox: string, safari: string }} Versions */

const require = createRequire(process.argv[2]);
const { javascript, webassembly } = require("@mdn/browser-compat-data");
const doiuse = require("doiuse");
const { Linter } = require("eslint");
const compat = require("eslint-plugin-compat");
const postcss = require("postcss");
const { default: esX } = await import(pathToFileURL(require.resolve("eslint-plugin-es-x")).href);

/** Everything after ES2021 is refused, except these features where MDN lists them as supported. */
const NEWER_SYNTAX = {
  "array-prototype-at": javascript.builtins.Array.at,
  "array-prototype-findlast-findlastindex": javascript.builtins.Array.findLast,
  "class-instance-fields": javascript.classes.public_class_fields,
  "class-private-fields": javascript.classes.private_class_fields,
  "class-private-methods": javascript.classes.private_class_methods,
  "error-cause": javascript.builtins.Error.cause,
  "regexp-lookbehind-assertions": javascript.regular_expressions.lookbehind_assertion,
  "string-prototype-at": javascript.builtins.String.at,
  "top-level-await": javascript.operators.await.top_level,
};
/** MDN's entry for each feature that rustc may use. */
const WASM_FEATURES = {
  "bulk-memory": webassembly["bulk-memory-operations"],
  multivalue: webassembly["multi-value"],
  "mutable-globals": webassembly.api.Global,
  "nontrapping-fptoint": webassembly["non-trapping-float-to-int-conversions"],
  "reference-types": webassembly["reference-types"],
  "sign-ext": webassembly["sign-extension-operations"],
};
/** The code tests for these before it uses them. */
const OPTIONAL_APIS = /DecompressionStream|Uint8Array\.(from|prototype\.to)Base64|ArrayBuffer\.prototype\.detached/;
/** A page is usable without these. */
const OPTIONAL_STYLES = ["css-overflow-anchor", "css-touch-action", "text-size-adjust"];

/** @param {string} path */
const read = (path) => readFileSync(path, "utf8");

/** @param {Versions} versions */
const queries = ({ chrome, firefox, safari }) => [`chrome ${chrome}`, `firefox ${firefox}`, `safari ${safari}`];

/**
 * @param {string} row The start of a row in the manual's table.
 * @returns {Versions}
 */
function minimums(row) {
  const lines = read("docs/clients/javascript.md").split("\n");
  const [chrome, firefox, safari] = lines.find((line) => line.startsWith(`| ${row} |`)).match(/[\d.]+/g);
  return { chrome, firefox, safari };
}

/**
 * @param {any} feature An entry of MDN's data.
 * @param {Versions} versions
 */
function isSupported(feature, versions) {
  return Object.entries(versions).every(([browser, version]) =>
    [feature?.__compat.support[browser] ?? []]
      .flat()
      .some(({ version_added: added, flags }) => !flags && parseFloat(added) <= parseFloat(version)),
  );
}

/**
 * @param {string} code
 * @param {Versions} versions
 */
function checkScript(code, versions) {
  const base = esX.configs["flat/restrict-to-es2021"];
  const rules = {};
  // Other methods are recognized by name alone, but those of iterators share their names with those of arrays.
  for (const rule of Object.keys(base.rules)) {
    if (rule.includes("iterator-prototype")) rules[rule] = ["error", { aggressive: false }];
  }
  for (const [name, feature] of Object.entries(NEWER_SYNTAX)) {
    rules[`es-x/no-${name}`] = isSupported(feature, versions) ? "off" : "error";
  }
  const settings = { browsers: queries(versions), ignoreConditionalChecks: true, "es-x": { aggressive: true } };
  return new Linter()
    .verify(code, [compat.configs["flat/recommended"], base, { rules, settings }], { allowInlineConfig: false })
    .filter(({ message }) => !OPTIONAL_APIS.test(message))
    .map(({ line, column, message }) => `${line}:${column} ${message}`);
}

/**
 * @param {string} code
 * @param {Versions} versions
 */
function checkStyle(code, versions) {
  const problems = [];
  const onFeatureUsage = ({ featureData, message }) => featureData.missing && problems.push(message);
  const plugin = doiuse({ browsers: queries(versions), ignore: OPTIONAL_STYLES, onFeatureUsage });
  postcss([plugin]).process(code).sync();
  return problems;
}

/**
 * @param {string} path
 * @param {Versions} versions
 */
function checkFile(path, versions) {
  const text = read(path);
  const inline = (tag) => [...text.matchAll(new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, "gs"))].map(([, code]) => code);
  const scripts = path.endsWith(".js") ? [text] : inline("script");
  const styles = path.endsWith(".css") ? [text] : inline("style");
  return [
    ...scripts.flatMap((code) => checkScript(code, versions)),
    ...styles.flatMap((code) => checkStyle(code, versions)),
  ].map((problem) => `${path}: ${problem}`);
}

/** @param {Versions} versions */
function checkWasm(versions) {
  const settings = execSync("rustc --print cfg --target wasm32-unknown-unknown", { encoding: "utf8" });
  return [...settings.matchAll(/target_feature="(.*)"/g)]
    .filter(([, name]) => !isSupported(WASM_FEATURES[name], versions))
    .map(([, name]) => `rustc uses the WebAssembly feature ${name}`);
}

const client = minimums("Client");
const pages = minimums("Console and examples");

// Check that the tools reject known incompatibilities, because a misconfigured tool would find nothing.
for (const code of ["list.toSorted()", "structuredClone(1)", "/(?<=a)b/", "class A { static {} }"]) {
  assert.notDeepEqual(checkScript(code, client), [], code);
}
assert.notDeepEqual(checkStyle("a:has(b) { top: 0 }", client), []);
assert.notDeepEqual(checkWasm({ ...client, chrome: "95" }), []);

const entry = read("target/web/client/rollcall.js");
const advice = `Chrome ${client.chrome}, Firefox ${client.firefox}, Safari ${client.safari}`;
assert(entry.includes(advice), `the error in loader.js must name ${advice}`);
const clientFiles = [
  "rollcall.js",
  "rollcall.standalone.js",
  "elements.js",
  "retry.js",
  /polling\.\w+\.js/.exec(entry)[0],
];
const pageFiles = ["web", "examples"].flatMap((folder) => readdirSync(folder).map((name) => `${folder}/${name}`));
const problems = [
  ...checkWasm(client),
  ...clientFiles.flatMap((name) => checkFile(`target/web/client/${name}`, client)),
  ...pageFiles.filter((path) => /\.(js|css|html)$/.test(path)).flatMap((path) => checkFile(path, pages)),
];
assert(problems.length === 0, `too new for the browsers in docs/clients/javascript.md:\n${problems.join("\n")}`);
