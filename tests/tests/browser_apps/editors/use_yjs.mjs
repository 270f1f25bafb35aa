// `useYjs` in Chromium.

import assert from "node:assert/strict";
import { test } from "node:test";
import { changeDocument, readDocument } from "rollcall-client/yjs";
import { api, eventually, tokenFor } from "./common.mjs";
import { PROSEMIRROR, assertNoErrors, open, routeSockets, shows, typeAtEnd, usePages } from "./pages.mjs";

usePages(["hook.tsx", "offline.tsx"]);

const stored = async (id) => (await readDocument(api, `docs/${id}`)).getText().toString();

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
