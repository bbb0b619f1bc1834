// A client for henge's documents over HTTP, to be copied into an application. It needs only Node.js 26.
//
// It fails over between peers, and follows the retry rules at the end of "Errors" in docs/use/http.md. Each request opens its own
// connection: a kept one may have been closed by the peer, which would leave the outcome of an increment unknown. That rules out
// `fetch`, which would also remove the keys "." and ".." from a URL. As always with JSON.parse, integers above 2^53 are rounded.

import { Buffer } from "node:buffer";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";

/** @typedef {string | Uint8Array} Key */

/**
 * The concurrent values of a key.
 * @typedef {object} Siblings
 * @property {any[]} values There is usually one, and none if the key is missing.
 * @property {string} context A put or delete with this context replaces exactly these values.
 * @property {string} [etag] For `if_match` in a transaction. A missing key has none.
 */

/**
 * A failed request. `status` is undefined without a response, and `problem` is henge's description of the error, if any.
 *
 * If `outcomeUnknown` is true, the write may have taken effect or may still do so. That can also hold for a 412, since a repeated
 * transaction fails its own condition if the first attempt has applied.
 */
export class HengeError extends Error {
  /**
   * @param {string} message
   * @param {{ outcomeUnknown: boolean, status?: number, problem?: any, cause?: unknown }} details
   */
  constructor(message, details) {
    super(message, details);
    this.name = "HengeError";
    this.status = details.status;
    this.problem = details.problem;
    this.outcomeUnknown = details.outcomeUnknown;
  }
}

export class Client {
  #peers;
  #token;
  #timeoutMs;
  #preferred = 0;

  /**
   * @param {string[]} peers URLs such as http://127.0.0.1:7501. For https with a private CA, set NODE_EXTRA_CA_CERTS.
   * @param {{ token?: string, timeoutMs?: number }} options The timeout is per peer, and should exceed the peers' deadline of 5 s.
   */
  constructor(peers, { token, timeoutMs = 10_000 } = {}) {
    if (peers.length === 0 || !peers.every((peer) => /^https?:\/\//.test(peer))) {
      throw new TypeError(`peers must be a list of URLs such as http://127.0.0.1:7501, not ${JSON.stringify(peers)}`);
    }
    this.#peers = peers.map((peer) => new URL(peer));
    this.#token = token;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Reads all concurrent values of a key, as whole documents.
   * @param {Key} key
   * @returns {Promise<Siblings>}
   */
  async get(key) {
    return this.#request("GET", `${documentPath(key)}?siblings`, { repeatable: true });
  }

  /**
   * Stores a document. With the context of a read, writes that the read has not seen are kept as siblings.
   * @param {Key} key
   * @param {unknown} value
   * @param {string} [context]
   */
  async put(key, value, context) {
    await this.#request("PUT", documentPath(key), { body: value, context, repeatable: true });
  }

  /**
   * Replaces a key's siblings by `merge(siblings)`, and returns that. A concurrent write becomes a new sibling.
   * The same change can appear in several siblings, so merge by union or maximum, and not by sum.
   * @template T
   * @param {Key} key
   * @param {(siblings: any[]) => T | Promise<T>} merge
   */
  async update(key, merge) {
    const siblings = await this.get(key);
    const value = await merge(siblings.values);
    await this.put(key, value, siblings.context);
    return value;
  }

  /**
   * Deletes a key or, with the context of a read, only the values of that read.
   * @param {Key} key
   * @param {string} [context]
   */
  async delete(key, context) {
    await this.#request("DELETE", documentPath(key), { context, repeatable: true });
  }

  /**
   * Adds to the counter at a path, such as ["views"]. It is never repeated once its outcome is unknown.
   * @param {Key} key
   * @param {number} amount
   * @param {{ path?: string[] }} options
   */
  async increment(key, amount = 1, { path } = {}) {
    await this.#request("POST", documentPath(key, path), { body: { increment: amount }, repeatable: false });
  }

  /**
   * Adds and removes members of the set at a path.
   * @param {Key} key
   * @param {{ add?: Key[], remove?: Key[], path?: string[] }} change
   */
  async changeSet(key, { add = [], remove = [], path }) {
    const body = { add: add.map(keyToJson), remove: remove.map(keyToJson) };
    await this.#request("POST", documentPath(key, path), { body, repeatable: true });
  }

  /**
   * Yields each key with this prefix, in order, and its siblings.
   *
   * `where` has conditions such as 'total>=100', 'status in ["open","held"]', 'tags has "bug"', 'email exists' or 'closed missing'.
   * `order` is a dotted path to sort by, and leaves out the documents without a scalar there. It throws an error with status 503 if
   * its index takes long to build: try again. `fields` cuts each document down to these dotted paths.
   *
   * Keys that hold raw bytes are left out. A key is a Buffer only if it is not UTF-8. Pages are fetched as they are needed, and are
   * not a snapshot.
   * @param {Key} prefix
   * @param {{ where?: string[], order?: string, reverse?: boolean, fields?: string[], pageSize?: number }} options
   * @returns {AsyncGenerator<[Key, any[]]>}
   */
  async *scan(prefix, { where = [], order, reverse = false, fields = [], pageSize = 100 } = {}) {
    let target = `${filterPath(prefix, where)}&values&reverse=${reverse}&limit=${pageSize}`;
    if (order !== undefined) target += `&order=${percentEncode(order)}`;
    if (fields.length > 0) target += `&fields=${percentEncode(fields.join(","))}`;

    // The empty path keeps the whole document.
    const paths = fields.length > 0 ? fields.map(namesOf) : [[]];
    for await (const page of this.#pages("GET", target)) {
      for (const entry of page.entries) {
        const kinds = [entry.kind, entry.conflict_kinds].flat(2);
        if (kinds.includes("bytes") || kinds.includes("object")) continue;
        const key = typeof entry.key === "string" ? entry.key : Buffer.from(entry.key.base64, "base64");
        // A page lists conflicts field by field, so whole documents take another read. The key may be gone by then.
        const values = entry.conflicts ? (await this.get(key)).values.map((value) => cut(value, paths)) : [entry.value];
        if (values.length > 0) yield [key, values];
      }
    }
  }

  /**
   * The number of keys with this prefix that meet the conditions, which are those of `scan`. It is not a snapshot.
   * @param {Key} prefix
   * @param {{ where?: string[] }} options
   * @returns {Promise<number>}
   */
  async count(prefix, { where = [] } = {}) {
    // A count that runs out of time has a `next`, which carries the sum so far.
    const parts = await Array.fromAsync(this.#pages("GET", `${filterPath(prefix, where)}&count`));
    return parts.at(-1).count;
  }

  /**
   * Deletes the keys with this prefix, and returns their number, which is too low if a response was lost.
   * This is not atomic. After any error, some keys may be gone: call it again.
   * @param {Key} prefix
   */
  async deletePrefix(prefix) {
    let deleted = 0;
    for await (const page of this.#pages("DELETE", `/keys?prefix=${percentEncode(prefix)}`)) deleted += page.deleted;
    return deleted;
  }

  /**
   * Runs all of the operations or none, and returns henge's response. A false condition throws an error with status 412.
   *
   * Set `guarded` only if the transaction makes one of its own conditions false, as by creating a key with `if_absent`. It then
   * cannot apply twice, and is repeated if its outcome is unknown.
   * @param {{ key: Key, [member: string]: unknown }[]} operations
   * @param {{ guarded?: boolean }} options
   */
  async transact(operations, { guarded = false } = {}) {
    const body = { operations: operations.map((operation) => ({ ...operation, key: keyToJson(operation.key) })) };
    return this.#request("POST", "/transact", { body, repeatable: guarded });
  }

  /**
   * @param {string} method
   * @param {string | null} target
   */
  async *#pages(method, target) {
    // A page may be empty although more follow.
    while (target !== null) {
      const page = await this.#request(method, target, { repeatable: true });
      yield page;
      target = page.next ?? null;
    }
  }

  /**
   * Tries each peer at most once. After an unknown outcome, only a `repeatable` request goes on to the next.
   * @param {string} method
   * @param {string} path
   * @param {{ body?: unknown, context?: string, repeatable: boolean }} options
   * @returns {Promise<any>}
   */
  async #request(method, path, { body, context, repeatable }) {
    const json = JSON.stringify(body);
    /** @type {Record<string, string>} */
    const headers = {};
    if (json !== undefined) headers["Content-Type"] = "application/json";
    if (context) headers["Henge-Context"] = context;
    if (this.#token) headers.Authorization = `Bearer ${this.#token}`;

    const first = this.#preferred;
    let wasUnknown = false;
    for (let attempt = 0; ; attempt++) {
      const index = (first + attempt) % this.#peers.length;
      try {
        return await send(this.#peers[index], { method, path, headers, signal: AbortSignal.timeout(this.#timeoutMs) }, json);
      } catch (error) {
        if (!(error instanceof HengeError)) throw error;
        const isPeerAtFault = error.status === undefined || error.status >= 500;
        if (isPeerAtFault) this.#preferred = (index + 1) % this.#peers.length;

        // A later refusal does not undo an earlier attempt.
        wasUnknown ||= error.outcomeUnknown;
        error.outcomeUnknown = wasUnknown && method !== "GET";
        if (!isPeerAtFault || attempt === this.#peers.length - 1 || (wasUnknown && !repeatable)) throw error;
      }
    }
  }
}

/**
 * @param {URL} peer
 * @param {http.RequestOptions} options
 * @param {string | undefined} body
 */
async function send(peer, options, body) {
  const name = `${options.method} ${peer.origin}${options.path}`;
  const isTls = peer.protocol === "https:";
  const request = (isTls ? https : http).request(peer, { ...options, agent: false });

  // This tells a request that was never sent from one whose response was lost.
  let isConnected = false;
  request.on("socket", (socket) => socket.on(isTls ? "secureConnect" : "connect", () => (isConnected = true)));

  /** @type {http.IncomingMessage} */
  let response;
  let content;
  try {
    response = await new Promise((resolve, reject) => request.on("response", resolve).on("error", reject).end(body));
    content = await text(response);
  } catch (cause) {
    throw new HengeError(`${name} failed: ${cause}`, { cause, outcomeUnknown: isConnected });
  }

  const status = Number(response.statusCode);
  if (status >= 200 && status < 300) return content ? JSON.parse(content) : undefined;

  const problem = response.headers["content-type"] === "application/problem+json" ? JSON.parse(content) : undefined;
  const reason = problem ? `${problem.detail}; ${problem.next}` : response.statusMessage;
  // Only 503 and 507 promise that nothing was done. A proxy's 502, for example, does not.
  const outcomeUnknown = status >= 500 && status !== 503 && status !== 507;
  throw new HengeError(`${name} gave ${status}: ${reason}`, { status, problem, outcomeUnknown });
}

/**
 * @param {Key} key
 * @param {string[]} path
 */
function documentPath(key, path = []) {
  return `/doc/${percentEncode(key)}${path.map((name) => `/${percentEncode(name)}`).join("")}`;
}

/**
 * @param {Key} prefix
 * @param {string[]} where
 */
function filterPath(prefix, where) {
  return `/keys?prefix=${percentEncode(prefix)}${where.map((condition) => `&where=${percentEncode(condition)}`).join("")}`;
}

/**
 * The names of a dotted path, in which \. is a dot, \\ a backslash and \e the empty name.
 * @param {string} path
 */
function namesOf(path) {
  const names = path.trim().match(/(?:\\.|[^.\\])+/g) ?? [];
  return names.map((name) => (name === "\\e" ? "" : name.replace(/\\(.)/g, "$1")));
}

/**
 * Keeps only these paths, as `fields` does in a page. An array is kept whole.
 * @param {any} value
 * @param {string[][]} paths
 * @returns {any}
 */
function cut(value, paths) {
  const isWhole = (/** @type {string[]} */ path) => path.length === 0;
  if (paths.some(isWhole) || !(value instanceof Object) || Array.isArray(value)) return value;
  const kept = Object.entries(value).flatMap(([name, member]) => {
    const below = paths.filter(([first]) => first === name).map((path) => path.slice(1));
    return below.some(isWhole) || (below.length > 0 && member instanceof Object) ? [[name, cut(member, below)]] : [];
  });
  return Object.fromEntries(kept);
}

/** @param {Key} key */
function percentEncode(key) {
  return typeof key === "string" ? encodeURIComponent(key) : Buffer.from(key).toString("hex").replace(/../g, "%$&");
}

/** @param {Key} key */
function keyToJson(key) {
  return typeof key === "string" ? key : { base64: Buffer.from(key).toString("base64") };
}
