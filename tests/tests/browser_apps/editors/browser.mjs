// Third-party editors on the Yjs provider, in Chromium.

import assert from "node:assert/strict";
import { test } from "node:test";
import { changeDocument } from "rollcall-client/yjs";
import * as Y from "yjs";
import { api, eventually } from "./common.mjs";
import { PROSEMIRROR, assertNoErrors, open, routeSockets, shows, typeAtEnd, usePages } from "./pages.mjs";

const EDITORS = {
  "tiptap.ts": PROSEMIRROR,
  "tiptap-react.tsx": PROSEMIRROR,
  "blocknote.tsx": { input: ".ProseMirror", caret: ".bn-collaboration-cursor__base" },
  "lexical.tsx": { input: "[data-lexical-editor]", caret: "body > div > span > span:not(:empty)" },
  "monaco.ts": { input: ".view-lines", caret: ".yRemoteSelectionHead", isAnonymous: true },
  "quill.ts": { input: ".ql-editor", caret: ".ql-cursor" },
};

usePages([...Object.keys(EDITORS), { in: "monaco-editor/editor/editor.worker.js", out: "monaco-worker" }]);

function showsCarets(page, { caret, isAnonymous }, names) {
  const read = async () => (await page.locator(caret).allTextContents()).map((text) => text.replace(/\W/g, "")).sort();
  return eventually(read, isAnonymous ? names.map(() => "") : names);
}

const flush = (page) => page.evaluate("provider.flush()");

for (const [file, editor] of Object.entries(EDITORS)) {
  test(`${file}: two editors and a viewer share text and carets, also after a reload`, async (t) => {
    const [ann, bob] = [await open(t, file, file, "ann"), await open(t, file, file, "bob")];
    await typeAtEnd(ann, editor, "one");
    await shows(bob, editor, "one");
    await typeAtEnd(bob, editor, " two");
    await shows(ann, editor, "one two");
    await showsCarets(ann, editor, ["bob"]);
    await showsCarets(bob, editor, ["ann"]);

    const vera = await open(t, file, file, "vera");
    await shows(vera, editor, "one two");
    await showsCarets(vera, editor, ["ann", "bob"]);
    await typeAtEnd(vera, editor, "x");
    await typeAtEnd(ann, editor, " three");
    await shows(vera, editor, "one two three");
    await eventually(() => ann.evaluate("provider.awareness.getStates().size"), 3);

    await flush(ann);
    await ann.reload();
    await shows(ann, editor, "one two three");
    await typeAtEnd(ann, editor, " four");
    await shows(bob, editor, "one two three four");
    await bob.close();
    await eventually(async () => await vera.locator(editor.caret).count(), 1);
    await showsCarets(vera, editor, ["ann"]);
    assert.equal(await vera.evaluate("provider.saved"), true);
    assertNoErrors(ann, bob, vera);
  });
}

/** Counts the commits that a page sends. */
const countCommits = async (page) => {
  page.commits = 0;
  page.on("websocket", (socket) =>
    socket.on("framesent", ({ payload }) => (page.commits += String(payload).includes('"changes"'))),
  );
};

for (const [file, bold] of [
  ["tiptap.ts", "editor.chain().selectAll().setBold().run()"],
  ["quill.ts", "editor.formatText(0, 4, 'bold', true)"],
]) {
  test(`${file}: a viewer writes nothing when two editors bold the same word`, async (t) => {
    const [editor, id] = [EDITORS[file], `bold-${file}`];
    let delivery = Promise.withResolvers();
    const route = (socket) =>
      socket.connectToServer().onMessage((message) => delivery.promise.then(() => socket.send(message)));
    const delay = (page) => routeSockets(page, route);
    delivery.resolve();
    const [ann, bob, vera] = [
      await open(t, file, id, "ann", delay),
      await open(t, file, id, "bob", delay),
      await open(t, file, id, "vera", countCommits),
    ];
    await typeAtEnd(ann, editor, "word");
    for (const page of [bob, vera]) await shows(page, editor, "word");
    // Yjs removes the duplicate formatting in a transaction of its own, on the viewer too.
    await vera.evaluate("void provider.doc.on('update', (_, origin) => (window.hasCleaned ||= origin !== provider))");
    await flush(ann);
    delivery = Promise.withResolvers();
    for (const page of [ann, bob]) await page.evaluate(`void ${bold}`);
    await vera.waitForFunction("window.hasCleaned");
    delivery.resolve();
    await typeAtEnd(ann, editor, "s");
    await shows(vera, editor, "words");
    await flush(vera);
    assert.match(await vera.textContent("strong"), /^word/);
    assert.deepEqual([vera.commits, await vera.evaluate("provider.saved")], [0, true]);
    assertNoErrors(ann, bob, vera);
  });
}

test("tiptap.ts: a viewer writes nothing to a document that ends in a heading", async (t) => {
  const append = (text) =>
    changeDocument(api, "docs/heading", (doc) => {
      const heading = new Y.XmlElement("heading");
      heading.setAttribute("level", 1);
      heading.insert(0, [new Y.XmlText(text)]);
      doc.getXmlFragment("default").push([heading]);
    });
  await append("Title");
  const vera = await open(t, "tiptap.ts", "heading", "vera", countCommits);
  await vera.click("h1");
  // The starter kit appends a paragraph, also in an editor that is not editable.
  await vera.waitForFunction("provider.doc.getXmlFragment('default').length === 2");
  await append("More");
  await shows(vera, PROSEMIRROR, "TitleMore");
  assert.equal(vera.commits, 0);
  assertNoErrors(vera);
  await vera.evaluate("provider.readOnly = false; provider.flush().catch(() => {})");
  await eventually(() => vera.commits > 0, true);
});
