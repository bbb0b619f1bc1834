// The table of zones. Its texts come from the peer, and are the same as those of `henge status`.

import { byId, html, patch } from "./dom.js";

/** @param {Overview} overview */
export function showZones({ zones: report }) {
  byId("zones-card").hidden = !report;
  if (!report) return;
  patch(byId("zones-summary"), [new Text(report.summary)]);
  patch(byId("zones"), report.zones.map(row));
}

/** @param {Zone} zone */
const row = (zone) =>
  html(
    "tr",
    {},
    html("th", { scope: "row" }, zone.label),
    html("td", {}, `${zone.up} of ${zone.members}`),
    html("td", {}, zone.round_trips_text),
    html("td", {}, html("span", { class: `pill ${zone.survives_loss ? "good" : "warn"}` }, zone.verdict)),
  );
