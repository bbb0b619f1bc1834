// Sorted sets. A peer returns one as a JSON object whose numbers have a special spelling (docs/reference/redis.md).

import { compareBytes, elementBytes } from "./bytes.js";
import { isObject } from "./json.js";

/** @param {Json} json */
export const isScore = (json) => JSON.isRawJSON(json) && /(E-0|E\+0999)$/.test(json.rawJSON);

/** @param {Json | undefined} json */
export function isSortedSet(json) {
  const values = isObject(json) ? Object.values(json) : [];
  return values.length > 0 && values.every(isScore);
}

/** @param {Json} json */
const scoreOf = (json) => Number(JSON.stringify(json));

/** As Redis prints it. @param {Json} json */
export const scoreText = (json) => String(scoreOf(json)).replace("Infinity", "inf");

/** In the order of ZRANGE: by score, and then by the bytes of the member. @param {JsonObject} set */
export function ranked(set) {
  const members = Object.entries(set).map(([name, json]) => ({ member: elementBytes(name), json, score: scoreOf(json) }));
  return members.sort((a, b) => (a.score === b.score ? compareBytes(a.member, b.member) : a.score - b.score));
}

/** Spells the numbers of an edited sorted set as scores, so that it remains one. @param {JsonObject} set */
export function keepScores(set) {
  for (const [name, json] of Object.entries(set)) {
    if (isScore(json)) continue;
    const number = scoreOf(json);
    if (Number.isNaN(number)) throw new Error(`This is a sorted set, so the value of “${name}” must be a number.`);

    const digits = number.toLocaleString("en-US", { useGrouping: false, maximumSignificantDigits: 21 });
    set[name] = JSON.rawJSON(Number.isFinite(number) ? `${digits}E-0` : `${Math.sign(number)}E+0999`);
  }
}
