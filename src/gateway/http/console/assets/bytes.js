// Keys and values are bytes. These conversions lose none of them.

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {string} text */
export const utf8 = (text) => encoder.encode(text);

/** The text, or null if the bytes are not UTF-8. @param {Bytes} bytes */
export function textOf(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/** @param {Bytes} a @param {Bytes} b */
export function compareBytes(a, b) {
  const index = a.findIndex((byte, position) => byte !== b[position]);
  return index < 0 || index >= b.length ? a.length - b.length : a[index] - b[index];
}

/** @param {number} byte */
const hex = (byte) => byte.toString(16).padStart(2, "0");

/** One character per byte. @param {Bytes} bytes */
const latin1 = (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");

/** @param {Bytes} bytes */
export const toBase64 = (bytes) => btoa(latin1(bytes));

/** @param {BytesJson} json */
export const fromJson = (json) =>
  typeof json === "string" ? utf8(json) : Uint8Array.from(atob(json.base64), (c) => c.charCodeAt(0));

/** Sixteen bytes per line. @param {Bytes} bytes */
export const toHex = (bytes) =>
  Array.from(bytes, (byte, index) => hex(byte) + (index % 16 === 15 ? "\n" : " "))
    .join("")
    .trimEnd();

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("The value is not hexadecimal. Write two digits per byte.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** A field, member or value of Redis that is not UTF-8 is stored as U+10FFFF and hexadecimal digits. */
const ESCAPED = /^\u{10FFFF}((?:[0-9a-f]{2})+)$/u;

/** The bytes that a Redis client wrote. @param {string} stored */
export function elementBytes(stored) {
  const digits = ESCAPED.exec(stored)?.[1];
  return digits ? fromHex(digits) : utf8(stored);
}

/** Spells out such bytes as in a key. Null for ordinary text. @param {string} stored */
export const binaryText = (stored) => (ESCAPED.test(stored) ? keyText(elementBytes(stored)) : null);

/** Characters that are invisible, or that reorder their neighbours. */
export const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** A key as text that `keyFromText` reverses: `\\` is a backslash, and `\xNN` a byte. @param {Bytes} key */
export function keyText(key) {
  const escape = (/** @type {number} */ byte) => `\\x${hex(byte)}`;
  const text = textOf(key);
  if (text === null)
    return latin1(key)
      .replaceAll("\\", "\\\\")
      .replace(/[^ -~]/g, (c) => escape(c.charCodeAt(0)));
  return text.replaceAll("\\", "\\\\").replace(INVISIBLE, (c) => Array.from(utf8(c), escape).join(""));
}

/** @param {string} text @param {RegExp} escape Captures a whole escape. @param {(escape: string) => number} decode */
const unescape = (text, escape, decode) =>
  Uint8Array.from(text.split(escape).flatMap((part, index) => (index % 2 ? [decode(part)] : [...utf8(part)])));

/** @param {string} text */
export const keyFromText = (text) =>
  unescape(text, /(\\\\|\\x[0-9a-fA-F]{2})/, (part) => (part === "\\\\" ? 0x5c : parseInt(part.slice(2), 16)));

/** Percent-encodes a key, including its slashes. @param {Bytes} key */
export const keyToUrl = (key) => latin1(key).replace(/[^\w.~-]/g, (c) => `%${hex(c.charCodeAt(0))}`);

/** @param {string} text */
export const keyFromUrl = (text) => unescape(text, /(%[0-9a-fA-F]{2})/, (part) => parseInt(part.slice(1), 16));

/** The console's link to a key. @param {Bytes} key */
export const keyLink = (key) => `#keys/${keyToUrl(key)}`;
