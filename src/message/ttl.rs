//! The expiry of a write as one number, whose top bits are flags. Client frames carry it, and the digest of a write covers it.

use super::{KeyRead, WriteExpiry};
use crate::vclock::ExpiresAt;

/// Flag for the `ttl_ms` of a [`Put`](super::Put) or [`Update`](super::Update): the remaining bits are an absolute time in Unix milliseconds.
///
/// An increment with this flag fails with `BadRequest`.
pub const TTL_ABSOLUTE: u64 = 1 << 63;
/// The `ttl_ms` of an [`Update`](super::Update) whose values never expire, even if their key does.
pub const TTL_NEVER: u64 = u64::MAX;
/// With [`TTL_ABSOLUTE`]: the time is the key's expiry as a minority has it, and the values follow if that has been extended.
pub(crate) const TTL_INHERITED: u64 = 1 << 62;

const FLAGS: u64 = TTL_ABSOLUTE | TTL_INHERITED | 1 << 61;
const MAJORITY: u64 = 1 << 49;
const FOUND: u64 = 1 << 48;
/// Expiry times have the range of a timestamp.
const TIME_MS_MAX: u64 = FOUND - 1;

impl WriteExpiry {
    /// The top bit of a TTL marks an absolute time, the next an inherited one, and 0 stands for none.
    #[inline]
    pub(crate) fn decode(ttl_ms: u64) -> WriteExpiry {
        match ttl_ms {
            0 => WriteExpiry::Unset,
            TTL_NEVER => WriteExpiry::Clear,
            1..=TTL_ABSOLUTE => WriteExpiry::After(ttl_ms),
            _ if let Some(read) = KeyRead::decode(ttl_ms) => WriteExpiry::AsRead(read),
            _ if ttl_ms > TTL_ABSOLUTE + TTL_INHERITED => WriteExpiry::Inherited(ttl_ms - TTL_ABSOLUTE - TTL_INHERITED),
            _ => WriteExpiry::At(ttl_ms - TTL_ABSOLUTE),
        }
    }

    #[inline]
    pub(crate) fn encode(self) -> u64 {
        match self {
            WriteExpiry::Unset => 0,
            WriteExpiry::Clear => TTL_NEVER,
            WriteExpiry::After(ttl_ms) => ttl_ms,
            WriteExpiry::At(time_ms) => time_ms | TTL_ABSOLUTE,
            WriteExpiry::Inherited(time_ms) => time_ms | TTL_ABSOLUTE | TTL_INHERITED,
            WriteExpiry::AsRead(read) => read.encode(),
        }
    }

    /// The encoding in an `Expire` request, which has no flags.
    #[inline]
    pub(crate) fn time_ms(self) -> u64 {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A write must reach its coordinator as its caller has given it, also if it is invalid.
    #[test]
    fn every_ttl_survives_decoding_and_encoding() {
        for flags in [0, TTL_INHERITED, TTL_ABSOLUTE, TTL_ABSOLUTE | TTL_INHERITED] {
            for ttl_ms in [0, 1, (1 << 48) - 1, 1 << 48, 1 << 61, 1 << 61 | 3 << 48 | 9, TTL_INHERITED - 1].map(|ms| ms | flags) {
                assert_eq!(WriteExpiry::decode(ttl_ms).encode(), ttl_ms);
            }
        }
    }
}
