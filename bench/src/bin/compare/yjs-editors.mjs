// Yjs editors on one system's own provider: `node yjs-editors.mjs PROVIDER URL WORKLOAD EDITORS DOCS_DIRECTORY`.
// It prints a line when it is ready. For each line of input, a number of milliseconds, it prints the result of one
// turn.

import * as Y from "yjs";
import { openEditor } from "./yjs-providers.mjs";

/** @import { Editor } from "./yjs-providers.mjs" */
/** @typedef {{ times: number[], bytes?: number }} Result Milliseconds per operation, and bytes per delivery. */

/** @param {string} name The type checker has no types for Node.js here. */
const load = (name) => import(name);
const [{ readdirSync, readFileSync }, { createInterface }, { argv, stdin, exit }] = await Promise.all(
  ["node:fs", "node:readline", "node:process"].map(load),
);
const [provider, url, workload, editors, docs] = argv.slice(2);

/** @param {string} name */
const open = (name) => openEditor(provider, url, name);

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
