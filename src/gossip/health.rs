//! Lifeguard's local health multiplier: an estimate of how degraded this peer is.

/// A score from 0 (healthy) to [`LocalHealth::MAX`], which scales the probe interval and timeout.
///
/// It rises when a probe fails without nacks from the indirect probers, when this peer is suspected, and after a process pause. It
/// falls with each successful probe.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LocalHealth {
    count: u8,
    is_ignored: bool,
}

impl LocalHealth {
    /// At worst, a peer probes at an eighth of the normal rate.
    pub(super) const MAX: u8 = 7;

    /// The score stays 0 unless `is_wanted`.
    pub(super) fn new(is_wanted: bool) -> LocalHealth {
        LocalHealth { count: 0, is_ignored: !is_wanted }
    }

    pub(super) fn worsen(&mut self, by: usize) {
        if !self.is_ignored {
            self.count = usize::from(self.count).saturating_add(by).min(usize::from(LocalHealth::MAX)) as u8;
        }
    }

    pub(super) fn improve(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    pub(super) fn count(self) -> u8 {
        self.count
    }

    /// Scales a duration by the multiplier.
    pub(super) fn stretch(self, ms: u64) -> u64 {
        ms * (u64::from(self.count) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_is_bounded_and_scales_timeouts() {
        let mut health = LocalHealth::new(true);
        health.improve();
        assert_eq!((health.count(), health.stretch(500)), (0, 500));
        health.worsen(3);
        assert_eq!((health.count(), health.stretch(500)), (3, 2_000));
        health.worsen(usize::MAX);
        assert_eq!(health.count(), LocalHealth::MAX);
        let mut ignored = LocalHealth::new(false);
        ignored.worsen(3);
        assert_eq!(ignored.count(), 0);
    }
}
