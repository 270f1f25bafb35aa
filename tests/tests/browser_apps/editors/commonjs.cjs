// The Yjs entries in a CommonJS program. The last argument says how the program loads Yjs itself.

const assert = require("node:assert/strict");
const { YjsProvider, changeDocument, readDocument, seedDocument } = require("rollcall-client/yjs");
const { useYjs } = require("rollcall-client/react-yjs");

// Yjs reports a second copy here.
console.error = assert.fail;

async function main(style) {
  const { api, server, tokenFor, TIMEOUT_MS } = await import("./common.mjs");
  const room = `docs/${style}`;
  // A program of 1.0 may use the entry before it imports Yjs.
  if (style === "import") await readDocument(api, room);
  const Y = style === "require" ? require("yjs") : await import("yjs");
  const paragraph = (doc) => doc.getXmlFragment("default").push([new Y.XmlElement("p")]);
  await seedDocument(api, room, paragraph);
  await changeDocument(api, room, paragraph);
  const stored = await readDocument(api, room);
  assert.ok(stored instanceof Y.Doc);
  assert.equal(stored.getXmlFragment("default").toString(), "<p></p><p></p>");

  const { Rollcall } = require("rollcall-client");
  const client = await Rollcall.connect({
    servers: [server],
    token: await tokenFor("ann", [room]),
    timeout: TIMEOUT_MS,
  });
  const handle = await client.join(room, { state: true });
  for (const Provider of [YjsProvider, class extends YjsProvider {}]) {
    const doc = new Y.Doc();
    const provider = new Provider(handle, doc);
    assert.ok(provider instanceof YjsProvider && provider instanceof Provider);
    assert.equal(doc.getXmlFragment("default").length, 2);
    doc.destroy();
  }
  await client.close();

  const { createElement: h } = require("react");
  const { RollcallProvider } = require("rollcall-client/react");
  const Editor = () => useYjs(room, { doc: new Y.Doc() }).status;
  const page = h(RollcallProvider, { servers: [server] }, h(Editor));
  assert.equal(require("react-dom/server").renderToString(page), "connecting");

  for (const entry of style === "import" ? ["rollcall-client/yjs", "rollcall-client/react-yjs"] : []) {
    assert.deepEqual(Object.keys(require(entry)), Object.keys(await import(entry)));
  }
}

main(process.argv.at(-1));
