//! The read on which an increment is based.

use super::{TTL_ABSOLUTE, TTL_INHERITED};

const FLAGS: u64 = TTL_ABSOLUTE | TTL_INHERITED;
/// Expiry times have the range of a timestamp.
const TIME_MS_MAX: u64 = (1 << 48) - 1;

/// The state in which a client found a counter. Its reply depends on that, so its increment must apply to the same state, also if
/// a TTL ends in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CounterRead {
    /// A majority of the owners had no live value under the key.
    Missing,
    /// The counter was live, with this expiry in Unix milliseconds.
    LiveUntil(u64),
}

impl CounterRead {
    /// The `ttl_ms` of the increment. Release 0.3.0 refuses it as too long, and writes nothing.
    pub fn encode(self) -> u64 {
        match self {
            CounterRead::Missing => FLAGS,
            CounterRead::LiveUntil(expiry_ms) => FLAGS | expiry_ms.clamp(1, TIME_MS_MAX),
        }
    }

    /// `None` for any other `ttl_ms`.
    pub fn decode(ttl_ms: u64) -> Option<CounterRead> {
        match ttl_ms.checked_sub(FLAGS)? {
            0 => Some(CounterRead::Missing),
            expiry_ms @ 1..=TIME_MS_MAX => Some(CounterRead::LiveUntil(expiry_ms)),
            _ => None,
        }
    }
}
