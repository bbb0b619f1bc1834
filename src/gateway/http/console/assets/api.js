// Requests to the peer that served the page.

import { authorization, requireToken, token } from "./token.js";

/** An error response, or the lack of a response (status 0). */
export class Problem extends Error {
  /** @param {number} status @param {{detail?: string, next?: string}} body An RFC 9457 problem. */
  constructor(status, { detail = `the request failed with status ${status}`, next }) {
    super(`${status === 403 ? "Not allowed" : "Failed"}: ${detail}.${next ? ` Next step: ${next}.` : ""}`);
    this.status = status;
    this.detail = detail;
  }

  /** @param {number} status @param {string} text The response body, which a proxy may have written. */
  static parse(status, text) {
    try {
      return new Problem(status, JSON.parse(text));
    } catch {
      return new Problem(status, {});
    }
  }

  static noResponse() {
    return new Problem(0, { detail: "no response from this peer", next: "reload to see the current state" });
  }
}

/**
 * Sends a request, asking for a token until one is accepted. Throws a `Problem` unless it succeeds.
 * @param {string} url @param {{method?: string, headers?: Record<string, string>, body?: string, timeoutMs?: number}} options
 */
export async function request(url, { method, headers, body, timeoutMs } = {}) {
  for (;;) {
    const sent = token();
    const signal = timeoutMs ? AbortSignal.timeout(timeoutMs) : null;
    const response = await fetch(url, {
      method,
      body,
      signal,
      cache: "no-store",
      headers: { ...headers, ...authorization() },
    }).catch(() => {
      throw Problem.noResponse();
    });
    if (response.ok) return response;
    const problem = Problem.parse(response.status, await response.text());
    if (response.status !== 401) throw problem;
    if (sent === token()) await requireToken();
  }
}

/** Above the peer's own deadline of 5 s, so that its more precise error arrives first. */
export const TIMEOUT_MS = 8000;

/** @param {string} url */
export const getJson = async (url) => (await request(url, { timeoutMs: TIMEOUT_MS })).json();

const POLL_INTERVAL_MS = 1000;

/** Runs `step` once a second. A hidden tab sends nothing, which lets the peers stop working for it. @param {() => unknown} step */
export async function poll(step) {
  const started = performance.now();
  try {
    if (!document.hidden) await step();
  } finally {
    setTimeout(() => poll(step), started + POLL_INTERVAL_MS - performance.now());
  }
}
