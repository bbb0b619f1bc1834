//! The arguments that commands of all groups have.

use super::error::ErrorCode;
use super::response::Response;
use crate::evaluate;
use crate::limits::KEY_BYTES_MAX;
use crate::message::operation::OperationError;
use crate::ring::routing_key;
use bytes::Bytes;

/// Refuses an invalid key, so that a write of several keys can fail before it has changed any.
pub(super) fn check_key(key: &[u8]) -> Result<(), Response> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        length => Err(Response::error(format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {length}"))),
    }
}

/// A count. Anything else gets the same error.
pub(super) fn parse_at_least(least: usize, arg: &[u8], error: &'static str) -> Result<usize, Response> {
    let count = evaluate::parse_integer(arg).and_then(|number| usize::try_from(number).ok());
    count.filter(|count| *count >= least).ok_or_else(|| Response::invalid(error))
}

pub(crate) fn parse_integer(arg: &[u8]) -> Result<i64, Response> {
    Ok(evaluate::parse_integer(arg).ok_or(OperationError::NotAnInteger)?)
}

/// Keys that share a partition only by chance do not count, so that the result is the same on any cluster.
pub(super) fn share_tag<'a>(keys: impl Iterator<Item = &'a Bytes>) -> bool {
    let mut tags = keys.map(|key| routing_key(key));
    tags.next().is_none_or(|first| tags.all(|tag| tag == first))
}

pub(super) fn require_one_tag(keys: &[Bytes]) -> Result<(), Response> {
    let refusal = "Keys in request don't hash to the same slot: they must share a {hash tag}; nothing was written";
    if share_tag(keys.iter()) { Ok(()) } else { Err(ErrorCode::CrossSlot.sharded_limit(refusal)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_reject_fractions_plus_signs_and_overflow() {
        assert_eq!((parse_integer(b"-5"), parse_integer(b"9223372036854775807")), (Ok(-5), Ok(i64::MAX)));
        for invalid in [&b""[..], b"+5", b"1.0", b"9223372036854775808", b" 1", b"x"] {
            assert!(parse_integer(invalid).is_err(), "{}", invalid.escape_ascii());
        }
    }
}
