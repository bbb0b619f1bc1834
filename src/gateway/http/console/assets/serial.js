// The table of serial databases, from the copies of the serving peer, and the links to their keys.

import { byId, html, patch } from "./dom.js";
import { plural, size, sum, whole } from "./format.js";
import { showKeyCounts } from "./serial-keys.js";
import { serialLink } from "./serial-store.js";

/** @param {Overview} overview */
export function showSerial({ serial, peers, me }) {
  byId("serial-card").hidden = !serial?.databases.length;
  byId("serial-note").hidden = byId("serial-card").hidden;
  byId("serial-tab").hidden = !serial;
  if (!serial) return;

  const href = serialLink(serial.databases.find((database) => database.keys > 0)?.db ?? 0);
  byId("serial-tab").setAttribute("href", href);
  showKeyCounts(serial.databases);

  const keys = plural(
    sum(serial.databases, (database) => database.keys),
    "key",
  );
  const link = html("a", { href }, "serial databases");
  patch(byId("serial-note"), [new Text(`Not listed: ${keys} in `), link, new Text(".")]);

  const used = sum(serial.databases, (database) => database.memory_bytes);
  patch(byId("serial-summary"), [new Text(`${size(used)} of ${size(serial.memory_bytes_max)} at ${peers[me].name}`)]);
  patch(byId("serial-databases"), serial.databases.map(row));
}

/** @param {SerialDatabase} database */
const row = (database) =>
  html(
    "tr",
    {},
    html("th", { scope: "row" }, html("a", { href: serialLink(database.db) }, whole(database.db))),
    html("td", {}, whole(database.keys)),
    html("td", {}, size(database.memory_bytes)),
    html("td", {}, whole(database.blocked_clients)),
    html("td", {}, whole(database.held_pops)),
  );
