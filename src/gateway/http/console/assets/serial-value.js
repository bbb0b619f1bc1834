// One key of a serial database, a page of its value at a time.

import { Problem } from "./api.js";
import { fromJson, keyText, toHex } from "./bytes.js";
import { button, byId, fill, html, messageOf, table } from "./dom.js";
import { duration, plural, size, whole } from "./format.js";
import { PAGE_LENGTH, nameText, readPage } from "./serial-store.js";
import { readableText } from "./value.js";

const HEADINGS = {
  hash: ["Field", "Value"],
  set: ["Member"],
  zset: ["Score", "Member"],
  list: ["Index", "Element"],
  stream: ["ID", "Fields"],
};
const panel = byId("serial-entry");

/**
 * @param {number} db @param {Bytes} key @param {number} cursor
 * @param {number[]} earlier The cursors of the pages that led here. Pages of large elements differ in length.
 */
export async function showValue(db, key, cursor = 0, earlier = []) {
  const reload = button("Reload", () => showValue(db, key, cursor, earlier));
  const header = html("header", {}, html("h2", { class: "data" }, keyText(key) || '""'), reload);
  const note = html("p", { class: "dim" }, "Loading…");
  fill(panel, header, note);
  panel.focus({ preventScroll: true });

  try {
    const page = await readPage(db, key, cursor);
    // A later read has replaced this one.
    if (!note.isConnected) return;
    // Workers may have drained the queue since the previous page.
    if (cursor > 0 && cursor >= page.length) return showValue(db, key);

    const warning = page.truncated && "Only the start of this element is shown. henge get --serial prints all of it.";
    const footer = (cursor > 0 || page.cursor !== null) && pager(db, page, cursor, earlier);
    fill(panel, header, facts(page), contents(page, cursor), html("p", { class: "notice warn" }, warning), footer);
  } catch (error) {
    const isMissing = error instanceof Problem && error.status === 404;
    note.className = isMissing ? "dim" : "notice bad";
    note.textContent = isMissing ? "This key does not exist. An empty queue has no key." : messageOf(error);
  }
}

/** @param {SerialKey} key */
const facts = ({ type, length, ttl_ms }) =>
  html(
    "p",
    { class: "facts" },
    html("span", { class: "pill" }, type),
    html("span", { class: "pill" }, type === "string" ? size(length) : plural(length, "element")),
    ttl_ms !== null && html("span", { class: "pill move" }, `expires in ${duration(ttl_ms)}`),
  );

/** @param {number} db @param {SerialValuePage} page @param {number} cursor @param {number[]} earlier */
function pager(db, page, cursor, earlier) {
  const key = fromJson(page.key);
  const isString = page.type === "string";
  const end = page.cursor ?? page.length;
  const previous = earlier.at(-1) ?? Math.max(0, cursor - PAGE_LENGTH);
  const last = Math.max(end, page.length - PAGE_LENGTH);

  const actions = html(
    "div",
    { class: "actions" },
    button("First", () => showValue(db, key), { disabled: cursor === 0 }),
    button("Previous", () => showValue(db, key, previous, earlier.slice(0, -1)), { disabled: cursor === 0 }),
    button("Next", () => showValue(db, key, end, [...earlier, cursor]), { disabled: page.cursor === null }),
    !isString && button("Last", () => showValue(db, key, last), { disabled: page.cursor === null }),
  );
  const range = `${isString ? "Bytes" : "Elements"} ${whole(cursor + 1)} to ${whole(end)} of ${whole(page.length)}`;
  return html("footer", {}, html("span", { class: "dim" }, range), actions);
}

/** @param {SerialValuePage} page @param {number} cursor */
function contents(page, cursor) {
  if (page.type === "string") {
    const bytes = fromJson(page.value);
    return html("pre", { class: "value data", tabindex: 0 }, readableText(bytes) ?? toHex(bytes));
  }
  const rows = page.value.map((element, index) => cells(page.type, [element].flat().map(elementText), cursor + index));
  const shown = rows.map((row) => row.map((text) => html("div", { class: "data" }, text)));
  return html("div", { class: "scroll", tabindex: 0 }, table(HEADINGS[page.type], shown));
}

/** Text is left as it is, since jobs in JSON are full of backslashes. @param {BytesJson} json */
const elementText = (json) => readableText(fromJson(json)) || nameText(json);

/** @param {SerialKey["type"]} type @param {string[]} strings @param {number} index */
function cells(type, [first, ...rest], index) {
  switch (type) {
    case "list":
      return [whole(index), first];
    case "zset":
      return [rest[0], first];
    case "stream":
      return [first, rest.map((text, position) => text + (position % 2 ? "\n" : ": ")).join("")];
    default:
      return [first, ...rest];
  }
}
