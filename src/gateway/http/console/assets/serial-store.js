// Reads of the serial databases, and the console's links to them.

import { getJson } from "./api.js";
import { fromJson, keyText, keyToUrl } from "./bytes.js";

/** Keys or elements. */
export const PAGE_LENGTH = 100;

/** @param {number} db @param {Bytes} [key] */
export const serialLink = (db, key) => `#serial/${db}${key ? `/${keyToUrl(key)}` : ""}`;

/** A name or an element, with its invisible characters spelled out. @param {BytesJson} json */
export const nameText = (json) => keyText(fromJson(json)) || '""';

/**
 * One step of a walk through a database. It may find nothing although more keys follow.
 * @param {"keys" | "queues"} kind @param {SerialSearch} search @param {number} cursor @returns {Promise<SerialKeyPage>}
 */
export const searchStep = (kind, { db, prefix }, cursor) =>
  getJson(`/serial/${kind}?db=${db}&prefix=${keyToUrl(prefix)}&cursor=${cursor}&limit=${PAGE_LENGTH}`);

/** @param {number} db @param {Bytes} key @param {number} cursor @returns {Promise<SerialValuePage>} */
export const readPage = (db, key, cursor) =>
  getJson(`/serial/value?db=${db}&key=${keyToUrl(key)}&cursor=${cursor}&limit=${PAGE_LENGTH}`);
