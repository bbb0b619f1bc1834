// What a value's JSON does not show, and a careless write would destroy: counters, sets and the expiry of each member.
// The versions come from /why. They may be unavailable or incomplete.

import { isObject, isWithin, memberAt, pathNames, pathText } from "./json.js";

/** Expiries this close count as one, as for the fields that a client has written in turn with one TTL. */
const SAME_EXPIRY_MS = 5000;

/** @param {Version} version */
export const isLive = ({ status }) => status !== "expired" && status !== "replaced";

/** @param {Why | null} why */
const liveVersions = (why) => (why && why.more === 0 ? why.versions.filter(isLive) : null);

/**
 * When the key expires, which is when its last part does, and whether other parts expire earlier.
 * @param {Entry} entry @param {Why | null} why @returns {{at: number | null | "unknown", isMixed: boolean}} `at` is null for never.
 */
export function keyExpiry({ expiresAt, value, conflicts }, why) {
  const hasParts = conflicts.length > 0 || value?.kind === "set" || (value?.kind === "json" && isObject(value.json));
  if (expiresAt === null || !hasParts) return { at: expiresAt, isMixed: false };

  const parts = (why?.versions ?? []).filter((version) => isLive(version) && version.kind !== "a term");
  const times = parts.map((version) => version.expiry_ms);
  if (times.includes(0)) return { at: null, isMixed: true };
  if (why?.more !== 0 || times.length === 0) return { at: "unknown", isMixed: true };

  // `expiresAt` is the earliest of these times, translated to the browser's clock.
  const spread = Math.max(...times) - Math.min(...times);
  return { at: expiresAt + spread, isMixed: spread > SAME_EXPIRY_MS };
}

/** The JSON of a key, without the members that have siblings. @param {Entry} entry */
export const jsonOf = ({ value }) => (value?.kind === "json" ? value.json : undefined);

/**
 * Text that is equal for two reads if they have found the same value or siblings at a path.
 * @param {Entry} entry @param {string} path
 */
export function stateAt(entry, path) {
  const conflicts = entry.conflicts.filter((conflict) => isWithin(conflict.path, path) || isWithin(path, conflict.path));
  // A new member needs its object.
  const hasParent = path === "" || isObject(memberAt(jsonOf(entry), pathText(pathNames(path).slice(0, -1))));
  const value = path ? memberAt(jsonOf(entry), path) : entry.value;
  return JSON.stringify({ value, conflicts, hasParent }, (_, part) => (part instanceof Uint8Array ? part.join() : part));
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
