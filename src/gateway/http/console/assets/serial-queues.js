// The longest queues of a serial database. Finding them takes a walk through all keys, so they are not polled.

import { fromJson, keyText } from "./bytes.js";
import { button, byId, fill, html, messageOf, table } from "./dom.js";
import { clock, whole } from "./format.js";
import { nameText, searchStep, serialLink } from "./serial-store.js";

const QUEUES_MAX = 10;
const panel = byId("serial-queues");

/** @param {SerialSearch} search */
export async function showQueues(search) {
  const result = html("div");
  const note = html("p", { class: "dim" }, "Searching…");
  const reload = button("Reload", () => showQueues(search));
  fill(panel, html("header", {}, html("h2", {}, "Longest queues"), reload), result, note);

  /** @type {SerialKey[]} */
  let longest = [];
  /** @type {number | null} */
  let cursor = 0;
  try {
    while (cursor !== null) {
      // The user has left, or a later search has replaced this one.
      if (!note.checkVisibility()) return;
      const page = await searchStep("queues", search, cursor);
      longest = [...longest, ...page.keys].sort((a, b) => b.length - a.length).slice(0, QUEUES_MAX);
      cursor = page.cursor;
      if (longest.length > 0) fill(result, ranking(search.db, longest));
    }
    const subject = longest.length > 0 ? "Lists, streams and sorted sets" : "No lists, streams or sorted sets";
    const scope = search.prefix.length > 0 ? ` with the prefix “${keyText(search.prefix)}”` : "";
    note.textContent = `${subject}${scope} in database ${search.db}, at ${clock(Date.now())}.`;
  } catch (error) {
    note.className = "notice bad";
    note.textContent = messageOf(error);
  }
}

/** @param {number} db @param {SerialKey[]} longest */
function ranking(db, longest) {
  const rows = longest.map(({ key, type, length }) => [
    html("a", { class: "data", href: serialLink(db, fromJson(key)) }, nameText(key)),
    type,
    whole(length),
  ]);
  return table(["Key", "Type", "Length"], rows);
}
