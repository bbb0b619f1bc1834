//! Delay-based congestion control for chunks. Small requests wait behind the chunks in link queues and WAL batches, so a peer keeps
//! only as many in flight as the disks and the network need to stay busy.

use crate::limits::OBJECT_WINDOW_CHUNKS;
use std::time::Duration;

/// The bound for all streams together within one site, which limits the memory of copies.
const IN_FLIGHT_MAX: usize = 2 * OBJECT_WINDOW_CHUNKS;
/// A latency up to this never counts as queueing.
const LATENCY_TOLERATED: Duration = Duration::from_millis(8);

#[derive(Debug)]
pub(super) struct CongestionWindow {
    size: usize,
    /// See `Peer::window_factor`.
    factor: usize,
    /// Late chunks since the window last shrank.
    late: usize,
    /// The latency without queueing.
    base: Duration,
}

impl CongestionWindow {
    pub fn new() -> CongestionWindow {
        CongestionWindow { size: 1, factor: 1, late: 0, base: Duration::ZERO }
    }

    /// The number of chunks that may be in flight.
    pub fn size(&self) -> usize {
        self.size
    }

    pub fn set_factor(&mut self, factor: usize) {
        self.factor = factor;
    }

    /// Records the latency of a chunk that was sent while `ahead` others were in flight.
    pub fn record(&mut self, latency: Duration, ahead: usize) {
        self.base = if ahead == 0 { latency } else { self.base.min(latency) };
        if latency > (self.base * 3 / 2).max(LATENCY_TOLERATED) {
            // One slow sync delays every chunk in flight, and a long path would take many round trips to refill.
            self.late = (self.late + 1) % self.factor;
            self.size = (self.size - usize::from(self.late == 0)).max(1);
        } else if ahead + 1 >= self.size {
            // A window that is not used must not grow, or the next burst would fill it.
            self.size = (self.size + 1).min(self.factor * IN_FLIGHT_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size after a long stream whose latency depends on the number of chunks in flight.
    fn settle(window: &mut CongestionWindow, latency_ms: fn(u64) -> u64) -> usize {
        (0..100).for_each(|_| window.record(Duration::from_millis(latency_ms(window.size() as u64)), window.size() - 1));
        window.size()
    }

    #[test]
    fn the_window_fills_a_long_path_but_builds_no_queue_at_a_slow_disk() {
        let window = &mut CongestionWindow::new();
        assert_eq!(settle(window, |_| 2), IN_FLIGHT_MAX);
        assert!(settle(window, |chunks| 10 * chunks) <= 2);
        assert_eq!(settle(window, |_| 80), IN_FLIGHT_MAX);
        for factor in [7, 1] {
            window.set_factor(factor);
            assert_eq!(settle(window, |_| 80), factor * IN_FLIGHT_MAX);
        }
    }

    #[test]
    fn a_stall_costs_a_long_path_only_a_part_of_its_window() {
        let window = &mut CongestionWindow::new();
        window.set_factor(7);
        let size = settle(window, |_| 80);
        (0..size).for_each(|_| window.record(Duration::from_millis(300), size - 1));
        assert_eq!(window.size(), size - IN_FLIGHT_MAX);
    }
}
