// Yjs editors on one system's own provider: `node yjs-editors.mjs PROVIDER URL WORKLOAD EDITORS DOCS_DIRECTORY`.
// It prints a line when it is ready. For each line of input, a number of milliseconds, it prints the result of one
// turn.

import * as Y from "yjs";

/** @typedef {{ doc: Y.Doc, text: Y.Text, sockets: { bytesRead: number }[], close: () => unknown }} Editor */
/** @typedef {{ times: number[], bytes?: number }} Result Milliseconds per operation, and bytes per delivery. */

/** @param {string} name A package that is installed only for benchmarks, so the type checker must not resolve it. */
const load = (name) => import(name);
const [{ WebSocket }, { readdirSync, readFileSync }, { createInterface }, { argv, stdin, exit }] = await Promise.all(
  ["ws", "node:fs", "node:readline", "node:process"].map(load),
);
const [provider, url, workload, editors, docs] = argv.slice(2);

/** The TCP sockets of the editor that is being opened. @type {Editor["sockets"]} */
let opening = [];
class CountedSocket extends WebSocket {
  /** @param {unknown[]} args */
  constructor(...args) {
    super(...args);
    const sockets = opening;
    this.once("upgrade", (/** @type {any} */ response) => sockets.push(response.socket));
  }
}
Object.assign(globalThis, { WebSocket: CountedSocket });

/**
 * Each connects a document as its product's manual shows, waits for the content, and returns a function that closes it.
 * @type {Record<string, (room: string, doc: Y.Doc) => Promise<() => unknown>>}
 */
const PROVIDERS = {
  async rollcall(name, doc) {
    const [{ Rollcall }, { YjsProvider }] = await Promise.all(["rollcall-client", "rollcall-client/yjs"].map(load));
    const rollcall = await Rollcall.connect({ servers: [url] });
    const it = new YjsProvider(await rollcall.join(name, { as: `user${doc.clientID % 100_000}`, state: true }), doc);
    return () => {
      it.destroy();
      return rollcall.close();
    };
  },
  async "y-websocket"(name, doc) {
    const { WebsocketProvider } = await load("y-websocket");
    // Editors of one process would otherwise bypass the server.
    const it = new WebsocketProvider(url, name, doc, { WebSocketPolyfill: CountedSocket, disableBc: true });
    await new Promise((resolve) => it.once("sync", resolve));
    return () => it.destroy();
  },
  async hocuspocus(name, doc) {
    const { HocuspocusProvider } = await load("@hocuspocus/provider");
    const it = new HocuspocusProvider({ url, name, document: doc });
    await new Promise((resolve) => it.on("synced", resolve));
    return () => it.destroy();
  },
};

/**
 * @param {string} name
 * @returns {Promise<Editor>}
 */
async function open(name) {
  const doc = new Y.Doc();
  opening = [];
  const sockets = opening;
  const disconnect = await PROVIDERS[provider](name, doc);
  const close = () => {
    disconnect();
    doc.destroy();
  };
  return { doc, text: doc.getText(), sockets, close };
}

/**
 * Resolves when a text has reached a length.
 * @param {Y.Text} text
 * @param {number} length
 */
async function reach(text, length) {
  while (text.length < length) await new Promise((resolve) => text.doc?.once("update", resolve));
}

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Sets up documents of one typist and two readers. A turn measures each keystroke's time to each reader.
 * @param {() => number} pause The milliseconds until a typist's next keystroke.
 * @returns {Promise<(ms: number) => Promise<Result>>}
 */
async function typing(pause) {
  /** @type {{ typist: Editor, readers: Editor[], typed: number[] }[]} */
  const documents = [];
  /** @type {number[]} */
  let times = [];
  for (let number = 0; number < editors / 3; number++) {
    const name = `doc${number}`;
    const typist = await open(name);
    const readers = [await open(name), await open(name)];
    /** The time of each keystroke. @type {number[]} */
    const typed = [];
    for (const { text } of readers) {
      let seen = 0;
      text.observe(() => {
        while (seen < text.length) times.push(performance.now() - typed[seen++]);
      });
    }
    documents.push({ typist, readers, typed });
  }
  const received = () =>
    documents
      .flatMap((it) => it.readers)
      .flatMap((it) => it.sockets)
      .reduce((sum, it) => sum + it.bytesRead, 0);
  /** @param {(number: number) => number} duration */
  const type = (duration) =>
    Promise.all(
      documents.map(async ({ typist, readers, typed }, number) => {
        const end = performance.now() + duration(number);
        for (await sleep(Math.random() * pause()); performance.now() < end; await sleep(pause())) {
          typed.push(performance.now());
          typist.text.insert(typist.text.length, "x");
        }
        await Promise.all(readers.map(({ text }) => reach(text, typed.length)));
      }),
    );
  // The documents get different lengths, so that every turn has its share of their periodic merges.
  await type((number) => (WARM_UP_MS * (number + 1)) / documents.length);
  // A turn includes the bytes since the previous one, because a merge follows its keystrokes by a second or more.
  let counted = received();
  return async (ms) => {
    times = [];
    await type(() => ms);
    const bytes = received() - counted;
    counted += bytes;
    return { times, bytes: bytes / times.length };
  };
}

/** The paragraphs of Rollcall's documentation, without code, tables or markup. Repeated text would favour compression. */
function readProse() {
  /** @type {string[]} */
  const files = readdirSync(docs, { recursive: true });
  const pages = files.filter((file) => file.endsWith(".md")).sort();
  return pages
    .map((page) => readFileSync(`${docs}/${page}`, "utf8"))
    .join("\n")
    .replace(/```[^]*?```|^[|#<].*|\]\(.*?\)|[[`*]/gm, "")
    .replace(/\s+/g, " ");
}

/**
 * Sets up a document that stays open in one editor. A turn measures the time from connecting to having its content.
 * @returns {Promise<(ms: number) => Promise<Result>>}
 */
async function reopening() {
  const { doc, text } = await open("large");
  const prose = readProse();
  // Words at scattered positions, with a few deletions, give the many small items of a document that people wrote.
  for (let edit = 0, size = 0; size < DOCUMENT_BYTES; size = Y.encodeStateAsUpdate(doc).length) {
    doc.transact(() => {
      for (const end = edit + 200; edit < end; edit++) {
        const words = prose.slice(edit * EDIT_LENGTH, (edit + 1) * EDIT_LENGTH);
        if (!words) throw new Error(`${docs} has too little prose; run from the repository root`);
        text.insert((edit * 7919) % (text.length + 1), words);
        if (edit % 5 === 0) text.delete((edit * 104_729) % (text.length - 3), 3);
      }
    });
  }
  /** @param {number} ms */
  const turn = async (ms) => {
    const times = [];
    for (const end = performance.now() + ms; performance.now() < end; await sleep(50)) {
      const start = performance.now();
      const reader = await open("large");
      await reach(reader.text, text.length);
      times.push(performance.now() - start);
      reader.close();
    }
    return { times };
  };
  await turn(WARM_UP_MS / 3);
  return turn;
}

const WARM_UP_MS = 10_000;
const EDIT_LENGTH = 34;
const DOCUMENT_BYTES = 300_000;
/** @type {Record<string, () => Promise<(ms: number) => Promise<Result>>>} */
const WORKLOADS = {
  Typing: () => typing(() => (1000 / 6) * (0.2 + 1.6 * Math.random())),
  HeldKey: () => typing(() => 1000 / 30),
  Open: reopening,
  OpenRemotely: reopening,
};

const turn = await WORKLOADS[workload]();
console.log("ready");
for await (const line of createInterface({ input: stdin })) console.log(JSON.stringify(await turn(Number(line))));
exit();
