//! What peers and clients derive from a round trip: a rank for choosing owners, and the size of windows.

use crate::limits::{NEARBY_ROUND_TRIP_MS, WINDOW_FACTOR_MAX};

/// The number of doublings from [`NEARBY_ROUND_TRIP_MS`] that a round trip has reached; 0 if it is shorter. Similar ones tie, so
/// that they share the load.
pub(crate) fn magnitude(round_trip_ms: u64) -> u8 {
    (round_trip_ms / NEARBY_ROUND_TRIP_MS).checked_ilog2().map_or(0, |doublings| doublings as u8 + 1)
}

/// How many times its usual size a window needs to keep its rate over this round trip.
pub(crate) fn window_factor(round_trip_ms: u64) -> usize {
    (round_trip_ms / NEARBY_ROUND_TRIP_MS + 1).min(WINDOW_FACTOR_MAX as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_round_trips_tie() {
        assert_eq!([0, 9, 10, 19, 20, 58, 64, 79, 80, u64::MAX].map(magnitude), [0, 0, 1, 1, 2, 3, 3, 3, 4, 61]);
    }

    #[test]
    fn windows_keep_their_size_within_a_site_and_are_bounded() {
        assert_eq!([0, 9, 10, 60, u64::MAX].map(window_factor), [1, 1, 2, 7, WINDOW_FACTOR_MAX]);
    }
}
