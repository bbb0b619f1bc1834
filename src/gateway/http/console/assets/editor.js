// The forms that create and edit a value.

import { fromHex, toHex, utf8 } from "./bytes.js";
import { keyIn, keyTitle } from "./database.js";
import { confirm, field, input, openForm } from "./dialog.js";
import { html, messageOf } from "./dom.js";
import { flatteningWarnings, jsonOf, keyExpiry, stateAt } from "./entry.js";
import { duration, plural } from "./format.js";
import { difference, isObject, isWithin, memberAt, parseJson } from "./json.js";
import { isSortedSet, keepScores } from "./sorted-set.js";
import { commit, exists, put, read, readWithConditions, valueMembers } from "./store.js";
import { describe, readableText } from "./value.js";

/**
 * An edit of more fields has one condition for the whole key. Each condition counts all versions of the key against the size limit
 * of a transaction, so a key with more than /why lists gets only one.
 */
const CONDITIONS_MAX = { small: 100, large: 1 };
/** How many of another client's changes are listed, and how much of each value. */
const CHANGES_SHOWN_MAX = 5;
const CHANGE_CHARS_MAX = 200;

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

/** @param {number | null} time */
const secondsUntil = (time) => (time === null ? undefined : Math.max(1, Math.round((time - Date.now()) / 1000)));

/** An input for the expiry of a key. @param {number | null | "unknown"} initial A time in Unix milliseconds, or null for never. */
export function expiryField(initial) {
  const seconds = input({
    pattern: "[1-9]\\d*|never",
    title: "A number of seconds, or never",
    placeholder: initial === "unknown" ? "unchanged" : "never",
    value: initial !== "unknown" && secondsUntil(initial),
  });
  const isChanged = () => seconds.value !== seconds.defaultValue;
  /** @returns {number | "never"} */
  const entered = () => Number(seconds.value) || "never";
  return { element: field("Expires in seconds", seconds), isChanged, read: entered };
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

  /** @returns {Content} */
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
 * @param {Value} first @param {(value: Value, signal: AbortSignal) => Promise<boolean>} save
 */
export function composeValue(first, save) {
  const value = valueFields(initialForm(first), null);
  const action = (/** @type {AbortSignal} */ signal) => {
    const content = value.read();
    return save("json" in content ? { kind: "json", ...content } : { kind: "bytes", ...content }, signal);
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

/** What another client has left at a path. @param {Entry} current @param {string} path */
function changeText(current, path) {
  const subject = path ? `the field ${path}` : "the value";
  const siblings = current.conflicts.find((conflict) => isWithin(path, conflict.path) || isWithin(conflict.path, path));
  if (siblings) return `Another client has changed ${subject}, which has the siblings ${siblings.values.map(preview).join(", ")}`;
  if (!path && current.value) return `Another client has changed ${subject} to: ${preview(current.value)}`;

  const json = memberAt(jsonOf(current), path);
  if (json === undefined) return `Another client has removed ${subject}, or the object that holds it.`;
  return `Another client has changed ${subject} to: ${preview({ kind: "json", json })}`;
}

/** @param {Value} value */
function preview(value) {
  const whole = "json" in value ? JSON.stringify(value.json) : value.kind === "bytes" && readableText(value.bytes);
  const text = whole || `(${describe(value).join(", ")})`;
  return text.length > CHANGE_CHARS_MAX ? `${text.slice(0, CHANGE_CHARS_MAX)}…` : text;
}

/**
 * Warnings about the paths at which a key is no longer as shown.
 * @param {Entry} shown @param {Entry} current @param {string[]} paths
 */
export function changeWarnings(shown, current, paths) {
  const changed = paths.filter((path) => stateAt(shown, path) !== stateAt(current, path));
  const warnings = changed.slice(0, CHANGES_SHOWN_MAX).map((path) => changeText(current, path));
  if (changed.length > warnings.length)
    warnings.push(`It has also changed ${plural(changed.length - warnings.length, "other field")}.`);
  return changed.length > 0 ? [...warnings, "Your value would replace that."] : [];
}

/**
 * @typedef {object} Edit What a form holds when it is submitted.
 * @property {Content} content
 * @property {boolean} isValueChanged
 * @property {number | "never" | undefined} expire The key's new expiry, if the user has changed it.
 * @property {number | "never"} ttl The expiry of the key if it must be created again.
 */

/**
 * The operations that apply an edit to the key as it is now, and what the user must agree to first.
 * @param {Entry} entry @param {Why | null} why @param {Edit} edit @returns {Promise<{operations: object[], warnings: string[]}>}
 */
async function plan(entry, why, { content, isValueChanged, expire, ttl }) {
  const before = jsonOf(entry);
  const changes = isObject(before) && "json" in content && isObject(content.json) ? difference(before, content.json) : null;
  const conditionsMax = CONDITIONS_MAX[why?.more === 0 ? "small" : "large"];
  const fields = changes && changes.paths.length <= conditionsMax ? changes.paths : null;
  const { current, conditions } = await readWithConditions(entry.key, ["", ...(fields ?? [])]);
  const [onKey, ...onFields] = conditions;

  if (!exists(current)) {
    const expiry = ttl === "never" ? "never expires" : `expires in ${duration(ttl * 1000)}`;
    const warnings = [
      "This key has been deleted, or has expired, since you opened it.",
      `Saving creates it again with the whole value in the form, which ${expiry}.`,
      ...(isObject(before) ? flatteningWarnings(why, [""]) : []),
    ];
    return { operations: [{ if_absent: true, ...valueMembers(content), ttl }], warnings };
  }
  if (!isValueChanged) return { operations: [{ expire }], warnings: [] };

  if (!changes || !isObject(jsonOf(current))) {
    const warnings = [...changeWarnings(entry, current, [""]), ...(isObject(before) ? flatteningWarnings(why, [""]) : [])];
    return { operations: [{ ...onKey, ...valueMembers(content), ttl: expire ?? "keep" }], warnings };
  }

  const { patch, puts, paths } = changes;
  const operations = [
    ...(fields ? [{ if_match: "*" }, ...onFields] : [onKey]),
    // The expiry comes first, so that what is written after it takes it too.
    ...(expire ? [{ expire }] : []),
    ...puts,
    ...(Object.keys(patch).length > 0 ? [{ merge: patch }] : []),
  ];
  // A counter or set is shown as a number or an array. Removing one needs no warning.
  const mayFlatten = (/** @type {string} */ path) =>
    typeof memberAt(before, path) === "object" && "json" in content && memberAt(content.json, path) !== undefined;
  return { operations, warnings: [...changeWarnings(entry, current, paths), ...flatteningWarnings(why, paths.filter(mayFlatten))] };
}

/** @param {Entry} entry @param {Content} content */
function differs(entry, content) {
  const before = jsonOf(entry);
  if (isObject(before) && "json" in content && isObject(content.json)) return difference(before, content.json).paths.length > 0;
  const old = entry.value?.kind === "bytes" ? entry.value : { json: before ?? null };
  return JSON.stringify(valueMembers(old)) !== JSON.stringify(valueMembers(content));
}

/** Edits JSON or bytes without siblings. Returns true if it was saved. @param {Entry} entry @param {Why | null} why */
export function editValue(entry, why) {
  const isSorted = isSortedSet(jsonOf(entry));
  const { at, isMixed } = keyExpiry(entry, why);
  const expiry = expiryField(at);
  const value = valueFields(initialForm(entry.value), expiry.element);
  // If the key's expiry is unknown, that of its first field keeps a key that is created again from living for ever.
  const shownTtl = secondsUntil(at === "unknown" ? entry.expiresAt : at) ?? "never";

  const action = async (/** @type {AbortSignal} */ signal) => {
    const content = value.read();
    if (isSorted && "json" in content && isObject(content.json)) keepScores(content.json);
    const isValueChanged = differs(entry, content);
    const expire = expiry.isChanged() ? expiry.read() : undefined;
    if (!isValueChanged && !expire) return true;

    const { operations, warnings } = await plan(entry, why, { content, isValueChanged, expire, ttl: expire ?? shownTtl });
    signal.throwIfAborted();
    if (isValueChanged && "type" in content && /^application\/json\s*(;|$)/i.test(content.type))
      warnings.push("With this content type, the bytes become a document.");
    if (warnings.length > 0 && !(await confirm("Save anyway?", warnings, "Save anyway"))) return false;

    await commit(entry.key, operations);
    return true;
  };
  const note =
    isMixed &&
    html(
      "p",
      { class: "notice warn" },
      "Fields may expire at different times. Each keeps its own expiry, unless you enter one for the whole key.",
    );
  const scores = isSorted && html("p", { class: "dim" }, "This is a sorted set. E-0 marks a score; you can type plain numbers.");
  return openForm({ title: `Edit ${keyTitle(entry.key)}`, body: [note, scores, ...value.elements], submit: "Save", action });
}
