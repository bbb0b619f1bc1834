// Uploads and downloads. Large values stream between the browser and the peer without passing through the page's memory.

import { Problem, request } from "./api.js";
import { textOf, toBase64 } from "./bytes.js";
import { keyIn, keyName } from "./database.js";
import { confirm, field, input, openForm } from "./dialog.js";
import { html, toast } from "./dom.js";
import { expiryField } from "./editor.js";
import { size } from "./format.js";
import { contextOf, exists, read, urlOf } from "./store.js";
import { authorization, token } from "./token.js";

const OPAQUE = "application/octet-stream";
/** How long the browser gets to start saving a blob. */
const BLOB_URL_MS = 60_000;

/** @typedef {Extract<Value, {kind: "object"}>} LargeValue */

/** The id pins the version, in case the key is overwritten meanwhile. @param {Bytes} key @param {LargeValue} value */
const objectUrl = (key, value) => `${urlOf("/kv", key)}?object=${encodeURIComponent(value.id)}`;

/**
 * Stores a blob. Unlike `fetch`, XMLHttpRequest reports the progress of an upload.
 * @param {Entry} entry @param {Blob} blob
 * @param {{type: string, ttl: Ttl, progress: HTMLProgressElement, signal: AbortSignal}} options
 * @returns {Promise<void>}
 */
function send(entry, blob, { type, ttl, progress, signal }) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const upload = new XMLHttpRequest();
    upload.open("PUT", `${urlOf("/kv", entry.key)}?ttl=${ttl}`);
    const headers = { "Content-Type": type || OPAQUE, ...contextOf(entry), ...authorization() };
    for (const [name, value] of Object.entries(headers)) upload.setRequestHeader(name, value);
    progress.hidden = false;
    upload.upload.addEventListener("progress", (event) => (progress.value = event.loaded / (event.total || 1)));
    upload.addEventListener("loadend", () => {
      progress.hidden = true;
      if (upload.status >= 200 && upload.status < 300) resolve();
      else if (signal.aborted) reject(signal.reason);
      else reject(upload.status ? Problem.parse(upload.status, upload.responseText) : Problem.noResponse());
    });
    signal.addEventListener("abort", () => upload.abort());
    upload.send(blob);
  });
}

const progressBar = () => html("progress", { hidden: true, "aria-label": "Upload progress" });

/** Returns the key, or null if the user cancels. @param {number} database @param {string} prefix */
export async function uploadFile(database, prefix) {
  const picker = html("input", { type: "file", required: true });
  const [name, type] = [input({ required: true, value: prefix }), input({ placeholder: "none" })];
  const [expiry, progress] = [expiryField(null), progressBar()];
  let suggested = prefix;
  picker.addEventListener("change", () => {
    const file = picker.files?.[0];
    if (name.value === suggested) name.value = suggested = prefix + (file?.name ?? "").replaceAll("\\", "\\\\");
    // The peer would parse JSON, and not return the same bytes.
    type.value = file?.type === "application/json" ? "" : (file?.type ?? "");
  });
  const action = async (/** @type {AbortSignal} */ signal) => {
    const [file, entry] = [picker.files?.[0], await read(keyIn(database, name.value))];
    if (!file || (exists(entry) && !(await confirm("Replace the value?", [`${name.value} already exists.`], "Replace"))))
      return false;
    await send(entry, file, { type: type.value.trim(), ttl: expiry.read(), progress, signal });
    return true;
  };
  const body = [
    field("File", picker),
    field("Key", name),
    html("div", { class: "row" }, field("Content type", type), expiry.element),
    html("p", { class: "dim" }, "The file is stored as it is. To store JSON as a document, set the type to application/json."),
    progress,
  ];
  return (await openForm({ title: "Upload a file", body, submit: "Upload", action })) ? keyIn(database, name.value) : null;
}

/** Writes a large sibling again. Returns true unless the user cancels. @param {Entry} entry @param {LargeValue} value */
export function rewriteObject(entry, value) {
  const progress = progressBar();
  const action = async (/** @type {AbortSignal} */ signal) => {
    const blob = await (await request(objectUrl(entry.key, value))).blob();
    await send(entry, blob, { type: value.type, ttl: "keep", progress, signal });
  };
  const body = [html("p", {}, `Keeping this value downloads its ${size(value.length)} and uploads them again.`), progress];
  return openForm({ title: "Keep a large value", body, submit: "Keep", action });
}

/** @param {string} href @param {string} name */
const save = (href, name) => html("a", { href, download: name }).click();

/** The type is opaque, so that stored HTML cannot run in this origin. @param {BlobPart} data @param {string} name */
function saveBlob(data, name) {
  const url = URL.createObjectURL(new Blob([data], { type: OPAQUE }));
  save(url, name);
  setTimeout(() => URL.revokeObjectURL(url), BLOB_URL_MS);
}

/** @param {Bytes} key @param {Value} value */
export async function download(key, value) {
  const name =
    keyName(key)
      .split("/")
      .findLast(Boolean)
      ?.replace(/[\\:*?"<>|]/g, "_") ?? "value";
  if (value.kind === "object") return downloadObject(objectUrl(key, value), name);
  if (value.kind === "bytes") return saveBlob(value.bytes, name);
  const json = value.kind === "set" ? value.members.map((member) => textOf(member) ?? { base64: toBase64(member) }) : value.json;
  return saveBlob(JSON.stringify(json), name.endsWith(".json") ? name : `${name}.json`);
}

/**
 * A link cannot carry a token, so with one the page streams to a file, or else lets the browser buffer.
 * @param {string} url @param {string} name
 */
async function downloadObject(url, name) {
  if (!token()) return save(url, name);
  let file;
  try {
    file = await window.showSaveFilePicker?.({ suggestedName: name });
  } catch (error) {
    if (error instanceof DOMException && error.name === "AbortError") return;
  }
  const response = await request(url);
  toast(`Downloading ${name}. Keep this tab open.`);
  if (file) await response.body?.pipeTo(await file.createWritable());
  else saveBlob(await response.blob(), name);
  toast(`Downloaded ${name}`);
}
