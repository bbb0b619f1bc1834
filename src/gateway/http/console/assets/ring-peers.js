// The peers inside the ring, and the zones that group them.

import { svg } from "./dom.js";
import { stateTone } from "./events.js";
import { FEW_PEERS, RADIUS, arc, point, sector } from "./ring-layout.js";

/** @param {string} text @param {number} length */
const shorten = (text, length) => ([...text].length > length ? `${[...text].slice(0, Math.max(0, length - 1)).join("")}…` : text);

/** @param {{name: string, from: number, to: number, band: number[]}[]} zones @param {string} id Unique on the page. */
export function drawZones(zones, id) {
  const inset = zones.length > 1 ? 0.003 : 0;
  return zones.flatMap(({ name, from, to, band }, index) => {
    // Text in the lower half runs the other way, so that it is not upside down.
    const isLow = Math.cos(Math.PI * (from + to)) < 0;
    const baseline = isLow ? arc(to, from, RADIUS.zoneLabels + 9) : arc(from, to, RADIUS.zoneLabels);
    const label = shorten(zones.length > 1 ? name : `zone ${name}`, Math.floor((to - from) * 160));
    return [
      svg("path", { class: "zone", d: sector(from + inset, to - inset, band) }),
      svg("path", { id: `${id}-zone-${index}`, d: `M${baseline}` }),
      svg("text", {}, svg("textPath", { href: `#${id}-zone-${index}`, startOffset: "50%" }, label)),
    ];
  });
}

/** @param {PeerNode[]} nodes */
export function drawPeers(nodes) {
  return nodes.map(({ peer, x, y, radius, color, tag }) => {
    const attributes = { class: `peer ${stateTone(peer.state)} ${peer.role}`, "data-member": peer.member, "--color": color };
    return svg(
      "g",
      { ...attributes, transform: `translate(${x} ${y})` },
      svg("title", {}, `${peer.name} (${peer.state})`),
      svg("circle", { class: "halo", r: radius * 1.22 }),
      svg("circle", { r: radius }),
      svg("text", { class: "tag", "--size": radius * (radius > 20 ? 0.8 : 1.05) }, tag),
      nodes.length <= FEW_PEERS && svg("text", { class: "name", y: radius + 20 }, shorten(peer.name, 14)),
    );
  });
}

/** @param {PeerNode[]} nodes @param {Map<string, Badge>} badges By member id. */
export function drawBadges(nodes, badges) {
  const isCrowded = nodes.length > FEW_PEERS;
  const height = isCrowded ? 19 : 26;
  return nodes.flatMap(({ peer, turn, x, y, radius }) => {
    const badge = badges.get(peer.member);
    if (!badge) return [];
    const width = height * (0.6 + 0.35 * badge.text.length);
    // Crowded nodes have no room above them, so their badges point at the centre.
    const transform = isCrowded
      ? `translate(${point(turn, Math.hypot(x, y) - radius - 3 - width / 2)}) rotate(${360 * turn + (turn < 0.5 ? -90 : 90)})`
      : `translate(${x} ${y - radius - 16})`;
    const shape = svg("rect", { x: -width / 2, y: -height / 2, width, height, rx: height / 2 });
    return svg("g", { class: `badge ${badge.tone}`, transform, "--size": 0.6 * height }, shape, svg("text", {}, badge.text));
  });
}
