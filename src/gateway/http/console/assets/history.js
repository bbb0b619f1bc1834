// Turns successive surveys into samples for the charts. Peers keep no history, so it begins when the page opens.

import { sum } from "./format.js";

export const HISTORY_MS = 5 * 60_000;
/** A longer pause between surveys, as in a hidden tab, is drawn as a gap. */
export const GAP_MS = 30_000;
/** Latencies and sync times cover this long, since one second often holds too few requests. */
const WINDOW_MS = 5000;

/** @typedef {{reads: number, writes: number, transactions: number, failed: number}} Rates Requests per second. */
/** @typedef {{time: number, values: Record<string, number | null>}} Sample */

/**
 * What one peer did lately. Times are in seconds, and null if it did nothing or is too old to say.
 * @typedef {object} Recent
 * @property {Rates} rates
 * @property {number[]} counts Requests in each latency bucket.
 * @property {number | null} p99
 * @property {number | null} meanSync
 */

export class History {
  /** @type {Sample[]} */
  samples = [];
  /** The responding peers, by member id. @type {Map<string, {statuses: PeerStatus[], recent: Recent | null}>} */
  #peers = new Map();

  /** @param {Overview} overview */
  record({ time_ms: time, peers, latency }) {
    if (time === this.samples.at(-1)?.time) return;
    const bounds = latency.map(([bound]) => bound);

    const known = this.#peers;
    this.#peers = new Map();
    for (const { member, status } of peers) {
      if (!status) continue;
      const statuses = slide(known.get(member)?.statuses ?? [], status);
      this.#peers.set(member, { statuses, recent: statuses.length > 1 ? summarize(statuses, bounds) : null });
    }

    // Differences are taken per peer and then added, so a peer that restarts, comes or goes does not show as a jump.
    const recents = [...this.#peers.values()].flatMap((peer) => peer.recent ?? []);
    const total = (/** @type {keyof Rates} */ name) => (recents.length ? sum(recents, ({ rates }) => rates[name]) : null);
    const counts = bounds.map((_, bucket) => sum(recents, (recent) => recent.counts[bucket] ?? 0));
    const statuses = peers.flatMap((peer) => peer.status ?? []);
    const values = {
      reads: total("reads"),
      writes: total("writes"),
      transactions: total("transactions"),
      failed: total("failed"),
      median: quantile(bounds, counts, 0.5),
      p99: quantile(bounds, counts, 0.99),
      held: sum(statuses, (status) => status.memory_held_bytes),
      cache: sum(statuses, (status) => status.memory_cache_bytes),
      log: sum(statuses, (status) => status.log_bytes),
      hints: sum(statuses, heldHints),
    };

    // The upper bound drops the history if the peer's clock is set back.
    this.samples = this.samples.filter((sample) => sample.time > time - HISTORY_MS && sample.time < time);
    this.samples.push({ time, values });
  }

  /** Null until the peer has answered twice in a row. @param {string} member */
  recentOf(member) {
    return this.#peers.get(member)?.recent ?? null;
  }
}

/**
 * Appends a peer's status to its earlier ones, and drops those that have left the window.
 * Its own uptime is the time base, so a late response does not distort its figures.
 * @param {PeerStatus[]} statuses @param {PeerStatus} now
 */
function slide(statuses, now) {
  const last = statuses.at(-1);
  // Counters restart with the peer.
  if (last?.start !== now.start) return [now];
  // A survey repeats the status of a peer that is late.
  if (now.uptime_ms <= last.uptime_ms) return statuses;
  return [...statuses.filter((status) => status === last || status.uptime_ms >= now.uptime_ms - WINDOW_MS), now];
}

/** @param {PeerStatus[]} statuses At least two, oldest first. @param {(number | null)[]} bounds @returns {Recent} */
function summarize(statuses, bounds) {
  const oldest = statuses[0];
  const [before, now] = statuses.slice(-2);

  const seconds = (now.uptime_ms - before.uptime_ms) / 1000;
  const rate = (/** @type {keyof Rates | "transactions_failed"} */ name) => (now[name] - before[name]) / seconds;
  const rates = {
    reads: rate("reads"),
    writes: rate("writes"),
    transactions: rate("transactions"),
    failed: rate("failed") + rate("transactions_failed"),
  };

  const counts = now.latency.map((count, bucket) => count - (oldest.latency[bucket] ?? count));
  const syncs = now.syncs - oldest.syncs;
  const syncSeconds = now.sync_seconds - oldest.sync_seconds;
  return { rates, counts, p99: quantile(bounds, counts, 0.99), meanSync: syncs > 0 ? syncSeconds / syncs : null };
}

/** @param {PeerStatus} status */
export const heldHints = (status) => sum(status.hints, (hint) => hint.count);

/** For each peer, the hints that others hold for it. @param {Overview} overview */
export function hintsByTarget({ peers }) {
  const counts = peers.map(() => 0);
  for (const hint of peers.flatMap((peer) => peer.status?.hints ?? [])) counts[hint.target] += hint.count;
  return counts;
}

/**
 * Interpolates within a bucket, as Prometheus does. Null if there were no requests.
 * @param {(number | null)[]} bounds @param {number[]} counts @param {number} fraction
 */
function quantile(bounds, counts, fraction) {
  let rank = fraction * sum(counts, (count) => count);
  if (rank <= 0) return null;
  let lower = 0;
  for (const [bucket, upper] of bounds.entries()) {
    if (upper === null) break;
    if (rank <= counts[bucket]) return lower + ((upper - lower) * rank) / counts[bucket];
    rank -= counts[bucket];
    lower = upper;
  }
  return lower;
}
