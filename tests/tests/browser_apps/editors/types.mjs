// Type-checks the pages of this directory.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import ts from "typescript";

test("the pages compile in strict mode, without casts", () => {
  const tsc = spawnSync(process.execPath, [createRequire(import.meta.url).resolve("typescript/bin/tsc")], {
    encoding: "utf8",
  });
  assert.equal(tsc.status, 0, tsc.stdout + tsc.stderr);
  const { AnyKeyword, AsExpression, NonNullExpression, TypeAssertionExpression } = ts.SyntaxKind;
  for (const file of readdirSync(".").filter((name) => /\.tsx?$/.test(name))) {
    const text = readFileSync(file, "utf8");
    assert.doesNotMatch(text, /@ts-/, file);
    const visit = (node) => {
      assert.ok(
        ![AnyKeyword, AsExpression, NonNullExpression, TypeAssertionExpression].includes(node.kind),
        `${file}: ${text.slice(node.pos, node.end)}`,
      );
      ts.forEachChild(node, visit);
    };
    visit(ts.createSourceFile(file, text, ts.ScriptTarget.Latest));
  }
});
