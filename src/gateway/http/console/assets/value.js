// Displays values, always as text: documents as trees, other data as UTF-8 or hexadecimal.

import { INVISIBLE, binaryText, keyText, textOf, toHex, utf8 } from "./bytes.js";
import { button, html } from "./dom.js";
import { plural, size } from "./format.js";
import { isObject } from "./json.js";
import { isScore, isSortedSet, ranked, scoreText } from "./sorted-set.js";

/** Children of a tree node are rendered when it is opened, this many at a time. */
const PAGE = 200;
/** Levels of a tree that start open, if they are small. */
const OPEN_DEPTH = 3;
const OPEN_CHILDREN_MAX = 12;
const TEXT_PREVIEW_CHARS = 64 << 10;
const HEX_PREVIEW_BYTES = 4 << 10;
const SUMMARY_CHARS = 300;

/** The bytes as text, or null if they are binary. @param {Bytes} bytes */
export function readableText(bytes) {
  const text = textOf(bytes);
  return text === null || /[^\P{Cc}\t\r\n]/u.test(text) ? null : text;
}

/** Kind, content type and size. @param {Value} value */
export function describe(value) {
  switch (value.kind) {
    case "json":
      return describeJson(value.json);
    case "counter":
      return ["counter"];
    case "set":
      return ["set", plural(value.members.length, "member")];
    case "bytes":
      return [value.type || "bytes", size(value.bytes.length)];
    case "object":
      return [value.type || "bytes", size(value.length)];
  }
}

/** No type is stored. As for TYPE, an object is a hash if it has only strings. @param {Json} json */
function describeJson(json) {
  if (!isObject(json)) return [isScore(json) ? "score" : "JSON"];
  const values = Object.values(json);
  if (isSortedSet(json)) return ["sorted set", plural(values.length, "member")];
  const isHash = values.length > 0 && values.every((value) => typeof value === "string");
  return [isHash ? "hash or document" : "document", plural(values.length, "field")];
}

/** A value and its siblings in a few lines of text, for a list. @param {Entry} entry */
export function summarize({ value, conflicts }) {
  const brief = (/** @type {Value} */ part) => ("json" in part ? JSON.stringify(part.json) : describe(part).join(", "));
  const siblings = conflicts.map(({ path, values }) => `siblings${path && ` at ${path}`}: ${values.map(brief).join(" | ")}`);
  const shorten = (/** @type {string} */ line) => (line.length > SUMMARY_CHARS ? `${line.slice(0, SUMMARY_CHARS)}…` : line);
  const lines = value ? [brief(value), ...siblings] : siblings;
  return lines.map((line) => shorten(line).replace(INVISIBLE, (character) => keyText(utf8(character)))).join("\n");
}

/** @param {Value} value */
export function renderValue(value) {
  switch (value.kind) {
    case "set":
      return html(
        "div",
        { class: "value" },
        paged(value.members, (member) => html("span", { class: "data" }, keyText(member))),
      );
    case "bytes":
      return renderBytes(value.bytes);
    case "object":
      return html("p", { class: "value dim" }, "A large value. Download it to see its contents.");
    default:
      if (isObject(value.json) && isSortedSet(value.json)) return renderSortedSet(value.json);
      return html("div", { class: "value" }, renderJson(null, value.json, 0));
  }
}

/** @param {JsonObject} set */
function renderSortedSet(set) {
  const rows = paged(ranked(set), ({ member, json }) =>
    html("div", {}, html("span", { class: "number" }, scoreText(json)), html("span", { class: "data" }, keyText(member) || '""')),
  );
  const heading = html("div", { class: "dim" }, html("span", {}, "Score"), html("span", {}, "Member"));
  return html("div", { class: "value scores", tabindex: 0 }, heading, rows);
}

/** @param {Bytes} bytes */
function renderBytes(bytes) {
  const text = readableText(bytes);
  const isCut = text === null ? bytes.length > HEX_PREVIEW_BYTES : text.length > TEXT_PREVIEW_CHARS;
  const preview = text === null ? toHex(bytes.subarray(0, HEX_PREVIEW_BYTES)) : text.slice(0, TEXT_PREVIEW_CHARS);
  const note = isCut
    ? "Only the start is shown. Download the value to see all of it."
    : bytes.length === 0 && "The value is empty.";
  return html(
    "div",
    { class: "value", tabindex: 0 },
    html("pre", { class: "data" }, preview),
    note && html("p", { class: "dim" }, note),
  );
}

/** JSON text with invisible characters spelled out. @param {Json} json */
const literal = (json) =>
  JSON.stringify(json).replace(INVISIBLE, (c) =>
    c
      .split("")
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`)
      .join(""),
  );

/** @param {Json} json */
function leafText(json) {
  if (isScore(json)) return scoreText(json);
  return (typeof json === "string" && binaryText(json)) || literal(json);
}

/** @param {string | null} name @param {Json} json @param {number} depth @returns {HTMLElement} */
function renderJson(name, json, depth) {
  const label = name !== null && html("span", { class: "member data" }, binaryText(name) ?? (literal(name).slice(1, -1) || '""'));
  const children = isObject(json) || Array.isArray(json) ? Object.entries(json) : [];
  if (children.length === 0) {
    const kind = typeof json === "string" ? "string" : JSON.isRawJSON(json) ? "number" : "constant";
    return html("div", { class: "leaf" }, label, html("span", { class: `${kind} data` }, leafText(json)));
  }
  const count = Array.isArray(json) ? `[${plural(children.length, "item")}]` : `{${plural(children.length, "field")}}`;
  const node = html("details", {}, html("summary", {}, label, html("span", { class: "dim" }, count)));
  const expand = () => node.append(paged(children, ([child, value]) => renderJson(child, value, depth + 1)));
  node.open = depth === 0 || (depth < OPEN_DEPTH && children.length <= OPEN_CHILDREN_MAX);
  if (node.open) expand();
  else node.addEventListener("toggle", expand, { once: true });
  return node;
}

/** @template T @param {T[]} items @param {(item: T) => HTMLElement} render */
function paged(items, render) {
  const list = html("ul");
  const showMore = () => {
    const shown = list.children.length;
    list.append(...items.slice(shown, shown + PAGE).map((item) => html("li", {}, render(item))));
    more.hidden = list.children.length === items.length;
  };
  const more = button("Show more", showMore, { class: "quiet" });
  showMore();
  return html("div", {}, list, more);
}
