// Converts between bytes and their wire form: a Base64 string with `encoding` beside it.

/**
 * @param {unknown} value
 * @returns {value is Uint8Array | ArrayBuffer} The check also works for values from another frame.
 */
export function isBytes(value) {
  return /^\[object (Uint8Array|ArrayBuffer)\]$/.test(Object.prototype.toString.call(value));
}

/**
 * Returns a payload in which the field is encoded if it holds bytes.
 * @param {Record<string, unknown>} payload
 * @param {string} field
 * @returns {Record<string, unknown>}
 */
export function encodeBytes(payload, field) {
  const value = payload[field];
  if (!isBytes(value)) return payload;
  const bytes = ArrayBuffer.isView(value) ? value : new Uint8Array(value);
  return { ...payload, [field]: toBase64(bytes), encoding: "base64" };
}

/**
 * Prefers the runtime's own encoder, which needs no intermediate string.
 * @param {Uint8Array & { toBase64?: () => string }} bytes
 * @returns {string}
 */
function toBase64(bytes) {
  const { Buffer } = /** @type {any} */ (globalThis);
  if (bytes.toBase64) return bytes.toBase64();
  if (Buffer) return Buffer.from(bytes).toString("base64");

  let binary = "";
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
    // `Reflect.apply` passes the bytes as arguments. Spread syntax (`...`) would use an iterator, which takes several
    // times as long.
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + CHUNK_BYTES));
  }
  return btoa(binary);
}

/**
 * Decodes the field of a received payload in place, if it stands for bytes.
 * @template {Record<string, any>} Payload
 * @param {Payload} payload
 * @param {string} field
 */
export function decodeBytes(payload, field) {
  if (payload.encoding !== "base64") return payload;
  const bytes = fromBase64(payload[field]);
  delete payload.encoding;
  return Object.assign(payload, { [field]: bytes });
}

/**
 * Prefers the runtime's own decoder. Apart from Yjs itself, decoding in a loop was the largest cost of opening a Yjs
 * document.
 * @param {string} text
 * @returns {Uint8Array}
 */
function fromBase64(text) {
  const { Buffer, Uint8Array: Bytes } = /** @type {any} */ (globalThis);
  if (Bytes.fromBase64) return Bytes.fromBase64(text);
  if (Buffer && text.length >= MIN_BUFFER_CHARS) {
    const buffer = Buffer.from(text, "base64");
    // `Buffer` skips invalid characters, so a short result is left to `atob`, which refuses them. The bytes are copied,
    // because a `Buffer` can share its memory with other values.
    if (buffer.length === Buffer.byteLength(text, "base64")) return new Uint8Array(buffer);
  }
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** For Base64 text shorter than this, `atob` and a loop are faster than `Buffer`. */
const MIN_BUFFER_CHARS = 256;
/** Keeps calls far below the engines' limits on the number of arguments. */
const CHUNK_BYTES = 8192;
