//! Entity tags, which identify the version of a value in conditions.

use crate::vclock::Dot;
use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher24};
use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

/// A hash of a value's dots. Every write creates new dots, so writing an earlier value again does not restore its tag.
///
/// The text form is 32 hexadecimal digits. HTTP's `ETag` header is the same in quotes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ETag(u128);

/// A text is not an [`ETag`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("an ETag is 32 lowercase hexadecimal digits, with or without double quotes")]
#[non_exhaustive]
pub struct ParseETagError;

impl ETag {
    /// The tag of a read that returned these [dots](super::Found::dots). A last-writer-wins read may render the same dots
    /// differently, so it has a tag of its own. Conditions accept either.
    pub fn of(dots: &[Dot], last_writer_wins: bool) -> ETag {
        let mut hasher = SipHasher24::new();
        hasher.write_u8(last_writer_wins.into());
        for dot in dots {
            hasher.write_u64(dot.actor.0);
            hasher.write_u64(dot.counter);
        }
        ETag(hasher.finish128().as_u128())
    }

    pub(crate) fn bits(self) -> u128 {
        self.0
    }
}

impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for ETag {
    type Err = ParseETagError;

    fn from_str(text: &str) -> Result<ETag, ParseETagError> {
        let digits = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        let is_canonical = digits.len() == 32 && digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(digits, 16).ok().filter(|_| is_canonical).map(ETag).ok_or(ParseETagError)
    }
}
