// The cluster view: peers, ring, charts and events.

import { movesBetween, showChange } from "./change.js";
import { Chart } from "./chart.js";
import { byId } from "./dom.js";
import { logEvents } from "./events.js";
import { latency, plural, short, size, sum, whole } from "./format.js";
import { History } from "./history.js";
import { PeerTable } from "./peers.js";
import { Ring } from "./ring.js";
import { showSerial } from "./serial.js";
import { showZones } from "./zones.js";

/** How long moved partitions stay marked. A small cluster can finish a change between two surveys. */
const MOVED_MS = 10_000;
/** The labels of more peers would be too small in a ring that fits below the table. */
const SMALL_RING_PEERS_MAX = 6;

const [FIRST, SECOND] = ["var(--accent)", "var(--teal)"];
const throughput = new Chart(
  "Throughput",
  [
    { name: "reads", label: "reads", color: FIRST },
    { name: "writes", label: "writes", color: SECOND },
    { name: "transactions", label: "conditional", color: "var(--warn)" },
    { name: "failed", label: "failed", color: "var(--bad)" },
  ],
  short,
);
const latencies = new Chart(
  "Latency",
  [
    { name: "median", label: "median", color: FIRST },
    { name: "p99", label: "99th percentile", color: SECOND },
  ],
  latency,
);
const memory = new Chart(
  "Memory",
  [
    { name: "held", label: "keys and buffers", color: FIRST },
    { name: "cache", label: "cache", color: SECOND },
  ],
  size,
  1024,
);
const disk = new Chart("Disk", [{ name: "log", label: "log", color: FIRST }], size, 1024);
const hints = new Chart("Hints", [{ name: "hints", label: "waiting for delivery", color: "var(--warn)" }], whole);
byId("charts").prepend(...[throughput, latencies, hints, memory, disk].map((chart) => chart.element));

const history = new History();
const ring = new Ring(byId("ring"));
const table = new PeerTable(byId("peers"), ring);

/** @type {Overview | null} */
let previous = null;
/** @type {{moves: Move[], until: number}} */
let recent = { moves: [], until: 0 };

/** @param {Overview} overview */
export function showCluster(overview) {
  const { peers, me, disk_free_bytes: free } = overview;
  const responding = peers.filter((peer) => peer.status);
  const scope = plural(responding.length, "peer");
  history.record(overview);
  throughput.update(history.samples, `per second, ${scope}`);
  latencies.update(history.samples, scope);
  memory.update(history.samples, `${scope}, limit ${size(sum(peers, (peer) => peer.status?.memory_bytes_max ?? 0))}`);
  disk.update(history.samples, free === null ? scope : `${size(free)} free at ${peers[me].name}`);
  hints.update(history.samples, "kept for absent peers");

  const moved = previous ? movesBetween(previous, overview) : [];
  // Moves refer to peers by position, so they do not outlive a change of the list.
  if (moved.length > 0 || previous?.peers.length !== peers.length) recent = { moves: moved, until: Date.now() + MOVED_MS };
  byId("cluster").classList.toggle("large", peers.length > SMALL_RING_PEERS_MAX);
  ring.update(overview, Date.now() < recent.until ? recent.moves : []);
  table.update(overview, history);
  showChange(overview);
  showZones(overview);
  showSerial(overview);
  logEvents(previous, overview, moved);
  previous = overview;
}
