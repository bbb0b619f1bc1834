// Reads and writes keys. Every write carries the context of the read that it follows, so it cannot erase a concurrent one.
//
// Whole values use the batch routes, which take any key and report the kind of each value.

import { Problem, TIMEOUT_MS, getJson, request } from "./api.js";
import { fromJson, keyText, keyToUrl, toBase64, utf8 } from "./bytes.js";
import { parseJson } from "./json.js";

const JSON_TYPE = { "Content-Type": "application/json" };

/** Browsers resolve the segments `.` and `..` even if they are percent-encoded. @param {Bytes} segment */
export const fitsUrl = (segment) => !["", ".", ".."].includes(keyToUrl(segment));

/** @param {string} route @param {Bytes} key @param {string[]} names */
export function urlOf(route, key, names = []) {
  const segments = [key, ...names.map(utf8)];
  const unfit = segments.find((segment) => !fitsUrl(segment));
  if (unfit) throw new Error(`A browser cannot put the name “${keyText(unfit)}” in a URL. Use the henge command for this.`);
  return [route, ...segments.map(keyToUrl)].join("/");
}

/** @param {Entry} entry @returns {Record<string, string>} */
export const contextOf = ({ context }) => (context ? { "Henge-Context": context } : {});

/** Seconds from now. @param {number | null} expiresAt */
export const ttlUntil = (expiresAt) => (expiresAt === null ? undefined : Math.max(1, Math.round((expiresAt - Date.now()) / 1000)));

/** @param {Expiry} expiry */
const ttlOf = (expiry) => (expiry === "keep" ? expiry : ttlUntil(expiry));

/** @param {Expiry} expiry */
export const ttlQuery = (expiry) => (expiry === null ? "" : `?ttl=${ttlOf(expiry)}`);

/** Sends a batch of one, and returns the response's text and its result. @param {string} route @param {object} body */
async function batch(route, body) {
  const options = { method: "POST", headers: JSON_TYPE, body: JSON.stringify(body), timeoutMs: TIMEOUT_MS };
  const text = await (await request(route, options)).text();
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

/** @param {Bytes} key @returns {Promise<Entry>} */
export async function read(key) {
  const { text, result } = await batch("/batch/get", { keys: [{ base64: toBase64(key) }] });
  /** @type {Value["kind"][][]} */
  const kinds = result.conflict_kinds ?? [];
  const hasNumbers = [result.kind, ...kinds.flat()].some((kind) => kind === "json" || kind === "counter");
  const exact = hasNumbers ? /** @type {any} */ (parseJson(text)).results[0] : result;
  const conflicts = kinds.map((siblings, index) => {
    const { path, values } = exact.conflicts[index];
    return { path, values: siblings.map((kind, sibling) => toValue(kind, values[sibling])) };
  });
  const value = result.kind ? toValue(result.kind, exact.value) : null;
  return { key, value, conflicts, context: result.context, expiresAt: result.ttl ? Date.now() + result.ttl * 1000 : null };
}

/** @param {Entry} entry */
export const exists = ({ value, conflicts }) => value !== null || conflicts.length > 0;

/** @param {Bytes} key @returns {Promise<Why>} */
export const explain = async (key) => getJson(urlOf("/why", key));

/**
 * Replaces the whole value.
 * @param {Entry} entry @param {{json: Json} | {bytes: Bytes, type: string}} value @param {Expiry} expiry
 */
export async function put({ key, context }, value, expiry) {
  const content = "json" in value ? { json: value.json } : { base64: toBase64(value.bytes), content_type: value.type || undefined };
  const entry = { key: { base64: toBase64(key) }, ...content, context: context || undefined, ttl: ttlOf(expiry) };
  await batch("/batch/put", { entries: [entry] });
}

/** @param {string} method @param {string} url @param {Entry} entry @param {Json} json */
const send = (method, url, entry, json) =>
  request(url, { method, headers: { ...JSON_TYPE, ...contextOf(entry) }, body: JSON.stringify(json), timeoutMs: TIMEOUT_MS });

/**
 * Replaces one member of a document.
 * @param {Entry} entry @param {string[]} names @param {Json} json @param {number | null} expiresAt
 */
export const putMember = (entry, names, json, expiresAt) =>
  send("PUT", urlOf("/doc", entry.key, names) + ttlQuery(expiresAt), entry, json);

/**
 * Writes only the changed members, so that the others keep their counters, sets, expiries and concurrent updates.
 * @param {Entry} entry @param {{patch: JsonObject, nulls: string[][]}} changes @param {Expiry} expiry
 */
export async function putChanges(entry, { patch, nulls }, expiry) {
  // Building the URLs first fails before anything is written.
  const [root, ...members] = [[], ...nulls].map((names) => urlOf("/doc", entry.key, names) + ttlQuery(expiry));
  if (Object.keys(patch).length > 0) await send("PATCH", root, entry, patch);
  for (const url of members) await send("PUT", url, entry, null);
}

/** @param {Entry} entry @param {boolean} keepsLaterWrites */
export const remove = (entry, keepsLaterWrites) =>
  request(urlOf("/kv", entry.key), { method: "DELETE", headers: keepsLaterWrites ? contextOf(entry) : {}, timeoutMs: TIMEOUT_MS });
