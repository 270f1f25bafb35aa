// Third-party editors on the Yjs provider, and `useYjs`, in Chromium.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import * as esbuild from "esbuild";
import { chromium } from "playwright-core";
import { changeDocument, readDocument } from "rollcall-client/yjs";
import ts from "typescript";
import * as Y from "yjs";
import { TIMEOUT_MS, api, eventually, server, tokenFor } from "./common.mjs";

const PROSEMIRROR = { input: ".ProseMirror", caret: ".collaboration-carets__caret" };
const EDITORS = {
  "tiptap.ts": PROSEMIRROR,
  "tiptap-react.tsx": PROSEMIRROR,
  "blocknote.tsx": { input: ".ProseMirror", caret: ".bn-collaboration-cursor__base" },
  "lexical.tsx": { input: "[data-lexical-editor]", caret: "body > div > span > span:not(:empty)" },
  "monaco.ts": { input: ".view-lines", caret: ".yRemoteSelectionHead", isAnonymous: true },
  "quill.ts": { input: ".ql-editor", caret: ".ql-cursor" },
};

const DISABLED_FEATURES = [
  // Chromium's own toolbar takes over half of the CPU time of each new window.
  "InitialWebUI,PreloadTopChromeWebUI,SpareRendererForSitePerProcess",
  "WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,WebUIOmniboxPopup,WebUIReloadButton",
  // The flag replaces Playwright's, so repeat the features that use the network or disturb automation.
  "AimEnabled,HttpsUpgrades,LensOverlay,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch",
  "AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,PaintHolding",
];

let browser, site;

before(async () => {
  await esbuild.build({
    entryPoints: [
      ...Object.keys(EDITORS),
      "hook.tsx",
      "offline.tsx",
      { in: "monaco-editor/editor/editor.worker.js", out: "monaco-worker" },
      { in: "node_modules/rollcall-client/rollcall_bg.wasm", out: "rollcall_bg" },
    ],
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
});

after(async () => {
  await browser?.close();
  site?.close();
});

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
async function open(t, file, id, user, prepare = async () => {}) {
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
async function routeSockets(page, handler) {
  await page.route(server.replace("ws", "http"), () => {});
  await page.routeWebSocket(server, handler);
}

/** Waits until the editor shows this text, apart from its carets. */
function shows(page, { input, caret }, text) {
  const read = (element, caret) => {
    const copy = element.cloneNode(true);
    for (const it of copy.querySelectorAll(caret)) it.remove();
    return copy.textContent.replaceAll("\u00a0", " ");
  };
  return eventually(() => page.locator(input).evaluate(read, caret), text);
}

function showsCarets(page, { caret, isAnonymous }, names) {
  const read = async () => (await page.locator(caret).allTextContents()).map((text) => text.replace(/\W/g, "")).sort();
  return eventually(read, isAnonymous ? names.map(() => "") : names);
}

async function typeAtEnd(page, { input }, text) {
  await page.click(input);
  await page.keyboard.press("Control+End");
  await page.keyboard.type(text);
}

const flush = (page) => page.evaluate("provider.flush()");
const stored = async (id) => (await readDocument(api, `docs/${id}`)).getText().toString();
const assertNoErrors = (...pages) =>
  assert.deepEqual(
    pages.flatMap((page) => page.errors),
    [],
  );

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

async function showRoom(page, id, farewell) {
  await page.evaluate((props) => globalThis.show(props), { room: `docs/${id}`, farewell });
  await page.waitForFunction("state.provider");
}

/** A page's connection to the server. */
class Line {
  isUp = true;
  #sockets = [];
  route = (page) => routeSockets(page, (socket) => (this.isUp ? this.#connect(socket) : socket.close()));

  #connect(socket) {
    const upstream = socket.connectToServer();
    this.#sockets.push(socket, upstream);
    // Playwright would forward a message that crosses the cut to the closed socket, and the page would log that.
    socket.onMessage((message) => this.#sockets.includes(socket) && upstream.send(message));
  }

  cut() {
    this.isUp = false;
    return Promise.all(this.#sockets.splice(0).map((socket) => socket.close()));
  }
}

const members = async (id) => (await api.getMembers({ room: `docs/${id}` })).members.length;

test("useYjs makes one document in StrictMode, and a new one for another room", async (t) => {
  const ann = await open(t, "hook.tsx", "first", "ann");
  await ann.evaluate("show({ room: null })");
  assert.deepEqual(await ann.evaluate("[state.status, state.doc, state.provider]"), ["idle", null, null]);
  await showRoom(ann, "first");
  assert.deepEqual(await ann.evaluate("[state.status, state.saved, seen.docs.size]"), ["connected", true, 1]);
  await ann.evaluate("window.first = state.doc; first.getText().insert(0, 'first'); show({ room: 'docs/second' })");
  await ann.waitForFunction("state.provider && first.isDestroyed");
  assert.deepEqual(await ann.evaluate("[state.doc.getText().toString(), seen.docs.size]"), ["", 2]);
  assert.deepEqual([await stored("first"), await stored("second")], ["first", ""]);
  await eventually(() => members("first"), 0);

  const renders = await ann.evaluate("seen.renders");
  await changeDocument(api, "docs/second", (doc) => doc.getText().insert(0, "remote"));
  await ann.waitForFunction("state.doc.getText().length > 0");
  assert.equal(await ann.evaluate("seen.renders"), renders, "a remote edit renders nothing");
  assertNoErrors(ann);
});

for (const [what, props] of [
  ["the component", undefined],
  ["RollcallProvider", null],
]) {
  test(`useYjs saves the edits made just before and while ${what} unmounts, and then leaves`, async (t) => {
    const id = `unmount-${props}`;
    const ann = await open(t, "hook.tsx", id, "ann");
    await showRoom(ann, id, "bye ");
    // The paste needs several commits.
    await ann.evaluate(`state.doc.getText().insert(0, "x".repeat(300_000)); show(${props})`);
    await eventually(() => members(id), 0);
    assert.equal(await stored(id), `bye ${"x".repeat(300_000)}`);
    assertNoErrors(ann);
  });
}

test("useYjs reports an outage, and saves after it although the component has unmounted", async (t) => {
  const line = new Line();
  const ann = await open(t, "hook.tsx", "outage", "ann", line.route);
  await showRoom(ann, "outage");
  await line.cut();
  await ann.evaluate("state.doc.getText().insert(0, 'offline')");
  await ann.waitForFunction("state.status === 'reconnecting' && !state.saved");
  await ann.evaluate("show(null); new Promise((resolve) => setTimeout(resolve))");
  line.isUp = true;
  await eventually(() => stored("outage"), "offline");
  assertNoErrors(ann);
});

test("useYjs reports refused edits, and never saves them as the next user", async (t) => {
  const page = await open(t, "hook.tsx", "users", "vera");
  await showRoom(page, "users");
  await page.evaluate("window.old = state.doc; old.getText().insert(0, 'by vera')");
  await page.waitForFunction("state.error?.code === 'forbidden' && !state.saved");
  await page.evaluate(`login.token = "${await tokenFor("ann", ["docs/users"])}"; void client.refreshToken()`);
  await page.waitForFunction("state.doc && state.doc !== old && !state.error");
  await page.evaluate("state.doc.getText().insert(0, 'by ann'); state.provider.flush()");
  assert.equal(await stored("users"), "by ann");
  assertNoErrors(page);
});

test("useYjs keeps the document when it loses the room, and saves it after retry()", async (t) => {
  const ann = await open(t, "hook.tsx", "retry", "ann");
  const allow = async (room) =>
    ann.evaluate(`login.token = "${await tokenFor("ann", [room])}"; client.refreshToken().then(() => {})`);
  await showRoom(ann, "retry");
  await allow("docs/other");
  await ann.waitForFunction("state.status === 'error'");
  await ann.evaluate("state.doc.getText().insert(0, 'kept')");
  await ann.waitForFunction("!state.saved");
  await allow("docs/retry");
  await ann.evaluate("state.retry()");
  await ann.waitForFunction("state.status === 'connected' && state.saved && !state.error");
  assert.deepEqual([await stored("retry"), await ann.evaluate("seen.docs.size")], ["kept", 1]);
});

test("useYjs logs the edits that it cannot save after unmounting", async (t) => {
  const vera = await open(t, "hook.tsx", "refused", "vera");
  await showRoom(vera, "refused", "bye");
  await vera.evaluate("show()");
  await eventually(() => members("refused"), 0);
  await eventually(() => vera.errors.some((text) => text.includes("unmounted with edits that cannot be saved")), true);
});

test("useYjs drops a viewer's local changes without an error", async (t) => {
  const vera = await open(t, "hook.tsx", "viewing", "vera");
  await vera.evaluate("show({ room: 'docs/viewing', readOnly: true, farewell: 'bye' })");
  await vera.waitForFunction("state.provider");
  await vera.evaluate("show()");
  await eventually(() => members("viewing"), 0);
  assertNoErrors(vera);
});

test("useYjs keeps the document and its edits when readOnly changes", async (t) => {
  const ann = await open(t, "hook.tsx", "role", "ann");
  const show = (readOnly) => `show({ room: "docs/role", readOnly: ${readOnly} })`;
  await ann.evaluate(show(true));
  await ann.waitForFunction("state.provider");
  await ann.evaluate(`window.first = state.provider; state.doc.getText().insert(0, "draft"); ${show(false)}`);
  await eventually(() => stored("role"), "draft");
  await ann.evaluate(`state.doc.getText().insert(5, " and more"); ${show(true)}`);
  await ann.waitForFunction("state.provider.readOnly && state.saved");
  assert.deepEqual(
    [await stored("role"), await ann.evaluate("[state.provider === first, seen.docs.size]")],
    ["draft and more", [true, 1]],
  );
  assertNoErrors(ann);
});

test("useYjs reports a room that it may not join", async (t) => {
  const ann = await open(t, "hook.tsx", "other", "ann");
  await ann.evaluate("show({ room: 'private' })");
  await ann.waitForFunction("state.status === 'error'");
  assert.deepEqual(await ann.evaluate("[state.error.code, state.doc]"), ["forbidden", null]);
});

test("offline.tsx: a reload during an outage opens the document from IndexedDB, and saves it afterwards", async (t) => {
  const line = new Line();
  const page = await open(t, "offline.tsx", "offline", "ann", line.route);
  const storedXml = async () => (await readDocument(api, "docs/offline")).getXmlFragment("default").toString();
  await page.waitForFunction("state.provider");
  await typeAtEnd(page, PROSEMIRROR, "one");
  await eventually(storedXml, "<paragraph>one</paragraph>");
  await line.cut();
  await typeAtEnd(page, PROSEMIRROR, " two");
  await shows(page, PROSEMIRROR, "one two");
  // A read waits for the earlier writes to the same store.
  await page.evaluate(`new Promise((resolve) => {
    indexedDB.open("ann/docs/offline").onsuccess = ({ target }) => (target.result.transaction("updates").objectStore("updates").count().onsuccess = () => resolve());
  })`);
  await page.reload();
  await shows(page, PROSEMIRROR, "one two");
  await page.waitForFunction("!state.saved && !state.provider");
  await typeAtEnd(page, PROSEMIRROR, " three");
  await shows(page, PROSEMIRROR, "one two three");
  line.isUp = true;
  await page.waitForFunction("state.saved");
  assert.equal(await storedXml(), "<paragraph>one two three</paragraph>");
  await shows(page, PROSEMIRROR, "one two three");
  assertNoErrors(page);
});

test("useYjs saves edits without a roster", async (t) => {
  const ann = await open(t, "hook.tsx", "audience", "ann");
  await ann.evaluate(() => {
    const { send } = WebSocket.prototype;
    WebSocket.prototype.send = function (text) {
      globalThis.hasDeclined ||= text.includes('"presence":false');
      send.call(this, text);
    };
  });
  await ann.evaluate("show({ room: 'docs/audience', presence: false })");
  await ann.waitForFunction("state.provider");
  await ann.evaluate("state.doc.getText().insert(0, 'a'); state.provider.flush()");
  assert.deepEqual([await ann.evaluate("hasDeclined"), await stored("audience")], [true, "a"]);
});

const showOwn = (id) => `show({ room: "docs/${id}", early: { doc: own } })`;
const signIn = async (page, user, id) => page.evaluate(`login.token = "${await tokenFor(user, [`docs/${id}`])}"`);

test("useYjs saves the application's own document, which outlives the hook and stays in one room", async (t) => {
  const line = new Line();
  const ann = await open(t, "hook.tsx", "own", "ann", line.route);
  await ann.evaluate(`window.own = null; ${showOwn("own")}`);
  assert.deepEqual(await ann.evaluate("[state.status, state.doc]"), ["idle", null]);
  const first = await ann.evaluate(
    `own = new Y.Doc(); own.getText().insert(0, "a"); ${showOwn("own")}; [state.doc === own, state.provider, state.saved]`,
  );
  assert.deepEqual(first, [true, null, false]);
  await ann.waitForFunction("state.saved");
  assert.equal(await stored("own"), "a");

  // The unmounted hook is still saving when the next one takes the document over.
  await line.cut();
  await ann.evaluate(`window.old = state.provider; own.getText().insert(1, "b"); show(); ${showOwn("own")}`);
  await ann.waitForFunction("old.status === 'disconnected' && !state.saved");
  line.isUp = true;
  await ann.waitForFunction("state.saved");
  assert.equal(await stored("own"), "ab");

  await ann.evaluate(showOwn("second"));
  assert.deepEqual(await ann.evaluate("[state.status, state.error.field, state.doc]"), ["error", "doc", null]);
  await eventually(() => members("own"), 0);
  assert.equal(await ann.evaluate("own.isDestroyed"), false);
  assertNoErrors(ann);
});

test("useYjs saves edits from before the join after it unmounts, but only as a known user", async (t) => {
  const line = new Line();
  line.isUp = false;
  const ann = await open(t, "hook.tsx", "early", "ann", line.route);
  const typeAndUnmount = (text) =>
    ann.evaluate(
      `show({ room: "docs/early", early: { immediate: true } }); state.doc.getText().insert(0, "${text}"); show()`,
    );
  await Promise.all([
    ann.waitForEvent("console", (message) => message.text().includes("unmounted before it had joined")),
    typeAndUnmount("unknown"),
  ]);
  line.isUp = true;
  await ann.evaluate("show({ room: 'docs/second' })");
  await ann.waitForFunction("state.provider");
  await line.cut();
  await ann.waitForFunction("state.status === 'reconnecting'");
  await typeAndUnmount("known");
  await ann.evaluate("new Promise((resolve) => setTimeout(resolve))");
  line.isUp = true;
  await eventually(() => stored("early"), "known");
  await eventually(() => members("early"), 0);
  assertNoErrors(ann);
});

// Vera may not write, so her edit stays unsaved.
for (const [when, hide, refresh] of [
  ["mounted", "", true],
  ["unmounted", "show()", true],
  ["under a new client", "show(null)", false],
]) {
  test(`useYjs never attaches the previous user's own document, ${when}`, async (t) => {
    const id = `previous-${when.split(" ")[0]}`;
    const page = await open(t, "hook.tsx", id, "vera");
    await page.evaluate(`window.own = new Y.Doc(); own.getText().insert(0, "by vera"); ${showOwn(id)}`);
    await page.waitForFunction("state.error?.code === 'forbidden' && state.provider");
    await page.evaluate(hide || "0");
    if (hide) await eventually(() => members(id), 0);
    await signIn(page, "ann", id);
    if (refresh)
      await page.evaluate(
        "new Promise((resolve) => (client.on('userchanged', resolve), client.refreshToken().catch(() => {})))",
      );
    await page.evaluate(showOwn(id));
    await page.waitForFunction("state.error?.field === 'sub'");
    assert.deepEqual(await page.evaluate("[state.status, state.doc, state.provider, own.isDestroyed]"), [
      "error",
      null,
      null,
      false,
    ]);
    await page.evaluate(`own = new Y.Doc(); own.getText().insert(0, "by ann"); ${showOwn(id)}`);
    await page.waitForFunction("state.provider && state.saved");
    assert.equal(await stored(id), "by ann");
  });
}

test("useYjs replaces a document that never had a provider when the user changes", async (t) => {
  const page = await open(t, "hook.tsx", "elsewhere", "vera");
  await page.evaluate(
    "show({ room: 'docs/replaced', early: { immediate: true, keepVersions: true } }); window.old = state.doc; old.getText().insert(0, 'by vera')",
  );
  await page.waitForFunction("state.status === 'error' && state.doc === old && !old.gc && !state.saved");
  await signIn(page, "ann", "replaced");
  await page.evaluate("void client.refreshToken()");
  await page.waitForFunction("state.provider && state.saved && old.isDestroyed");
  assert.deepEqual([await page.evaluate("state.doc.getText().length"), await stored("replaced")], [0, ""]);
});
