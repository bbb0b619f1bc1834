//! Decides when a sequencer moves the keys of its copy to new allocations.
//!
//! When most values of one size grow or go, the survivors keep all of the allocator's pages for that size resident. No account
//! shows that, so the peer measures its waste. Each copy is defragmented on its own, and the journal knows nothing of it.

use crate::base::btree::Pass;
use crate::serial::Dataset;
use std::time::Duration;

/// The speed of a pass, which then takes about half of the thread. It must outrun the writes that fragment the memory.
const BYTES_PER_MS: usize = 512 << 10;
const STEP_INTERVAL: Duration = Duration::from_millis(2);
/// A late step makes up for at most this much time, since commands wait for it.
const CATCH_UP_MAX: Duration = Duration::from_millis(10);
/// The waste may be somewhere else, so the rest between two passes doubles for as long as it remains.
const REST_MIN: Duration = Duration::from_millis(20);
const REST_MAX: Duration = Duration::from_secs(60);
/// A rest ends early once the waste has grown by 1/n.
const GROWTH_SHARE: usize = 8;

/// Times are monotonic.
#[derive(Default)]
pub(in crate::ops::redis::sequencer) struct Defragmenter {
    /// `None` between two passes.
    pass: Option<Pass>,
    last_step_at: Duration,
    rest: Duration,
    /// The least waste since the last pass, in bytes.
    remaining_waste: usize,
}

impl Defragmenter {
    /// Runs a step if one is due. `waste` is the peer's, in bytes, and zero while it is tolerable.
    pub fn advance(&mut self, dataset: &mut Dataset, waste: usize, now: Duration) {
        if self.pass.is_none() && self.should_begin(waste, now) {
            self.pass = Some(Pass::default());
            self.last_step_at = now;
        }

        // A pass ends even if the waste falls, since most pages lose their last allocation only near its end.
        let Some(pass) = &mut self.pass else { return };
        let elapsed = now - self.last_step_at;
        if elapsed < STEP_INTERVAL {
            return;
        }

        self.last_step_at = now;
        if dataset.defragment(pass, BYTES_PER_MS * elapsed.min(CATCH_UP_MAX).as_millis() as usize) {
            self.pass = None;
            self.rest = (2 * self.rest).clamp(REST_MIN, REST_MAX);
            self.remaining_waste = waste;
        }
    }

    fn should_begin(&mut self, waste: usize, now: Duration) -> bool {
        self.remaining_waste = self.remaining_waste.min(waste);
        if waste == 0 {
            self.rest = Duration::ZERO;
            return false;
        }

        let has_grown = waste > self.remaining_waste + self.remaining_waste / GROWTH_SHARE;
        has_grown || now >= self.last_step_at + self.rest
    }

    /// The time of the next step of a running pass.
    pub fn next_step_at(&self) -> Option<Duration> {
        self.pass.as_ref().map(|_| self.last_step_at + STEP_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of passes that begin in ten minutes. `waste_at` takes the time in seconds.
    fn count_passes(waste_at: impl Fn(u64) -> usize) -> usize {
        let mut defragmenter = Defragmenter::default();
        let mut passes = 0;
        for now in (0..600_000).step_by(10).map(Duration::from_millis) {
            defragmenter.advance(&mut Dataset::default(), waste_at(now.as_secs()), now);
            passes += usize::from(defragmenter.next_step_at().is_some());
        }
        passes
    }

    #[test]
    fn waste_that_no_pass_removes_causes_ever_fewer_until_it_grows() {
        assert_eq!(count_passes(|_| 0), 0);
        assert_eq!(count_passes(|_| 100), 21);
        assert_eq!(count_passes(|second| if second < 590 { 100 } else { 120 }), 22);
    }
}
