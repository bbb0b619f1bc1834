//! When a slow peer steps back, and when it returns. Times are in milliseconds unless their names say otherwise.

/// A peer takes a reading of its syncs and of its lag this often.
pub(crate) const PACE_READING_INTERVAL_MS: u64 = 250;
/// A peer is slow after this many more slow readings than fast ones allow, which takes just under two seconds.
pub(crate) const SLOW_READINGS_MIN: u32 = 7;
/// A reading is slow only at this multiple of the figure of the slowest other owner.
pub(crate) const SLOW_PACE_FACTOR: u32 = 4;
/// Faster syncs are never slow. A rotating disk stays below this.
pub(crate) const SLOW_SYNC_US_MIN: u32 = 20_000;
/// A lower mean lag is never slow. A peer that is stopped for 40 of each 100 ms has 8 ms.
pub(crate) const SLOW_LAG_US_MIN: u32 = 5_000;
/// Nor is a lag without a single wait this long, such as that of a busy event loop or of a scheduler's time slices.
pub(crate) const SLOW_WAIT_US_MIN: u32 = 25_000;
/// A heartbeat that has waited this long makes a peer ask for probes.
pub(crate) const SUSPICIOUS_WAIT_US_MIN: u32 = 10_000;
/// The interval of the heartbeats to a peer that asks for probes. It does not divide the 100 ms of a container's CPU quota.
pub(crate) const PROBE_INTERVAL_MS: u64 = 19;
/// A peer asks for probes until this long after a suspicious wait.
pub(crate) const PROBING_MS: u64 = 1_000;
/// A peer steps back only once the other owners have been serving for this long.
pub(crate) const PARTNERS_STEADY_MS: u64 = 2_000;
/// A peer returns for the sake of another owner that has been impaired for this long. One slow sync there moves nobody.
pub(crate) const PARTNER_FAILS_AFTER_MS: u64 = 1_000;
/// A peer returns this long after it was last slow. Each relapse doubles the time.
pub(crate) const RETURN_AFTER_MS_MIN: u64 = 5_000;
pub(crate) const RETURN_AFTER_MS_MAX: u64 = 320_000;
/// Stepping back within this time of a recovery is a relapse.
pub(crate) const RELAPSE_WITHIN_MS: u64 = 600_000;
/// A lasting lag that begins within this time after another owner has stepped back is blamed on the clients that have moved over.
/// A load balancer takes a few seconds to move them.
pub(crate) const LOAD_MOVES_WITHIN_MS: u64 = 8_000;
/// That excuse lasts until the peer has not lagged for this long.
pub(crate) const INHERITED_LOAD_MS: u64 = 60_000;
/// Uploads do not wait for an owner that has stepped back until it lacks this much of their chunks (bytes). It is half of the
/// shortest queue of a link.
pub(crate) const SLOW_OWNER_CHUNK_BYTES_MAX: usize = 8 << 20;
