// Compiles uses of `rollcall-client/server`, and compares its declarations with types generated from the OpenAPI
// document.

import fs from "node:fs";
import { test } from "node:test";
import { ROOT, output, project, tool } from "./support.mjs";

const read = (file) => fs.readFileSync(new URL(file, import.meta.url));
// An index signature for later fields would hide a difference between the declared ones.
const withoutLaterFields = (key, value) => (key === "additionalProperties" && value === true ? undefined : value);
const cwd = project({
  "uses.ts": read("uses.ts"),
  "declared.ts": read("declared.ts"),
  "openapi.json": JSON.stringify(JSON.parse(read(`${ROOT}/docs/reference/schema/openapi.json`), withoutLaterFields)),
});
const compile = (flags) =>
  output(
    process.execPath,
    [
      tool("typescript/bin/tsc"),
      ...`--strict --skipDefaultLibCheck --exactOptionalPropertyTypes --noEmit --target es2022 --typeRoots none ${flags}`.split(
        " ",
      ),
    ],
    { cwd },
  );

test("the declarations agree with the OpenAPI document, and refuse wrong uses", async () => {
  await output(
    process.execPath,
    [
      tool(".bin/openapi-ts"),
      ..."--input ./openapi.json --output api --no-log-file --plugins @hey-api/typescript".split(" "),
    ],
    { cwd },
  );
  await compile("--module esnext --moduleResolution bundler --lib es2022,dom uses.ts");
});

test("the declarations follow the application's types, and need no DOM types", () =>
  compile("--module nodenext --lib es2022 declared.ts"));
