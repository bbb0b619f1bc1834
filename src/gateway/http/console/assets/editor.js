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

/** An input for an expiry. @param {number | null} initial */
export function expiryField(initial) {
  const seconds = input({ type: "number", min: 1, placeholder: "never", value: ttlUntil(initial) });
  const isChanged = () => seconds.value !== seconds.defaultValue;
  const entered = () => (seconds.value ? Date.now() + seconds.valueAsNumber * 1000 : null);
  return { element: field("Expires in seconds", seconds), isChanged, read: () => (isChanged() ? entered() : initial) };
}

/** The inputs for a value. @param {{format: string, text: string, type: string}} initial @param {HTMLElement} expiry */
function valueFields(initial, expiry) {
  const options = Object.entries(FORMATS).map(([value, label]) =>
    html("option", { value, selected: value === initial.format }, label),
  );
  const format = html("select", {}, ...options);
  const type = input({ value: initial.type, placeholder: "none", disabled: initial.format === "json" });
  const text = html("textarea", { rows: 14, spellcheck: "false", autocapitalize: "off" });
  text.value = initial.text;
  text.setSelectionRange(0, 0);
  format.addEventListener("change", () => (type.disabled = format.value === "json"));

  function readValue() {
    if (format.value !== "json") {
      const bytes =
        format.value === "hex" ? fromHex(text.value) : utf8(text.value.replaceAll("\n", format.value === "crlf" ? "\r\n" : "\n"));
      return { bytes, type: type.value.trim() };
    }
    try {
      return { json: parseJson(text.value) };
    } catch (error) {
      throw new Error(`The value is not valid JSON: ${messageOf(error)}. Correct it, or choose another format.`, { cause: error });
    }
  }
  const row = html("div", { class: "row" }, field("Format", format), field("Content type", type), expiry);
  return { elements: [field("Value", text), row], read: readValue };
}

/** Returns the new key, or null if the user cancels. @param {number} database @param {string} prefix */
export async function createKey(database, prefix) {
  const name = input({ required: true, value: prefix });
  const expiry = expiryField(null);
  const value = valueFields({ format: "json", text: "", type: "" }, expiry.element);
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
  const initial =
    old?.kind === "bytes"
      ? { ...editableForm(old.bytes), type: old.type }
      : { format: "json", text: old?.kind === "json" ? JSON.stringify(old.json, null, 2) : "", type: "" };
  const value = valueFields(initial, expiry.element);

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
