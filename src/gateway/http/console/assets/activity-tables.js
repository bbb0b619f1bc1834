// The tables of the activity view. Keys, tokens and commands come from clients, and are shown as text.

import { fromJson, keyLink, keyText, utf8 } from "./bytes.js";
import { keyIn } from "./database.js";
import { byId, html, patch } from "./dom.js";
import { clock, latency, short, size, whole } from "./format.js";
import { serialLink } from "./serial-store.js";

/** @typedef {import("./dom.js").Child} Child */

/** A response has the top ten of both orders. Past the tenth row of one order, others that it omits could rank higher. */
const TOP = 10;
/** The peer cuts keys to this length. */
const KEY_BYTES_MAX = 255;

/** @param {Activity} activity @param {keyof Load} order @param {boolean} hasBegun False while the rates mean nothing yet. */
export function showBusiest(activity, order, hasBegun) {
  /** @template {Load} T @param {string} id @param {T[]} items @param {(item: T) => HTMLElement} name */
  function show(id, items, name, limit = TOP) {
    const top = hasBegun ? items.toSorted((a, b) => b[order] - a[order]).slice(0, limit) : [];
    const rows = top.map((item) => [
      html("th", { scope: "row" }, name(item)),
      cell(short(item.requests_per_second), "figure"),
      cell(size(item.bytes_per_second), "figure"),
      shareCell(item[order], activity[order]),
    ]);
    showRows(id, rows, hasBegun ? "None." : "Sampling…");
  }

  show("busiest-keys", activity.keys, keyLabel);
  show("busiest-tokens", activity.tokens, ({ token }) => tokenLabel(token));
  show("busiest-clients", activity.clients, ({ client }) => text(client));
  const responding = activity.peers.filter((peer) => peer.error === null);
  show("busiest-peers", responding, ({ name }) => text(name), Infinity);
}

/** @param {Activity} activity */
export function showLargest({ largest, largest_complete: isComplete }) {
  byId("largest-note").hidden = isComplete;
  const rows = largest.map((item) => [html("th", { scope: "row" }, keyLabel(item)), cell(size(item.bytes), "figure")]);
  showRows("largest-keys", rows, isComplete ? "No keys." : "None found yet.");
}

/** @param {Activity} activity */
export function showSlow({ slow }) {
  const rows = slow.map(({ key, ...request }) => [
    cell(moment(request.time_ms)),
    cell(latency(request.took_ms / 1000), "figure"),
    html("td", {}, text(request.command), request.batch > 1 && pill(`batch of ${whole(request.batch)}`)),
    cell(key === null ? "–" : keyLabel({ ...request, key }), "wide"),
    cell(text(request.client)),
    cell(tokenLabel(request.token)),
    cell(request.peer),
    cell(request.frontend),
  ]);
  showRows("slow-requests", rows, "None. A request is listed if it takes longer than --slow-ms.");
}

/** @param {string} id Of a table's body. @param {HTMLElement[][]} rows @param {string} emptyText */
function showRows(id, rows, emptyText) {
  const body = /** @type {HTMLTableSectionElement} */ (byId(id));
  const focused = body.querySelector("a:focus")?.getAttribute("href");

  // Unchanged cells are kept, so that an update does not swallow a click or clear a selection.
  const columns = body.parentElement?.querySelectorAll("thead th").length;
  const shown = rows.length > 0 ? rows : [[html("td", { class: "dim", colspan: columns }, emptyText)]];
  while (body.rows.length > shown.length) body.deleteRow(-1);
  shown.forEach((cells, index) => patch(body.rows[index] ?? body.insertRow(), cells));

  // The keyboard focus follows its key to another row.
  if (focused && !body.querySelector("a:focus")) {
    [...body.querySelectorAll("a")].find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
  }
}

/** @param {Child} content @param {string} [kind] A CSS class. */
const cell = (content, kind) => html("td", { class: kind }, content);

/** @param {string} label */
const pill = (label) => html("span", { class: "pill" }, label);

/** Estimates can exceed their total. @param {number} part @param {number} total */
function shareCell(part, total) {
  const share = `${Math.round(100 * Math.min(1, total > 0 ? part / total : 0))}%`;
  return html("td", { class: "figure share", "--share": share }, share);
}

/** With invisible characters spelled out, as in a key. @param {string} name */
const text = (name) => html("span", { class: "data", title: name }, keyText(utf8(name)));

/** A name in parentheses, such as "(no token)", is a remark. @param {string} name */
const tokenLabel = (name) => (name.startsWith("(") ? html("span", { class: "dim" }, name) : text(name));

/** Links to the key view, if that can open the key. @param {KeyInDatabase} item */
function keyLabel({ key, db, serial }) {
  const bytes = fromJson(key);
  const name = keyText(bytes);
  const mayBeCut = bytes.length >= KEY_BYTES_MAX;
  const canOpen = !mayBeCut && bytes.length > 0;

  const shown = mayBeCut ? `${name}…` : name || '""';
  const href = canOpen && (serial ? serialLink(db, bytes) : keyLink(keyIn(db, name)));
  return html(
    "span",
    { class: "key" },
    html(href ? "a" : "span", { class: "data", href, title: shown }, shown),
    serial ? pill(`serial database ${db}`) : db > 0 && pill(`database ${db}`),
  );
}

/** The time, with the date unless that is today. @param {number} unixMs */
function moment(unixMs) {
  const day = (/** @type {number} */ time) => new Date(time).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return day(unixMs) === day(Date.now()) ? clock(unixMs) : `${day(unixMs)} ${clock(unixMs)}`;
}
