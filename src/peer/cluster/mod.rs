//! This peer's view of the cluster: members, partition ownership, links, liveness and latency.

pub(super) mod handshake;
pub(super) mod latency;
pub(super) mod liveness;
pub(super) mod membership;
#[cfg(test)]
mod tests;
