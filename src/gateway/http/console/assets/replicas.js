// Where a key is stored: its replicas on the ring, and a table of which one holds which write.
//
// /why lists a version for each field, member and share of a counter. Users know versions as siblings, so only those get the name.

import { binaryText } from "./bytes.js";
import { byId, fill, html } from "./dom.js";
import { isLive } from "./entry.js";
import { clock, plural } from "./format.js";
import { Ring } from "./ring.js";

const ROWS_MAX = 100;
const STATUSES = {
  shown: "current",
  sibling_newest: "newest sibling",
  sibling_older: "sibling",
  expired: "expired",
  replaced: "superseded",
};

const ring = new Ring(byId("key-ring"));
/** @type {Overview | null} */
let overview = null;
/** @type {KeyMarks | null} */
let marks = null;

/** @param {Overview | null} newest */
export function updateKeyRing(newest) {
  overview = newest;
  byId("key-ring").hidden = !overview || !marks;
  if (overview && marks) ring.update(overview, [], marks);
}

export function hideReplicas() {
  marks = null;
  byId("replicas-card").hidden = true;
}

/** @param {Replica} replica @param {Why} why @returns {Badge} */
function badgeOf({ name, owner, held }, { versions }) {
  if (!held) return { text: "no reply", tone: "bad" };
  if (!held.readable) return { text: "unreadable", tone: "bad" };
  if (!owner) return { text: held.hint_targets.length > 0 ? "hint" : "copy", tone: "warn" };
  const isStale = versions.some((version) => version.status !== "expired" && isLive(version) !== version.held_by.includes(name));
  if (isStale) return { text: "stale", tone: "warn" };
  if (held.versions === 0) return { text: "empty", tone: "good" };
  const concurrent = mostSiblings(versions);
  return { text: concurrent > 1 ? plural(concurrent, "version") : "in sync", tone: "good" };
}

/** The largest number of concurrent versions of one value. @param {Version[]} versions */
function mostSiblings(versions) {
  const paths = versions.filter(({ status }) => status.startsWith("sibling")).map(({ path }) => path);
  return Math.max(0, ...paths.map((path) => paths.filter((other) => other === path).length));
}

/** @param {Version} version */
function partText({ path, kind }) {
  if (kind === "an amount") return `${path} (increments)`.trimStart();
  return binaryText(path) ?? (path || "(whole value)");
}

/** @param {Why | string} why Or the reason why it is missing. */
export function showReplicas(why) {
  byId("replicas-card").hidden = false;
  if (typeof why === "string") {
    fill(byId("replicas"), html("p", { class: "notice warn" }, why));
    return updateKeyRing(overview);
  }
  const replicas = why.replicas.filter(({ owner, held }) => owner || held?.versions || held?.hint_targets.length);
  marks = { partition: why.partition, badges: new Map(replicas.map((replica) => [replica.member, badgeOf(replica, why)])) };
  updateKeyRing(overview);

  const summaries = replicas.map((replica) => {
    const { text, tone } = badgeOf(replica, why);
    const role = replica.owner ? "owner" : ["fallback", ...(replica.held?.hint_targets ?? [])].join(" for ");
    return html(
      "li",
      {},
      html("b", {}, replica.name),
      html("span", { class: "dim" }, role),
      html("span", { class: `pill ${tone}` }, text),
    );
  });
  const omitted = why.more + Math.max(0, why.versions.length - ROWS_MAX);
  fill(
    byId("replicas"),
    html("ul", {}, ...summaries),
    why.versions.length > 0 &&
      html("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": "Writes" }, versionTable(why, replicas)),
    omitted > 0 && html("p", { class: "dim" }, `${plural(omitted, "more write")} not shown`),
  );
}

/** @param {Why} why @param {Replica[]} replicas */
function versionTable({ versions }, replicas) {
  const headings = [
    versions.some(({ path }) => path) ? "Field or member" : "Part",
    "Write",
    ...replicas.map((replica) => replica.name),
  ];
  const rows = versions.slice(0, ROWS_MAX).map((version) => {
    const tone = version.status.startsWith("sibling") ? "warn" : "";
    const holds = (/** @type {Replica} */ { name, held }) => (version.held_by.includes(name) ? "✓" : held ? "–" : "?");
    return html(
      "tr",
      {},
      html("td", {}, html("span", { class: "data" }, partText(version))),
      html(
        "td",
        { title: `${version.kind}, written at ${clock(version.wall_ms)}` },
        html("code", {}, version.version),
        version.status !== "shown" && html("span", { class: `pill ${tone}` }, STATUSES[version.status]),
      ),
      ...replicas.map((replica) => html("td", { class: "holds" }, holds(replica))),
    );
  });
  return html(
    "table",
    {},
    html("thead", {}, html("tr", {}, ...headings.map((text) => html("th", { scope: "col" }, text)))),
    html("tbody", {}, ...rows),
  );
}
