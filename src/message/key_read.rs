//! The read on which an addition to a key is based.

use super::{TTL_ABSOLUTE, TTL_INHERITED};
use crate::vclock::ExpiresAt;

const FLAGS: u64 = TTL_ABSOLUTE | TTL_INHERITED | 1 << 61;
const MAJORITY: u64 = 1 << 49;
const FOUND: u64 = 1 << 48;
/// Expiry times have the range of a timestamp.
const TIME_MS_MAX: u64 = FOUND - 1;

/// The state in which a command found its key. Its reply depends on that, so its write must apply to the same state, also if a TTL
/// ends in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyRead {
    /// The key's expiry. `None` if it had no live value.
    pub expires_at: Option<ExpiresAt>,
    /// True if a majority of the owners responded.
    pub is_majority: bool,
}

impl KeyRead {
    /// A key that is certainly missing. A smaller read may have missed an extension.
    pub const MISSING: KeyRead = KeyRead { expires_at: None, is_majority: true };

    /// The `ttl_ms` of the write.
    pub fn encode(self) -> u64 {
        let found = self.expires_at.map_or(0, |expires_at| FOUND | expires_at.to_stored().min(TIME_MS_MAX));
        FLAGS | found | if self.is_majority { MAJORITY } else { 0 }
    }

    /// `None` for any other `ttl_ms`.
    #[inline]
    pub fn decode(ttl_ms: u64) -> Option<KeyRead> {
        let read = KeyRead {
            expires_at: (ttl_ms & FOUND != 0).then_some(ExpiresAt::from_stored(ttl_ms & TIME_MS_MAX)),
            is_majority: ttl_ms & MAJORITY != 0,
        };
        (read.encode() == ttl_ms).then_some(read)
    }
}
