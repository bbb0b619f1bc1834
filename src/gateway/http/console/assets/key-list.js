// The list of keys, searched by prefix and loaded a page at a time.

import { getJson } from "./api.js";
import { fromJson, keyLink, keyToUrl } from "./bytes.js";
import { DATABASES, databaseOf, keyIn, keyName } from "./database.js";
import { byId, html, messageOf, toast } from "./dom.js";
import { createKey } from "./editor.js";
import { plural } from "./format.js";
import { uploadFile } from "./transfer.js";

const PAGE_KEYS = 100;
/** A listing asks every partition, so it waits for a pause in typing. */
export const TYPING_PAUSE_MS = 200;

const database = /** @type {HTMLSelectElement} */ (byId("database"));
const prefix = /** @type {HTMLInputElement} */ (byId("prefix"));
const [list, status, more] = ["key-list", "key-status", "more"].map(byId);

/** Counts requests, so that a late response to an earlier one is ignored. */
let latest = 0;
/** @type {string | null} */
let nextUrl = null;
let typing = 0;

/** @param {string} url @param {boolean} isFirst */
async function load(url, isFirst) {
  const number = ++latest;
  more.hidden ||= isFirst;
  try {
    /** @type {{keys: BytesJson[], next: string | null}} */
    const page = await getJson(url);
    if (number !== latest) return;
    const links = page.keys.map(fromJson).map((key) => html("a", { href: keyLink(key), class: "data" }, keyName(key)));
    if (isFirst) list.replaceChildren();
    list.append(...links.map((link) => html("li", {}, link)));
    if (!isFirst) links[0]?.focus();
    nextUrl = page.next;
    more.hidden = !nextUrl;
    showCount();
    markCurrent();
  } catch (error) {
    if (number !== latest) return;
    if (isFirst) list.replaceChildren();
    status.className = "notice bad";
    status.textContent = messageOf(error);
  }
}

function showCount() {
  status.className = "dim";
  status.textContent = `${plural(list.children.length, "key")}${nextUrl ? " so far" : ""}`;
}

/** Keeps the other keys, so that the user stays on the same page. @param {Bytes} key */
export function removeFromList(key) {
  const item = [...list.querySelectorAll("a")].find((link) => link.hash === keyLink(key))?.parentElement;
  if (!item) return;
  item.remove();
  showCount();
}

function search() {
  clearTimeout(typing);
  return load(`/keys?prefix=${keyToUrl(keyIn(database.selectedIndex, prefix.value))}&limit=${PAGE_KEYS}`, true);
}

function markCurrent() {
  for (const link of list.querySelectorAll("a")) link.ariaCurrent = link.hash === location.hash ? "true" : null;
}

/**
 * Called on every navigation within the key browser. The list is kept while the user goes from key to key in one database.
 * @param {Bytes | null} key
 */
export function openKeyList(key) {
  const isElsewhere = key !== null && databaseOf(key) !== database.selectedIndex && databaseOf(key) < DATABASES;
  if (isElsewhere) database.selectedIndex = databaseOf(key);
  if (latest === 0 || key === null || isElsewhere) search();
  markCurrent();
}

/** @param {Bytes | null} key */
function showNew(key) {
  if (!key) return;
  toast(`Stored ${keyName(key)}`);
  search();
  if (location.hash === keyLink(key)) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = keyLink(key);
}

database.append(...Array.from({ length: DATABASES }, (_, number) => html("option", {}, `Database ${number}`)));
database.addEventListener("change", search);

prefix.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(search, TYPING_PAUSE_MS);
});
prefix.addEventListener("keydown", (event) => event.key === "Enter" && search());
more.addEventListener("click", () => nextUrl && load(nextUrl, false));
byId("create").addEventListener("click", async () => showNew(await createKey(database.selectedIndex, prefix.value)));
byId("upload").addEventListener("click", async () => showNew(await uploadFile(database.selectedIndex, prefix.value)));
