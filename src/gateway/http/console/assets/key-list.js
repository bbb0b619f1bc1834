// The list of keys, searched by prefix and by the fields of documents, and loaded a page at a time.

import { Problem, getJson } from "./api.js";
import { compareBytes, keyLink, keyToUrl, utf8 } from "./bytes.js";
import { DATABASES, databaseOf, keyIn, keyName } from "./database.js";
import { byId, fill, html, messageOf, toast } from "./dom.js";
import { createKey } from "./editor.js";
import { plural } from "./format.js";
import { grant, readPage } from "./store.js";
import { uploadFile } from "./transfer.js";
import { summarize } from "./value.js";

const PAGE_KEYS = 100;
/** A listing asks every partition, so it waits for a pause in typing. */
export const TYPING_PAUSE_MS = 200;
const INDEX_TEXTS = {
  ready: "",
  building: "The index for this query is still being built. The result is correct, but slower until then.",
  refused: "The index for this query was refused for lack of memory. The result is correct, but slow. Raise the peers' --memory.",
};

const database = /** @type {HTMLSelectElement} */ (byId("database"));
const form = /** @type {HTMLFormElement} */ (byId("query"));
const where = /** @type {HTMLTextAreaElement} */ (byId("where"));
const [prefix, order, reverse, fields] = /** @type {HTMLInputElement[]} */ (["prefix", "order", "reverse", "fields"].map(byId));
const [list, status, total, more, stop] = ["key-list", "key-status", "key-count", "more", "stop"].map(byId);

/** Counts listings, so that a late response to an earlier one is ignored. */
let latest = 0;
/** The same for counts, which run beside a listing. */
let latestCount = 0;
/** The listing and the count that are following `next` by themselves, until the user stops them. @type {Set<"list" | "count">} */
const running = new Set();
/** The query of the list, which the form may no longer hold. */
let shown = readForm();
/** The URL of the next page of each prefix that has more keys, in their order. @type {string[]} */
let nextUrls = [];
let typing = 0;

/** @returns {KeyQuery} */
function readForm() {
  const conditions = where.value.split("\n").filter((line) => line.trim() !== "");
  return { conditions, order: order.value.trim(), isReverse: reverse.checked, fields: fields.value.trim() };
}

/** @param {KeyQuery} query */
const needsIndex = (query) => query.conditions.length > 0 || query.order !== "";

/** Nothing for an empty value. @param {string} name @param {string} value */
const parameter = (name, value) => value && `&${name}=${keyToUrl(utf8(value))}`;

/** @param {Bytes} start @param {KeyQuery} query */
const filterUrl = (start, { conditions }) =>
  `/keys?prefix=${keyToUrl(start)}${conditions.map((condition) => parameter("where", condition)).join("")}`;

/** @param {Bytes[]} starts @param {KeyQuery} query */
function firstPageUrls(starts, query) {
  if (query.order && starts.length > 1) {
    const names = starts.map((start) => `“${keyName(start)}”`).join(" or ");
    throw new Error(`An order covers one prefix, and this token has several. Enter ${names} as the prefix.`);
  }
  const options = `${parameter("order", query.order)}${query.isReverse ? "&reverse" : ""}${parameter("fields", query.fields)}`;
  const urls = starts.map((start) => `${filterUrl(start, query)}&limit=${PAGE_KEYS}${options}`);
  return query.isReverse ? urls.reverse() : urls;
}

/** @param {"list" | "count"} work @param {boolean} isRunning */
function setRunning(work, isRunning) {
  if (isRunning) running.add(work);
  else running.delete(work);
  stop.hidden = running.size === 0;
}

/**
 * Reads about a page of keys, from as many of these URLs as that takes. A filter's pages may be empty, and are then followed until
 * one has a key. Returns null if another listing has begun.
 * @param {string[]} urls @param {number} number @param {boolean} isFirst
 */
async function readRows(urls, number, isFirst) {
  /** @type {KeyPage["rows"]} */
  const rows = [];
  /** @type {Findings} */
  const findings = {};
  const rest = [...urls];
  while (rest.length > 0 && rows.length < PAGE_KEYS) {
    const page = await readPage(rest[0]);
    if (number !== latest) return null;
    rows.push(...page.rows);
    findings.note = page.note;
    if (page.index && page.index !== "ready") findings.index = page.index;
    if (page.next) rest[0] = page.next;
    else rest.shift();
    if (!page.next) continue;
    if (rows.length > 0) break;

    if (isFirst) list.replaceChildren();
    nextUrls = [...rest];
    setRunning("list", true);
    showStatus("Searching…");
    showFindings(findings);
  }
  return { rows, rest, findings };
}

/** @param {KeyPage["rows"][number]} row */
function renderRow({ key, entry }) {
  const link = html("a", { href: keyLink(key), class: "data" }, keyName(key));
  return html("li", {}, link, entry && html("p", { class: "fields data dim" }, summarize(entry)));
}

/** @param {() => string[]} urls @param {boolean} isFirst */
async function load(urls, isFirst) {
  const number = ++latest;
  more.hidden ||= isFirst;
  setRunning("list", false);
  if (isFirst && needsIndex(shown)) {
    // A query can take seconds, in which the old keys would pass for its result.
    list.replaceChildren();
    showStatus("Searching…");
    showFindings({});
  }

  try {
    const result = await readRows(urls(), number, isFirst);
    if (!result) return;
    const items = result.rows.map(renderRow);
    if (isFirst) list.replaceChildren();
    list.append(...items);
    if (!isFirst) items[0]?.querySelector("a")?.focus();
    nextUrls = result.rest;
    more.hidden = nextUrls.length === 0;
    showCount();
    // A note describes one page, and would contradict the keys of the others.
    showFindings({ ...result.findings, note: list.children.length > 0 ? undefined : result.findings.note });
    markCurrent();
  } catch (error) {
    if (number !== latest) return;
    if (isFirst) list.replaceChildren();
    showFindings({});
    showFailure(error);
  }
  setRunning("list", false);
}

/** @param {string} text */
function showStatus(text, tone = "dim") {
  status.className = tone;
  status.textContent = text;
}

function showCount() {
  showStatus(`${plural(list.children.length, "key")}${nextUrls.length > 0 ? " so far" : ""}`);
}

/** @param {Findings} findings */
function showFindings({ note, index = "ready" }) {
  fill(byId("key-note"), note && `Note: ${note}.`);
  fill(byId("key-index"), INDEX_TEXTS[index] || null);
}

/** The peer names a malformed condition only by its number, so this quotes it. @param {unknown} error */
function showFailure(error) {
  const number = error instanceof Problem && /^condition (\d+) /.exec(error.detail)?.[1];
  const condition = number && shown.conditions[Number(number) - 1];
  showStatus(messageOf(error), "notice bad");
  if (condition) status.prepend(html("code", { class: "data" }, condition), "\n");
  where.ariaInvalid = condition ? "true" : null;
}

/** Counts the keys that meet the conditions of the list. Each response has the sum of its prefix so far. @param {Bytes[]} starts */
async function count(starts) {
  const number = ++latestCount;
  let sum = 0;
  total.textContent = "Counting…";
  setRunning("count", true);
  try {
    for (const start of starts) {
      for (let url = `${filterUrl(start, shown)}&count`; ;) {
        /** @type {KeyCount} */
        const part = await getJson(url);
        if (number !== latestCount) return;
        if (part.index && part.index !== "ready") fill(byId("key-index"), INDEX_TEXTS[part.index]);
        if ("count" in part) {
          sum += part.count;
          break;
        }
        total.textContent = `At least ${plural(sum + part.at_least, "key")}…`;
        url = part.next;
      }
    }
    total.textContent = `${plural(sum, "key")} in all`;
  } catch (error) {
    if (number !== latestCount) return;
    // The listing has the same conditions, and explains a malformed one.
    total.textContent = error instanceof Problem && error.status === 400 ? "" : `Not counted. ${messageOf(error)}`;
  }
  setRunning("count", false);
}

/** Keeps what has been found. “Load more” goes on with the listing. */
function stopRunning() {
  if (running.has("list")) {
    latest++;
    more.hidden = false;
    showCount();
  }
  if (running.has("count")) {
    latestCount++;
    total.append(" stopped");
  }
  setRunning("list", false);
  setRunning("count", false);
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

async function search({ wantsCount = false } = {}) {
  clearTimeout(typing);
  const allowed = await grant();
  showGrant(allowed);

  shown = readForm();
  byId("query-active").hidden = !needsIndex(shown) && !shown.isReverse && !shown.fields;
  where.ariaInvalid = null;
  latestCount++;
  total.textContent = "";
  setRunning("count", false);

  const starts = allowedPrefixes(keyIn(database.selectedIndex, prefix.value), allowed);
  await Promise.all([load(() => firstPageUrls(starts, shown), true), wantsCount && count(starts)]);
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
database.addEventListener("change", () => search());

prefix.addEventListener("input", () => {
  clearTimeout(typing);
  // Each prefix has its own indexes, so a search at every pause would build one for each part of the word.
  if (needsIndex(readForm())) showStatus("Press Enter to search this prefix.");
  else typing = setTimeout(search, TYPING_PAUSE_MS);
});
prefix.addEventListener("keydown", (event) => event.key === "Enter" && search());
more.addEventListener("click", () => load(() => nextUrls, false));
stop.addEventListener("click", stopRunning);

form.addEventListener("submit", (event) => {
  event.preventDefault();
  search();
});
// The event comes before the fields are cleared.
form.addEventListener("reset", () => setTimeout(search));
where.addEventListener("keydown", (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && search());
reverse.addEventListener("change", () => search());
byId("count").addEventListener("click", () => search({ wantsCount: true }));

for (const [id, ask] of Object.entries({ create: createKey, upload: uploadFile })) {
  byId(id).addEventListener("click", async () => {
    const [start] = allowedPrefixes(keyIn(database.selectedIndex, prefix.value), await grant());
    showNew(await ask(database.selectedIndex, start ? keyName(start) : prefix.value));
  });
}
