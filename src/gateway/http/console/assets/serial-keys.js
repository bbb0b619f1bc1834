// The serial view: the choice of a database, and its keys, loaded a page at a time.

import { fromJson, keyFromText } from "./bytes.js";
import { DATABASES } from "./database.js";
import { byId, html, messageOf, patch } from "./dom.js";
import { plural } from "./format.js";
import { TYPING_PAUSE_MS } from "./key-list.js";
import { showQueues } from "./serial-queues.js";
import { PAGE_LENGTH, nameText, searchStep, serialLink } from "./serial-store.js";
import { showValue } from "./serial-value.js";

const database = /** @type {HTMLSelectElement} */ (byId("serial-database"));
const prefix = /** @type {HTMLInputElement} */ (byId("serial-prefix"));
const [list, status, more] = ["serial-list", "serial-status", "serial-more"].map(byId);

/** The search that is shown. The walk of an earlier one stops. @type {SerialSearch | null} */
let current = null;
/** @type {number | null} */
let cursor = null;
let typing = 0;

/** The list is kept while the user goes from key to key in one database. @param {number} db @param {Bytes | null} key */
export function openSerial(db, key) {
  database.selectedIndex = db;
  byId("serial").classList.toggle("has-key", key !== null);
  byId("serial-back").setAttribute("href", serialLink(db));
  if (key) showValue(db, key);
  if (key === null || current?.db !== db) search();
  markCurrent();
}

/** @param {SerialDatabase[]} used */
export function showKeyCounts(used) {
  for (const option of database.options) {
    const keys = used.find(({ db }) => db === option.index)?.keys;
    patch(option, [new Text(`Database ${option.index}${keys ? ` (${plural(keys, "key")})` : ""}`)]);
  }
}

function search() {
  clearTimeout(typing);
  current = { db: database.selectedIndex, prefix: keyFromText(prefix.value) };
  cursor = 0;
  list.replaceChildren();
  load(current);
  showQueues(current);
}

/** @param {SerialSearch} shown */
async function load(shown) {
  const wanted = list.children.length + PAGE_LENGTH;
  more.hidden = true;
  status.className = "dim";
  status.textContent = "Searching…";
  try {
    while (cursor !== null && list.children.length < wanted && !byId("serial").hidden) {
      const page = await searchStep("keys", shown, cursor);
      if (shown !== current) return;
      list.append(...page.keys.map((key) => item(shown.db, key)));
      cursor = page.cursor;
    }
    status.textContent = plural(list.children.length, "key") + (cursor === null ? "" : " so far, from all over the database");
  } catch (error) {
    if (shown !== current) return;
    status.className = "notice bad";
    status.textContent = messageOf(error);
  }
  more.hidden = cursor === null || list.children.length === 0;
  markCurrent();
}

/** @param {number} db @param {SerialKey} key */
function item(db, { key, type }) {
  const label = [html("span", { class: "data" }, nameText(key)), html("small", { class: "dim" }, type)];
  return html("li", {}, html("a", { href: serialLink(db, fromJson(key)) }, ...label));
}

function markCurrent() {
  for (const link of list.querySelectorAll("a")) link.ariaCurrent = link.hash === location.hash ? "true" : null;
}

database.append(...Array.from({ length: DATABASES }, (_, number) => html("option", {}, `Database ${number}`)));
database.addEventListener("change", () => (location.hash = serialLink(database.selectedIndex)));

prefix.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(search, TYPING_PAUSE_MS);
});
prefix.addEventListener("keydown", (event) => event.key === "Enter" && search());
more.addEventListener("click", async () => {
  const last = list.lastElementChild;
  if (current) await load(current);
  last?.nextElementSibling?.querySelector("a")?.focus();
});
