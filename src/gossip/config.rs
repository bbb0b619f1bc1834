//! Gossip configuration.

/// Gossip parameters, the same for all peers of a cluster. The simulator varies some of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GossipConfig {
    /// Probe interval (milliseconds). Determines how often an idle peer wakes.
    pub period_ms: u64,
    /// Direct probe timeout (milliseconds). Half the period, leaving the other half for indirect probes.
    pub timeout_ms: u64,
    /// Number of indirect probes (SWIM's k). With three, and 20% message loss, one in twenty probes of a live member fails.
    pub helpers: usize,
    /// Confirmations that reduce the suspicion timeout to its minimum (Lifeguard's K).
    pub confirmations: usize,
    /// Minimum suspicion timeout, in periods, for small clusters. From about ten members it grows logarithmically with cluster
    /// size, as dissemination time does.
    pub suspicion_periods: u64,
    /// Maximum suspicion timeout as a multiple of the minimum (Lifeguard's beta). A peer whose suspicion is unconfirmed is probably
    /// degraded itself.
    pub suspicion_stretch: u64,
    /// Each update is transmitted this many times the logarithm of the cluster size (SWIM's lambda).
    pub retransmissions: u32,
    /// Interval between dedicated broadcast messages while updates are pending (milliseconds).
    pub news_ms: u64,
    /// Recipients of each dedicated broadcast.
    pub news_fanout: usize,
    /// Enables local health awareness. Disabled only as a control in tests.
    pub local_health: bool,
}

impl Default for GossipConfig {
    fn default() -> GossipConfig {
        GossipConfig {
            period_ms: 1_000,
            timeout_ms: 500,
            helpers: 3,
            confirmations: 3,
            suspicion_periods: 2,
            suspicion_stretch: 6,
            retransmissions: 4,
            news_ms: 200,
            news_fanout: 3,
            local_health: true,
        }
    }
}

/// A wake-up later than this (milliseconds) indicates a process pause instead of scheduler jitter. Paused time does not count
/// towards timeouts.
pub(super) const JITTER_MS_MAX: u64 = 100;

impl GossipConfig {
    /// Minimum and maximum suspicion timeout for a cluster of this size (milliseconds).
    pub(super) fn suspicion_ms(&self, members: usize) -> (u64, u64) {
        let min_ms = self.suspicion_periods * self.period_ms * log10_permille(members).max(1_000) / 1_000;
        (min_ms, min_ms * self.suspicion_stretch)
    }

    /// The transmit limit per update.
    pub(super) fn transmit_limit(&self, members: usize) -> u32 {
        self.retransmissions * log10_permille(members).div_ceil(1_000).max(1) as u32
    }

    /// A process pause longer than this (milliseconds) discards all probes and suspicions.
    pub(super) fn pause_ms(&self) -> u64 {
        2 * self.period_ms
    }
}

/// Approximate log10 in thousandths, from the bit length. Avoids floating point to be identical on all platforms.
fn log10_permille(members: usize) -> u64 {
    u64::from(usize::BITS - members.leading_zeros()) * 301
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicion_timeout_and_transmit_limit_grow_with_cluster_size() {
        let config = GossipConfig::default();
        assert_eq!([5, 50, 500].map(|members| config.suspicion_ms(members).0), [2_000, 3_612, 5_418]);
        assert_eq!([5, 50, 500].map(|members| config.transmit_limit(members)), [4, 8, 12]);
        assert_eq!(config.suspicion_ms(0), (2_000, 12_000));
    }
}
