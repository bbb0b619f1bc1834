//! Lifeguard's local health multiplier: an estimate of how degraded this peer is.

/// A score from 0 (healthy) to [`LocalHealth::MAX`], which scales the probe interval and timeout.
///
/// It rises when a probe fails without nacks from the indirect probers, when this peer is suspected, and after a process pause. It
/// falls with each successful probe.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LocalHealth {
    score: u8,
    is_disabled: bool,
}

impl LocalHealth {
    /// At worst, a peer probes at an eighth of the normal rate.
    pub(super) const MAX: u8 = 7;

    /// The score stays 0 unless `is_enabled`.
    pub(super) fn new(is_enabled: bool) -> LocalHealth {
        LocalHealth { score: 0, is_disabled: !is_enabled }
    }

    pub(super) fn worsen(&mut self, by: usize) {
        if !self.is_disabled {
            self.score = usize::from(self.score).saturating_add(by).min(usize::from(LocalHealth::MAX)) as u8;
        }
    }

    pub(super) fn improve(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    pub(super) fn score(self) -> u8 {
        self.score
    }

    /// Scales a duration by the multiplier.
    pub(super) fn scale(self, ms: u64) -> u64 {
        ms * (u64::from(self.score) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_is_bounded_and_scales_timeouts() {
        let mut health = LocalHealth::new(true);
        health.improve();
        assert_eq!((health.score(), health.scale(500)), (0, 500));
        health.worsen(3);
        assert_eq!((health.score(), health.scale(500)), (3, 2_000));
        health.worsen(usize::MAX);
        assert_eq!(health.score(), LocalHealth::MAX);
        let mut disabled = LocalHealth::new(false);
        disabled.worsen(3);
        assert_eq!(disabled.score(), 0);
    }
}
