// A client for henge's documents over HTTP, to be copied into an application. It needs only Node.js 26.
//
// It repeats a failed request at the next peer. Each write that could count twice has an Idempotency-Key, and so needs a majority
// of its key's owners. Puts, deletes and changes of sets do without, so that they also work during a network partition.
//
// It avoids `fetch`, which would remove the keys "." and ".." from a URL. JSON.parse rounds integers above 2^53.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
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
 * If `outcomeUnknown` is true, the write may have taken effect or may still do so.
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
    return this.#request("GET", `${documentPath(key)}?siblings`);
  }

  /**
   * Stores a document. With the context of a read, writes that the read has not seen are kept as siblings.
   * @param {Key} key
   * @param {unknown} value
   * @param {string} [context]
   */
  async put(key, value, context) {
    await this.#request("PUT", documentPath(key), { body: value, context });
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
    await this.#request("DELETE", documentPath(key), { context });
  }

  /**
   * Adds to the counter at a path, such as ["views"].
   * @param {Key} key
   * @param {number} amount
   * @param {{ path?: string[] }} options
   */
  async increment(key, amount = 1, { path } = {}) {
    await this.#request("POST", documentPath(key, path), { body: { increment: amount }, once: true });
  }

  /**
   * Applies a merge patch, and returns the new document.
   * `when` has conditions like those of `scan`. If one is false, it throws an error with status 412.
   * @param {Key} key
   * @param {unknown} patch
   * @param {{ when?: string[] }} options
   */
  async patch(key, patch, { when = [] } = {}) {
    return this.#request("PATCH", documentPath(key) + returning(when), { body: patch, once: true });
  }

  /**
   * Appends to the array at a path, and returns that array. `when` is as for `patch`.
   * @param {Key} key
   * @param {string[]} path
   * @param {unknown} element
   * @param {{ when?: string[] }} options
   */
  async append(key, path, element, { when = [] } = {}) {
    return this.#request("POST", documentPath(key, path) + returning(when), { body: { append: [element] }, once: true });
  }

  /**
   * Adds and removes members of the set at a path.
   * @param {Key} key
   * @param {{ add?: Key[], remove?: Key[], path?: string[] }} change
   */
  async changeSet(key, { add = [], remove = [], path }) {
    const body = { add: add.map(keyToJson), remove: remove.map(keyToJson) };
    await this.#request("POST", documentPath(key, path), { body });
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
    let target = `${filterPath(prefix, where)}&siblings&reverse=${reverse}&limit=${pageSize}`;
    if (order !== undefined) target += `&order=${percentEncode(order)}`;
    if (fields.length > 0) target += `&fields=${percentEncode(fields.join(","))}`;

    for await (const page of this.#pages("GET", target)) {
      for (const entry of page.entries) {
        const { status, problem } = entry;
        if (status === 409) continue;
        if (problem) throw new HengeError(problem.detail, { status, problem, outcomeUnknown: false });
        const key = typeof entry.key === "string" ? entry.key : Buffer.from(entry.key.base64, "base64");
        yield [key, entry.values];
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
   * @param {{ key: Key, [member: string]: unknown }[]} operations
   */
  async transact(operations) {
    const body = { operations: operations.map((operation) => ({ ...operation, key: keyToJson(operation.key) })) };
    return this.#request("POST", "/transact", { body, once: true });
  }

  /**
   * @param {string} method
   * @param {string | null} target
   */
  async *#pages(method, target) {
    // A page may be empty although more follow.
    while (target !== null) {
      const page = await this.#request(method, target);
      yield page;
      target = page.next ?? null;
    }
  }

  /**
   * Tries each peer at most once. With `once`, the attempts share an idempotency key.
   * @param {string} method
   * @param {string} path
   * @param {{ body?: unknown, context?: string, once?: boolean }} options
   * @returns {Promise<any>}
   */
  async #request(method, path, { body, context, once = false } = {}) {
    const json = JSON.stringify(body);
    /** @type {Record<string, string>} */
    const headers = {};
    if (json !== undefined) headers["Content-Type"] = "application/json";
    if (once) headers["Idempotency-Key"] = randomUUID();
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

        // A later refusal does not undo an earlier attempt. But with a key, a 412 is the response to all of them.
        wasUnknown = (wasUnknown || error.outcomeUnknown) && !(once && error.status === 412);
        error.outcomeUnknown = wasUnknown && method !== "GET";
        if (!isPeerAtFault || attempt === this.#peers.length - 1) throw error;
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

/** @param {string[]} when */
function returning(when) {
  return `?return${when.map((condition) => `&if=${percentEncode(condition)}`).join("")}`;
}

/**
 * @param {Key} prefix
 * @param {string[]} where
 */
function filterPath(prefix, where) {
  return `/keys?prefix=${percentEncode(prefix)}${where.map((condition) => `&where=${percentEncode(condition)}`).join("")}`;
}

/** @param {Key} key */
function percentEncode(key) {
  return typeof key === "string" ? encodeURIComponent(key) : Buffer.from(key).toString("hex").replace(/../g, "%$&");
}

/** @param {Key} key */
function keyToJson(key) {
  return typeof key === "string" ? key : { base64: Buffer.from(key).toString("base64") };
}
