// Verifies webhook requests according to the Standard Webhooks specification.

import { describe, failure, invalid, readStrictOptions } from "../common/arguments.js";
import { decodeBytes, isBytes } from "../common/bytes.js";
import { fromBase64, hmac, toBase64, utf8 } from "./crypto.js";

/**
 * @param {unknown} request
 * @param {unknown} options
 */
export async function verifyWebhook(request, options) {
  const { secret, tolerance_s = TOLERANCE_S } = readStrictOptions("verifyWebhook", options, ["secret", "tolerance_s"]);
  const keys = readSecrets(secret);
  if (typeof tolerance_s !== "number" || !(tolerance_s > 0)) {
    throw invalid("tolerance_s", `must be a positive number, got ${describe(tolerance_s)}`);
  }
  const { headers, body, bodyUsed } = Object(request);
  if (typeof headers !== "object" || headers === null) {
    throw invalid("request", `must be a Request or { headers, body }, got ${describe(request)} without headers`);
  }
  const [id, timestamp, signatures] = ["webhook-id", "webhook-timestamp", "webhook-signature"].map((name) =>
    readHeader(headers, name),
  );
  const ageS = /^\d{1,15}$/.test(timestamp) ? Math.abs(Date.now() / 1000 - Number(timestamp)) : Infinity;
  if (ageS > tolerance_s) throw refused("webhook-timestamp", `is not within ${tolerance_s} s of this machine's clock`);
  if (bodyUsed) {
    throw invalid("body", "was already read; verify the request first, or pass { headers, body } with the raw text");
  }
  const bytes = await readBody(body);
  const signed = concat([utf8(`${id}.${timestamp}.`), bytes]);
  const expected = await Promise.all(keys.map(async (key) => `v1,${toBase64(await hmac(key, signed))}`));
  if (!signatures.split(" ").some((given) => expected.some((it) => isSame(it, given)))) {
    throw refused("webhook-signature", "does not match; check the secret, and pass the body exactly as it arrived");
  }
  const batch = JSON.parse(new TextDecoder().decode(bytes));
  for (const event of batch.events) decodeBytes(event, event.type === "state.changed" ? "set" : "data");
  return batch;
}

/**
 * Takes one secret, a list, or the lines of a `secret_file`.
 * @param {unknown} given
 */
function readSecrets(given) {
  const secrets = [given].flat().flatMap((it) => (typeof it === "string" ? it.trim().split(/\s+/) : [""]));
  return (secrets.length > 0 ? secrets : [""]).map((secret) => {
    const key = secret.startsWith("whsec_") && fromBase64(secret.slice("whsec_".length));
    if (key && key.length >= KEY_BYTES) return key;
    throw invalid(
      "secret",
      `must be the endpoint's secret: whsec_ followed by the Base64 of at least ${KEY_BYTES} bytes`,
    );
  });
}

/**
 * @param {Headers | Record<string, unknown>} headers
 * @param {string} name
 */
function readHeader(headers, name) {
  const value =
    typeof headers.get === "function"
      ? headers.get(name)
      : Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  if (!value) throw refused(name, "is missing");
  return [value].flat().join(" ");
}

/**
 * Anyone can send a request, so a stream is read only up to a limit.
 * @param {unknown} body
 */
async function readBody(body) {
  if (typeof body === "string" || body === null) return utf8(body ?? "");
  // A view of an `ArrayBuffer` could change between the check of the signature and the parsing.
  if (isBytes(body)) return new Uint8Array(body).slice();
  if (typeof Object(body)[Symbol.asyncIterator] !== "function") {
    throw invalid(
      "body",
      `must be the raw text, bytes or stream, got ${describe(body)}; turn off the JSON parser for this route`,
    );
  }
  const chunks = [];
  let length = 0;
  for await (const chunk of /** @type {AsyncIterable<Uint8Array | string>} */ (body)) {
    chunks.push(typeof chunk === "string" ? utf8(chunk) : chunk);
    length += chunk.length;
    if (length > BODY_BYTES) throw refused("body", `exceeds ${BODY_BYTES} bytes, which no webhook request does`);
  }
  return concat(chunks);
}

/** @param {Uint8Array[]} chunks */
function concat(chunks) {
  const all = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.length, 0));
  let at = 0;
  for (const chunk of chunks) {
    all.set(chunk, at);
    at += chunk.length;
  }
  return all;
}

/**
 * Compares in a time that does not depend on where the strings differ.
 * @param {string} expected
 * @param {string} given
 */
function isSame(expected, given) {
  let difference = expected.length ^ given.length;
  for (let at = 0; at < expected.length; at++) difference |= expected.charCodeAt(at) ^ given.charCodeAt(at);
  return difference === 0;
}

/**
 * @param {string} field
 * @param {string} problem
 */
const refused = (field, problem) => Object.assign(failure("unauthenticated", `${field} ${problem}`), { field });

const TOLERANCE_S = 300;
const KEY_BYTES = 24;
const BODY_BYTES = 1024 * 1024;
