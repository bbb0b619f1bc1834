// The forms that create and edit a value.

import { fromHex, toHex, utf8 } from "./bytes.js";
import { keyIn, keyTitle } from "./database.js";
import { confirm, field, input, openForm } from "./dialog.js";
import { html, messageOf } from "./dom.js";
import { commonExpiry, flatteningWarnings } from "./entry.js";
import { difference, isObject, parseJson } from "./json.js";
import { isSortedSet, keepScores } from "./sorted-set.js";
import { exists, fitsUrl, put, putChanges, read, ttlUntil } from "./store.js";
import { readableText } from "./value.js";

const FORMATS = { json: "JSON", text: "Text", crlf: "Text with CRLF line ends", hex: "Hexadecimal" };

/** A text area turns every line end into LF, so other text is edited in a format that restores it. @param {Bytes} bytes */
function editableForm(bytes) {
  const text = readableText(bytes);
  if (text !== null && !text.includes("\r")) return { format: "text", text };
  if (text !== null && !/[\r\n]/.test(text.replaceAll("\r\n", ""))) return { format: "crlf", text };
  return { format: "hex", text: toHex(bytes) };
}

/** The bytes that a text area stands for. @param {string} format @param {string} text */
const bytesOf = (format, text) =>
  format === "hex" ? fromHex(text) : utf8(text.replaceAll("\n", format === "crlf" ? "\r\n" : "\n"));

/**
 * Spells a value in another format. Text stays as it is typed, unless one of the two is hexadecimal.
 * @param {string} text @param {string} from @param {string} to
 */
function convert(text, from, to) {
  if (to === "hex") return { format: to, text: toHex(bytesOf(from, text)) };
  if (from !== "hex") return { format: to, text };

  const form = editableForm(fromHex(text));
  if (form.format === "hex") throw new Error("These bytes are not text.");
  return { format: to === "json" ? to : form.format, text: form.text };
}

/** An input for an expiry. @param {number | null} initial */
export function expiryField(initial) {
  const seconds = input({ type: "number", min: 1, placeholder: "never", value: ttlUntil(initial) });
  const isChanged = () => seconds.value !== seconds.defaultValue;
  const entered = () => (seconds.value ? Date.now() + seconds.valueAsNumber * 1000 : null);
  return { element: field("Expires in seconds", seconds), isChanged, read: () => (isChanged() ? entered() : initial) };
}

/** The inputs for a value. @param {{format: string, text: string, type: string}} initial @param {HTMLElement | null} expiry */
function valueFields(initial, expiry) {
  const options = Object.entries(FORMATS).map(([value, label]) =>
    html("option", { value, selected: value === initial.format }, label),
  );
  const format = html("select", {}, ...options);
  const type = input({ value: initial.type, placeholder: "none", disabled: initial.format === "json" });
  const text = html("textarea", { rows: 14, spellcheck: "false", autocapitalize: "off" });
  text.value = initial.text;
  text.setSelectionRange(0, 0);

  let current = initial.format;
  const refusal = html("p", { class: "notice warn", role: "status" });
  format.addEventListener("change", () => {
    try {
      ({ format: current, text: text.value } = convert(text.value, current, format.value));
      refusal.textContent = "";
    } catch (error) {
      refusal.textContent = messageOf(error);
    }
    format.value = current;
    type.disabled = current === "json";
  });

  function readValue() {
    if (format.value !== "json") return { bytes: bytesOf(format.value, text.value), type: type.value.trim() };
    try {
      return { json: parseJson(text.value) };
    } catch (error) {
      throw new Error(`The value is not valid JSON: ${messageOf(error)}. Correct it, or choose another format.`, { cause: error });
    }
  }
  const row = html("div", { class: "row" }, field("Format", format), field("Content type", type), expiry);
  return { elements: [field("Value", text), row, refusal], read: readValue };
}

/** The form's contents for a value that is JSON or bytes. Any other starts empty. @param {Value | null} value */
function initialForm(value) {
  if (value?.kind === "bytes") return { ...editableForm(value.bytes), type: value.type };
  return { format: "json", text: value?.kind === "json" ? JSON.stringify(value.json, null, 2) : "", type: "" };
}

/**
 * Lets the user type a value, starting from `first`, and passes it to `save`. Returns true if that has succeeded.
 * @param {Value} first @param {(value: Value) => Promise<boolean>} save
 */
export function composeValue(first, save) {
  const value = valueFields(initialForm(first), null);
  const action = () => {
    const content = value.read();
    return save(content.bytes ? { kind: "bytes", ...content } : { kind: "json", json: content.json });
  };
  return openForm({ title: "Replace the siblings", body: value.elements, submit: "Save", action });
}

/** Returns the new key, or null if the user cancels. @param {number} database @param {string} prefix */
export async function createKey(database, prefix) {
  const name = input({ required: true, value: prefix });
  const expiry = expiryField(null);
  const value = valueFields(initialForm(null), expiry.element);
  const action = async () => {
    const content = value.read();
    const entry = await read(keyIn(database, name.value));
    if (exists(entry)) throw new Error("This key already exists. Open it to change it, or choose another name.");
    await put(entry, content, expiry.read());
  };
  const isCreated = await openForm({ title: "New key", body: [field("Key", name), ...value.elements], submit: "Create", action });
  return isCreated ? keyIn(database, name.value) : null;
}

/** Edits JSON or bytes without siblings. Returns true if it was saved. @param {Entry} entry @param {Why | null} why */
export function editValue(entry, why) {
  const old = entry.value;
  const before = old?.kind === "json" && isObject(old.json) ? old.json : null;
  const common = commonExpiry(entry, why, "");
  const isMixed = common === "mixed";
  const expiry = expiryField(isMixed ? null : common);
  const value = valueFields(initialForm(old), expiry.element);

  const action = async () => {
    const content = value.read();
    if (isSortedSet(before) && isObject(content.json)) keepScores(content.json);

    // A new expiry for the whole document means writing all of it.
    const isPartial = before && fitsUrl(entry.key) && (isMixed || !expiry.isChanged());
    const changes = isPartial && isObject(content.json) ? difference(before, content.json) : null;
    const warnings = before ? flatteningWarnings(why, changes?.written ?? [""]) : [];
    if (isMixed && !changes) warnings.push("The whole value gets one expiry.");
    if (/^application\/json\s*(;|$)/i.test(content.type ?? ""))
      warnings.push("With this content type, the bytes become a document.");
    if (warnings.length > 0 && !(await confirm("Save anyway?", warnings, "Save anyway"))) return false;

    // A key that has expired meanwhile has no expiry to keep, and would return for good.
    const expiresAt = expiry.read();
    const isKept = !expiry.isChanged() && (expiresAt === null || expiresAt > Date.now());
    const written = isKept ? "keep" : expiresAt;
    await (changes ? putChanges(entry, changes, written) : put(entry, content, written));
    return true;
  };
  const note =
    isMixed &&
    html(
      "p",
      { class: "notice warn" },
      "Parts of this value may expire at different times. What you change gets the expiry below, or else expires with the key.",
    );
  const scores =
    isSortedSet(before) && html("p", { class: "dim" }, "This is a sorted set. E-0 marks a score; you can type plain numbers.");
  return openForm({ title: `Edit ${keyTitle(entry.key)}`, body: [note, scores, ...value.elements], submit: "Save", action });
}
