// The table of peers. A row's button highlights the peer on the ring.

import { html, patch } from "./dom.js";
import { stateTone } from "./events.js";
import { duration, latency, short, size, whole } from "./format.js";
import { heldHints, hintsByTarget } from "./history.js";
import { placePeers } from "./ring-layout.js";

/** @typedef {import("./history.js").Recent} Recent */

const HEADINGS = [
  "Peer",
  "State",
  "Zone",
  "Address",
  "Partitions",
  "Keys",
  "Requests/s",
  "p99",
  "Log sync",
  "Memory",
  "Disk",
  "Hints for it",
  "Hints held",
  "Uptime",
  "Version",
];

/** A peer's log sync is marked if it takes this many times as long as is typical of the others, and long enough to matter. */
const SLOW_SYNC_FACTOR = 3;
const SLOW_SYNC_SECONDS_MIN = 0.005;

export class PeerTable {
  #body = html("tbody");

  /** @param {HTMLElement} table @param {import("./ring.js").Ring} ring */
  constructor(table, ring) {
    this.ring = ring;
    table.append(
      html("thead", {}, html("tr", {}, ...HEADINGS.map((heading) => html("th", { scope: "col" }, heading)))),
      this.#body,
    );
    this.#body.addEventListener("click", ({ target }) => {
      const member = target instanceof Element && target.closest("button")?.value;
      if (!member) return;
      ring.toggle(member);
      ring.element.scrollIntoView({ block: "nearest" });
    });
    ring.element.addEventListener("change", () => this.#markSelected());
  }

  /** @param {Overview} overview @param {import("./history.js").History} history */
  update(overview, history) {
    const { nodes } = placePeers(overview.peers);
    const hints = hintsByTarget(overview);
    const owned = shares(overview.owners, nodes.length);
    const planned = overview.change ? shares(overview.change.owners, nodes.length) : owned;
    const recents = nodes.map((node) => history.recentOf(node.peer.member));
    // Rows and unchanged cells are kept, so that an update does not take the focus from a button.
    while (this.#body.rows.length > nodes.length) this.#body.deleteRow(-1);
    nodes.forEach((node, position) => {
      const [before, after] = [owned[position], planned[position]];
      const partitions = before === after ? whole(before) : `${before} → ${after}`;
      const row = this.#body.rows[position] ?? this.#body.insertRow();
      const sync = syncTime(recents, position);
      patch(row, [this.#nameCell(node), ...cells(node.peer, partitions, hints[position], recents[position], sync)]);
    });
  }

  /** @param {PeerNode} node */
  #nameCell({ peer, color, tag }) {
    const chip = html("span", { class: "chip", "--color": color, "aria-hidden": "true" }, tag);
    const pressed = String(this.ring.selected === peer.member);
    return html(
      "th",
      { scope: "row" },
      html("button", { class: "quiet", value: peer.member, "aria-pressed": pressed }, chip, peer.name),
    );
  }

  #markSelected() {
    for (const button of this.#body.querySelectorAll("button")) button.ariaPressed = String(this.ring.selected === button.value);
  }
}

/** The number of partitions of each peer. @param {number[][]} owners @param {number} peers */
function shares(owners, peers) {
  const counts = Array.from({ length: peers }, () => 0);
  for (const owner of owners.flat()) counts[owner] += 1;
  return counts;
}

/**
 * One peer's mean sync time, marked if its disk is slower than those of the others.
 * @param {(Recent | null)[]} recents @param {number} position
 */
function syncTime(recents, position) {
  const own = recents[position]?.meanSync ?? null;
  if (own === null) return null;

  const others = recents.flatMap((recent, other) => (other === position ? [] : (recent?.meanSync ?? []))).sort((a, b) => a - b);
  const median = others.at(Math.floor((others.length - 1) / 2));
  if (median === undefined || own < Math.max(SLOW_SYNC_SECONDS_MIN, SLOW_SYNC_FACTOR * median)) return latency(own);
  return html("span", { class: "pill warn", title: `The other peers take about ${latency(median)}` }, latency(own));
}

/**
 * @param {Peer} peer @param {string} partitions @param {number} hints @param {Recent | null} recent
 * @param {import("./dom.js").Child} sync
 */
function cells(peer, partitions, hints, recent, sync) {
  const { status } = peer;
  const copied = peer.pulls_done < peer.pulls_total ? ` ${Math.floor((100 * peer.pulls_done) / peer.pulls_total)}%` : "";
  const state = html(
    "span",
    {},
    html("span", { class: `pill ${stateTone(peer.state)}`, title: peer.reason ?? undefined }, peer.state),
    peer.role !== "member" && html("span", { class: "pill move" }, peer.role + copied),
  );
  return [
    state,
    peer.zone,
    peer.address,
    partitions,
    status && whole(status.keys),
    recent && short(recent.rates.reads + recent.rates.writes + recent.rates.transactions),
    recent && recent.p99 !== null && latency(recent.p99),
    sync,
    status && `${size(status.memory_held_bytes + status.memory_cache_bytes)} of ${size(status.memory_bytes_max)}`,
    status && size(status.log_bytes),
    hints > 0 && html("span", { class: "pill warn" }, whole(hints)),
    status && heldHints(status) > 0 && whole(heldHints(status)),
    status && duration(status.uptime_ms),
    status?.version,
  ].map((content) => html("td", {}, content || "–"));
}
