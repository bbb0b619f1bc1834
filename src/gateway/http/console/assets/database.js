// The numbered databases of the Redis frontend. Outside database 0, a key is a reserved prefix, the number and the name.

import { keyFromText, keyText } from "./bytes.js";

export const DATABASES = 16;
const PREFIX = keyFromText(String.raw`\xffhenge\x9c\x41\xe7\x0b\xd2\x58\xa6\x13\xf4\x8e\xdb`);

/** @param {Bytes} key */
export const databaseOf = (key) => (PREFIX.every((byte, index) => key[index] === byte) ? (key[PREFIX.length] ?? 0) : 0);

/** The name of a key in its database, as text. @param {Bytes} key */
export const keyName = (key) => keyText(databaseOf(key) ? key.slice(PREFIX.length + 1) : key);

/** Like `keyName`, with the database unless that is 0. @param {Bytes} key */
export const keyTitle = (key) => keyName(key) + (databaseOf(key) ? ` (database ${databaseOf(key)})` : "");

/** Reverses `keyName`. @param {number} database @param {string} name */
export const keyIn = (database, name) => Uint8Array.from([...(database ? [...PREFIX, database] : []), ...keyFromText(name)]);
