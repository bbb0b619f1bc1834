// The list of keys, searched by prefix and loaded a page at a time.

import { getJson } from "./api.js";
import { compareBytes, fromJson, keyLink, keyToUrl } from "./bytes.js";
import { DATABASES, databaseOf, keyIn, keyName } from "./database.js";
import { byId, html, messageOf, toast } from "./dom.js";
import { createKey } from "./editor.js";
import { plural } from "./format.js";
import { grant } from "./store.js";
import { uploadFile } from "./transfer.js";

const PAGE_KEYS = 100;
/** A listing asks every partition, so it waits for a pause in typing. */
export const TYPING_PAUSE_MS = 200;

const database = /** @type {HTMLSelectElement} */ (byId("database"));
const prefix = /** @type {HTMLInputElement} */ (byId("prefix"));
const [list, status, more] = ["key-list", "key-status", "more"].map(byId);

/** Counts requests, so that a late response to an earlier one is ignored. */
let latest = 0;
/** The URL of the next page of each prefix that has more keys, in their order. @type {string[]} */
let nextUrls = [];
let typing = 0;

/** Reads about a page of keys, from as many of these URLs as that takes. @param {string[]} urls */
async function readPage(urls) {
  const keys = [];
  const rest = [...urls];
  while (rest.length > 0 && keys.length < PAGE_KEYS) {
    /** @type {{keys: BytesJson[], next: string | null}} */
    const page = await getJson(rest[0]);
    keys.push(...page.keys.map(fromJson));
    if (page.next) return { keys, rest: [page.next, ...rest.slice(1)] };
    rest.shift();
  }
  return { keys, rest };
}

/** @param {string[]} urls @param {boolean} isFirst */
async function load(urls, isFirst) {
  const number = ++latest;
  more.hidden ||= isFirst;
  try {
    const { keys, rest } = await readPage(urls);
    if (number !== latest) return;
    const links = keys.map((key) => html("a", { href: keyLink(key), class: "data" }, keyName(key)));
    if (isFirst) list.replaceChildren();
    list.append(...links.map((link) => html("li", {}, link)));
    if (!isFirst) links[0]?.focus();
    nextUrls = rest;
    more.hidden = rest.length === 0;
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
  status.textContent = `${plural(list.children.length, "key")}${nextUrls.length > 0 ? " so far" : ""}`;
}

/** Keeps the other keys, so that the user stays on the same page. @param {Bytes} key */
export function removeFromList(key) {
  const item = [...list.querySelectorAll("a")].find((link) => link.hash === keyLink(key))?.parentElement;
  if (!item) return;
  item.remove();
  showCount();
}

/** @param {Bytes} start @param {Bytes} key */
const covers = (start, key) => databaseOf(start) === databaseOf(key) && start.every((byte, index) => key[index] === byte);

/**
 * The prefixes of the keys that start with `wanted` and that a token may list, in order.
 * @param {Bytes} wanted @param {Grant} allowed
 */
function allowedPrefixes(wanted, { prefixes }) {
  if (prefixes.length === 0 || prefixes.some((start) => covers(start, wanted))) return [wanted];
  const inside = prefixes.filter((start) => covers(wanted, start)).sort(compareBytes);
  return inside.filter((start, index) => !inside.slice(0, index).some((other) => covers(other, start)));
}

/** Offers only what the token allows. @param {Grant} allowed */
function showGrant({ mayWrite, prefixes }) {
  for (const option of database.options)
    option.disabled = prefixes.length > 0 && !prefixes.some((start) => databaseOf(start) === option.index);
  if (database.selectedOptions[0].disabled) database.selectedIndex = databaseOf(prefixes[0]);

  const names = prefixes.filter((start) => databaseOf(start) === database.selectedIndex).map((start) => `“${keyName(start)}”`);
  const limit = names.length > 0 && !names.includes("“”") ? ` the keys that start with ${names.join(" or ")}` : "";
  byId("grant").textContent = mayWrite ? limit && `This token is limited to${limit}.` : `This token may only read${limit}.`;
  byId("grant").hidden = mayWrite && !limit;
  byId("key-actions").hidden = !mayWrite;
}

async function search() {
  clearTimeout(typing);
  const allowed = await grant();
  showGrant(allowed);

  const starts = allowedPrefixes(keyIn(database.selectedIndex, prefix.value), allowed);
  await load(
    starts.map((start) => `/keys?prefix=${keyToUrl(start)}&limit=${PAGE_KEYS}`),
    true,
  );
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
more.addEventListener("click", () => load(nextUrls, false));

for (const [id, ask] of Object.entries({ create: createKey, upload: uploadFile })) {
  byId(id).addEventListener("click", async () => {
    const [start] = allowedPrefixes(keyIn(database.selectedIndex, prefix.value), await grant());
    showNew(await ask(database.selectedIndex, start ? keyName(start) : prefix.value));
  });
}
