// What a value's JSON does not show, and a careless write would destroy: counters, sets and the expiry of each member.
// The versions come from /why. If they are unavailable or incomplete, the answers assume the worst.

import { isWithin, pathNames, pathText } from "./json.js";

/** Expiries this close count as one. A TTL has whole seconds, so an edit shifts it slightly. */
const SAME_EXPIRY_MS = 5000;

/** @param {Version} version */
export const isLive = ({ status }) => status !== "expired" && status !== "replaced";

/** @param {Why | null} why */
const liveVersions = (why) => (why && why.more === 0 ? why.versions.filter(isLive) : null);

/** The expiry that everything within `path` shares. @param {Entry} entry @param {Why | null} why @param {string} path */
export function commonExpiry({ expiresAt, value }, why, path) {
  if (expiresAt === null || (value && value.kind !== "json")) return expiresAt;
  const live = liveVersions(why) ?? [];
  const times = live.filter((version) => isWithin(version.path, path)).map((version) => version.expiry_ms);
  if (times.length === 0 || Math.max(...times) - Math.min(...times) > SAME_EXPIRY_MS) return "mixed";
  // `expiresAt` is the earliest of all expiries, translated to the browser's clock.
  const earliest = Math.min(...live.map((version) => version.expiry_ms || Infinity));
  return times[0] === 0 ? null : expiresAt + Math.min(...times) - earliest;
}

/**
 * Warnings about the counters and sets that writing JSON at `paths` turns into plain values.
 * @param {Why | null} why @param {string[]} paths
 */
export function flatteningWarnings(why, paths) {
  const live = liveVersions(why);
  if (!live) return paths.length > 0 ? ["Any counter or set in what you replace becomes a plain number or array."] : [];
  const warnings = live.flatMap(({ kind, path }) => {
    const isSet = kind === "an element";
    const at = isSet ? pathText(pathNames(path).slice(0, -1)) : path;
    if ((!isSet && kind !== "an amount") || !paths.some((written) => isWithin(at, written))) return [];
    return [`The ${isSet ? "set" : "counter"}${at && ` at ${at}`} becomes a plain value.`];
  });
  return [...new Set(warnings)];
}
