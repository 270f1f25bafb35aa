// How a run is stored in room state: its keys, and its log of chunks as one append-only text. This module performs no I/O.
//
// A record is MARK, a head, MARK, and then the text of any number of deltas. So a delta usually adds only its own text.
// A head is a chunk as JSON, or the number of an earlier, short head. The first record holds the prompt.

import { describe, invalid } from "../arguments.js";

/** @typedef {{ type: string } & Record<string, any>} Chunk */
/** @typedef {{ id: string, parts: number, status: "active" | "done" | "stopped" | "failed", error?: string }} Summary */

/** The run's `Summary`. The key is also the prefix of the next two, so that one request reads all three. */
export const SUMMARY = "ai/run";
/** Exists while the producer lives. An active run without it was interrupted. */
export const LEASE = "ai/run/lease";
/** Asks the producer to stop. */
export const STOP = "ai/run/stop";
/** @param {number} index */
export const partKey = (index) => `ai/log/${index}`;

export class LogWriter {
  /** The log so far. It is always well-formed Unicode. */
  text = "";
  /** @type {Map<string, number>} */
  #heads = new Map();
  /** @type {string | undefined} The head of the last record, if deltas can extend it. */
  #open;
  /** @type {Map<string, { head: Chunk, half: string }>} For each part of the message, a trailing half of a character. */
  #halves = new Map();

  /** @param {Chunk} chunk */
  add(chunk) {
    const field = DELTA_FIELDS.get(chunk.type);
    const part = `${chunk.type.split("-")[0]} ${chunk.id ?? chunk.toolCallId}`;
    if (!field) {
      if (chunk.type === "reset-step") this.#halves.clear();
      this.#release(part);
      return this.#record(chunk);
    }
    const { [field]: delta, ...others } = chunk;
    if (typeof delta !== "string") throw invalid("stream", `has a ${chunk.type} whose ${field} is ${describe(delta)}; pass the result of toUIMessageStream()`);
    const head = /** @type {Chunk} */ (others);
    const text = (this.#halves.get(part)?.half ?? "") + delta;
    const end = boundary(text, text.length);
    if (end < text.length) this.#halves.set(part, { head, half: text.slice(end) });
    else this.#halves.delete(part);
    this.#delta(head, wellFormed(text.slice(0, end)));
  }

  /** Writes the halves whose rest will never arrive. */
  end() {
    for (const part of this.#halves.keys()) this.#release(part);
  }

  /** @param {string} part */
  #release(part) {
    const held = this.#halves.get(part);
    this.#halves.delete(part);
    if (held) this.#delta(held.head, wellFormed(held.half));
  }

  /**
   * @param {Chunk} head
   * @param {string} text
   */
  #delta(head, text) {
    // An empty delta can carry metadata, such as the signature of a reasoning part.
    if (text.includes(MARK) || (text === "" && head.providerMetadata)) return this.#record({ ...head, [String(DELTA_FIELDS.get(head.type))]: text });
    if (text === "") return;
    const json = JSON.stringify(head);
    if (json !== this.#open) this.#record(head);
    this.#open = json;
    this.text += text;
  }

  /** @param {Chunk} chunk */
  #record(chunk) {
    const json = JSON.stringify(chunk).replaceAll(MARK, "\\u007f");
    this.text += MARK + (this.#heads.get(json) ?? json) + MARK;
    if (json.length <= SHORT_HEAD && !this.#heads.has(json)) this.#heads.set(json, this.#heads.size);
    this.#open = undefined;
  }
}

export class LogReader {
  /** @type {string[]} */
  #heads = [];
  #head = "";
  #isInHead = false;

  /**
   * Returns the chunks that the next piece of the log completes.
   * @param {string} text
   */
  read(text) {
    /** @type {Chunk[]} */
    const chunks = [];
    for (const [index, piece] of text.split(MARK).entries()) {
      if (index > 0) this.#handleMark(chunks);
      if (this.#isInHead) this.#head += piece;
      else if (piece !== "") {
        const head = JSON.parse(this.#head);
        chunks.push({ ...head, [String(DELTA_FIELDS.get(head.type))]: piece });
      }
    }
    return chunks;
  }

  /** @param {Chunk[]} chunks */
  #handleMark(chunks) {
    this.#isInHead = !this.#isInHead;
    if (this.#isInHead) return void (this.#head = "");
    if (!this.#head.startsWith("{")) this.#head = this.#heads[Number(this.#head)];
    else if (this.#head.length <= SHORT_HEAD) this.#heads.push(this.#head);
    const chunk = JSON.parse(this.#head);
    const field = DELTA_FIELDS.get(chunk.type);
    if (!field || field in chunk) chunks.push(chunk);
  }
}

/**
 * The last position up to `end` that does not follow the first half of a surrogate pair.
 * @param {string} text
 * @param {number} end
 */
export const boundary = (text, end) => ((text.charCodeAt(end - 1) & 0xfc00) === 0xd800 ? end - 1 : end);

/** @param {string} text */
export const wellFormed = (text) => text.replace(LONE_SURROGATES, "\ufffd");

/** DEL is rare in text, and is the only control character that takes one byte in JSON. */
const MARK = "\x7f";
const SHORT_HEAD = 200;
const LONE_SURROGATES = new RegExp("\\p{Cs}", "gu");
const DELTA_FIELDS = new Map([["text-delta", "delta"], ["reasoning-delta", "delta"], ["tool-input-delta", "inputTextDelta"]]);
