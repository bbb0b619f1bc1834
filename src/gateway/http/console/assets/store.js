// Reads and writes keys. No write can erase one that the user has not seen: an edit is a transaction with conditions, and any other
// write carries the context of the read that it follows.
//
// The batch routes and /transact take any key and path, which a browser's URL cannot, and report the kind of each value.

import { Problem, TIMEOUT_MS, getJson, request } from "./api.js";
import { fromJson, keyText, keyToUrl, toBase64 } from "./bytes.js";
import { keyIn } from "./database.js";
import { parseJson } from "./json.js";
import { token } from "./token.js";

const JSON_TYPE = { "Content-Type": "application/json" };

/** @type {{token: string, grant: Promise<Grant>} | null} */
let known = null;

/** What the token allows. If the peer does not say, the console offers everything, and shows the refusals. */
export function grant() {
  /** @param {{rights: string, prefixes: {db: number, prefix: BytesJson}[]}} body */
  const parse = ({ rights, prefixes }) => ({
    mayWrite: rights !== "read",
    prefixes: prefixes.map(({ db, prefix }) => keyIn(db, keyText(fromJson(prefix)))),
  });
  if (known?.token !== token())
    known = { token: token(), grant: getJson("/grant").then(parse, () => ({ mayWrite: true, prefixes: [] })) };
  return known.grant;
}

/** @param {string} route @param {Bytes} key */
export function urlOf(route, key) {
  // Browsers resolve the segments `.` and `..` even if they are percent-encoded.
  if (["", ".", ".."].includes(keyToUrl(key)))
    throw new Error(`A browser cannot put the name “${keyText(key)}” in a URL. Use the henge command for this.`);
  return `${route}/${keyToUrl(key)}`;
}

/** @param {Entry} entry @returns {Record<string, string>} */
export const contextOf = ({ context }) => (context ? { "Henge-Context": context } : {});

/** @param {string} route @param {object} body */
const post = (route, body) =>
  request(route, { method: "POST", headers: JSON_TYPE, body: JSON.stringify(body), timeoutMs: TIMEOUT_MS });

/** Sends a batch of one, and returns the response's text and its result. @param {string} route @param {object} body */
async function batch(route, body) {
  const text = await (await post(route, body)).text();
  const [result] = JSON.parse(text).results;
  if (result.problem) throw new Problem(result.status, result.problem);
  return { text, result };
}

/** @param {Value["kind"]} kind @param {any} body As in a batch result. @returns {Value} */
function toValue(kind, body) {
  switch (kind) {
    case "set":
      return { kind, members: body.map(fromJson) };
    case "bytes":
      return { kind, bytes: fromJson(body.text ?? body), type: body.content_type ?? "" };
    case "object":
      return { kind, id: body.object.id, length: Number(JSON.stringify(body.object.length)), type: body.content_type ?? "" };
    default:
      return { kind, json: body };
  }
}

/**
 * @param {Bytes} key @param {any} result The result of a read in a batch or a page.
 * @param {() => any} parseExactly Returns the same result, with the spelling of its numbers. @returns {Entry}
 */
function toEntry(key, result, parseExactly) {
  /** @type {Value["kind"][][]} */
  const kinds = result.conflict_kinds ?? [];
  const hasNumbers = [result.kind, ...kinds.flat()].some((kind) => kind === "json" || kind === "counter");
  const exact = hasNumbers ? parseExactly() : result;
  const conflicts = kinds.map((siblings, index) => {
    const { path, values } = exact.conflicts[index];
    return { path, values: siblings.map((kind, sibling) => toValue(kind, values[sibling])) };
  });
  const value = result.kind ? toValue(result.kind, exact.value) : null;
  const expiresAt = result.ttl ? Date.now() + result.ttl * 1000 : null;
  return { key, value, conflicts, context: result.context, expiresAt };
}

/** @param {Bytes} key */
export async function read(key, query = "") {
  const { text, result } = await batch(`/batch/get${query}`, { keys: [{ base64: toBase64(key) }] });
  return toEntry(key, result, () => /** @type {any} */ (parseJson(text)).results[0]);
}

/** @param {string} url A listing of `/keys`. @returns {Promise<KeyPage>} */
export async function readPage(url) {
  const text = await (await request(url, { timeoutMs: TIMEOUT_MS })).text();
  /** @type {Findings & {keys: BytesJson[], entries?: object[], next: string | null}} */
  const { keys, entries, next, note, index } = JSON.parse(text);
  const exact = entries && /** @type {any} */ (parseJson(text)).entries;
  const rows = keys.map(fromJson).map((key, at) => ({ key, entry: entries && toEntry(key, entries[at], () => exact[at]) }));
  return { rows, next, note, index };
}

/** @param {Entry} entry */
export const exists = ({ value, conflicts }) => value !== null || conflicts.length > 0;

/** @param {Bytes} key @returns {Promise<Why>} */
export const explain = async (key) => getJson(urlOf("/why", key));

/** The members of a batch entry or an operation that give its value. @param {Content} content */
export const valueMembers = (content) =>
  "json" in content ? { json: content.json } : { base64: toBase64(content.bytes), content_type: content.type || undefined };

/** Replaces the whole value. @param {Entry} entry @param {Content} content @param {Ttl} ttl */
export async function put({ key, context }, content, ttl) {
  await batch("/batch/put", {
    entries: [{ key: { base64: toBase64(key) }, ...valueMembers(content), context: context || undefined, ttl }],
  });
}

/** @param {Bytes} key @param {object[]} operations @returns {Promise<{etag?: string}[]>} */
async function transact(key, operations) {
  const named = operations.map((operation) => ({ key: { base64: toBase64(key) }, ...operation }));
  return (await (await post("/transact", { operations: named })).json()).results;
}

/**
 * Reads a key before an edit. Also returns a condition for each path, which holds while the value there is the one that was read.
 * Each path has its own ETag, so a busy counter elsewhere in the document does not fail the edit.
 * @param {Bytes} key @param {string[]} paths
 */
export async function readWithConditions(key, paths) {
  // The tags come first, so that a write between the two requests fails a condition instead of going unseen.
  const results = await transact(
    key,
    paths.map((path) => ({ path })),
  );
  const conditions = results.map(({ etag }, index) => ({
    path: paths[index],
    ...(etag ? { if_match: etag } : { if_absent: true }),
  }));
  return { current: await read(key, "?strict"), conditions };
}

/** Applies all of these operations of /transact, or none. @param {Bytes} key @param {object[]} operations */
export async function commit(key, operations) {
  try {
    await transact(key, operations);
  } catch (error) {
    if (!(error instanceof Problem && error.status === 412)) throw error;
    throw new Error("Another client has just changed this key, so nothing was written. Try again.", { cause: error });
  }
}

/** @param {Entry} entry @param {boolean} keepsLaterWrites */
export const remove = (entry, keepsLaterWrites) =>
  request(urlOf("/kv", entry.key), { method: "DELETE", headers: keepsLaterWrites ? contextOf(entry) : {}, timeoutMs: TIMEOUT_MS });
