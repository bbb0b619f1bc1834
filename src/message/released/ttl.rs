//! The expiry of a write as one number, whose top bits are flags.

use crate::message::{KeyRead, TTL_ABSOLUTE, TTL_INHERITED, WriteExpiry};
use crate::vclock::ExpiresAt;

const FLAGS: u64 = TTL_ABSOLUTE | TTL_INHERITED | 1 << 61;
const MAJORITY: u64 = 1 << 49;
const FOUND: u64 = 1 << 48;
/// Expiry times have the range of a timestamp.
const TIME_MS_MAX: u64 = FOUND - 1;

impl WriteExpiry {
    /// The top bit of a TTL marks an absolute time, the next an inherited one, and 0 stands for none.
    #[inline]
    pub(in crate::message) fn decode(ttl_ms: u64) -> WriteExpiry {
        match ttl_ms {
            0 => WriteExpiry::Unset,
            1..=TTL_ABSOLUTE => WriteExpiry::After(ttl_ms),
            _ if let Some(read) = KeyRead::decode(ttl_ms) => WriteExpiry::AsRead(read),
            _ if ttl_ms > TTL_ABSOLUTE + TTL_INHERITED => WriteExpiry::Inherited(ttl_ms - TTL_ABSOLUTE - TTL_INHERITED),
            _ => WriteExpiry::At(ttl_ms - TTL_ABSOLUTE),
        }
    }

    #[inline]
    pub(in crate::message) fn encode(self) -> u64 {
        match self {
            WriteExpiry::Unset | WriteExpiry::Clear => 0,
            WriteExpiry::After(ttl_ms) => ttl_ms,
            WriteExpiry::At(time_ms) => time_ms | TTL_ABSOLUTE,
            WriteExpiry::Inherited(time_ms) => time_ms | TTL_ABSOLUTE | TTL_INHERITED,
            WriteExpiry::AsRead(read) => read.encode(),
        }
    }

    /// The encoding in an `Expire` request, which has no flags.
    #[inline]
    pub(in crate::message) fn time_ms(self) -> u64 {
        if let WriteExpiry::At(time_ms) = self { time_ms } else { 0 }
    }
}

impl KeyRead {
    /// The `ttl_ms` of the write.
    pub fn encode(self) -> u64 {
        let found = self.expires_at.map_or(0, |expires_at| FOUND | expires_at.to_stored().min(TIME_MS_MAX));
        FLAGS | found | if self.is_majority { MAJORITY } else { 0 }
    }

    /// `None` for any other `ttl_ms`.
    #[inline]
    fn decode(ttl_ms: u64) -> Option<KeyRead> {
        let read = KeyRead {
            expires_at: (ttl_ms & FOUND != 0).then_some(ExpiresAt::from_stored(ttl_ms & TIME_MS_MAX)),
            is_majority: ttl_ms & MAJORITY != 0,
        };
        (read.encode() == ttl_ms).then_some(read)
    }
}
