//! Limits the writes that a restore has in flight, by their latency and by their memory.

use std::time::Duration;

/// The slots of a batch of up to 256 keys. An upload takes fewer, since it mostly waits for its consecutive steps.
pub(super) const BATCH_SLOTS: usize = 8;
/// A key that is held in memory takes one slot for each this many bytes, so a full window holds 32 MiB.
const SLOT_BYTES: usize = 256 << 10;

/// Sixteen batches keep the cluster busy while some wait for a sync. An upload takes a file descriptor, and macOS allows 256.
const SLOTS_MAX: usize = 16 * BATCH_SLOTS;
const SLOTS_MIN: usize = 2 * BATCH_SLOTS;
const SLOTS_INITIAL: usize = 4 * BATCH_SLOTS;

/// A slower request narrows the window. It has waited in queues, and so have the requests of the cluster's other clients.
const LATENCY_TARGET: Duration = Duration::from_millis(500);
/// The most round trips of a request that waits in no queue: to the proposer, and the four of its first round.
const REQUEST_ROUND_TRIPS: u64 = 5;

pub(super) struct Window {
    slots: usize,
    taken: usize,
    /// [`LATENCY_TARGET`] plus the time between the sites.
    latency_target: Duration,
}

impl Window {
    /// `round_trip_ms` is the longest between two peers.
    pub fn new(round_trip_ms: u64) -> Window {
        let latency_target = LATENCY_TARGET + Duration::from_millis(round_trip_ms.saturating_mul(REQUEST_ROUND_TRIPS));
        Window { slots: SLOTS_INITIAL, taken: 0, latency_target }
    }

    /// True if another write may begin. It may take more slots than are free, since its size is not known beforehand.
    pub fn has_room(&self) -> bool {
        self.taken < self.slots
    }

    pub fn take(&mut self, slots: usize) {
        self.taken += slots;
    }

    /// Ends a write whose requests took `latency` each, and adapts the window to that.
    pub fn release(&mut self, slots: usize, latency: Duration) {
        self.taken -= slots;
        let wanted = if latency > self.latency_target { self.slots.saturating_sub(slots) } else { self.slots + slots };
        self.slots = wanted.clamp(SLOTS_MIN, SLOTS_MAX);
    }
}

/// The slots of a key that holds this much memory.
pub(super) fn slots_for(bytes: usize) -> usize {
    bytes.div_ceil(SLOT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window with keys of one size, and ends their writes. Returns their number.
    fn round(window: &mut Window, key_bytes: usize, latency_ms: u64) -> usize {
        let slots = slots_for(key_bytes);
        let mut keys = 0;
        while window.has_room() {
            window.take(slots);
            keys += 1;
        }
        (0..keys).for_each(|_| window.release(slots, Duration::from_millis(latency_ms)));
        keys
    }

    #[test]
    fn the_window_follows_the_latency_within_its_bounds() {
        let mut window = Window::new(20);
        let keys = [600, 600, 600, 601, 601, 601].map(|latency_ms| round(&mut window, 70_000, latency_ms));
        assert_eq!(keys, [32, 64, 128, 128, 16, 16]);
    }

    #[test]
    fn larger_keys_are_fewer_at_a_time() {
        let mut window = Window::new(0);
        assert_eq!([0; 4].map(|latency_ms| round(&mut window, 8 << 20, latency_ms)), [1, 2, 4, 4]);
    }
}
