//! The JSON values that can be compared and ordered.

use super::Rank;
use super::number::Number;
use crate::limits::ORDERED_BYTES_MAX;
use std::cmp::Ordering;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Scalar {
    Null,
    Bool(bool),
    Number(Number),
    String(String),
}

impl Scalar {
    /// `None` for an object or an array. Requires: the text is valid JSON, without surrounding spaces.
    pub fn of(json: &str) -> Option<Scalar> {
        match json.as_bytes().first()? {
            b'{' | b'[' => None,
            b'n' => Some(Scalar::Null),
            b't' | b'f' => Some(Scalar::Bool(json == "true")),
            b'"' => serde_json::from_str(json).ok().map(Scalar::String),
            _ => Some(Scalar::Number(Number::of(json))),
        }
    }

    pub fn compare(&self, other: &Scalar) -> Option<Ordering> {
        match (self, other) {
            (Scalar::Number(one), Scalar::Number(other)) => Some(one.compare(other)),
            (Scalar::String(one), Scalar::String(other)) => Some(one.cmp(other)),
            _ => (self == other).then_some(Ordering::Equal),
        }
    }

    /// Bytes that sort as null, false, true, the numbers and the strings do. A long value is [cut](super::is_cut).
    pub fn term(&self) -> Vec<u8> {
        match self {
            Scalar::Null => vec![Rank::Null as u8],
            Scalar::Bool(value) => vec![if *value { Rank::True } else { Rank::False } as u8],
            Scalar::Number(number) => number.term(),
            Scalar::String(text) => {
                // UTF-8 has no byte 255, so this leaves 0 for the end.
                let shifted = text.bytes().take(ORDERED_BYTES_MAX).map(|byte| byte + 1);
                [Rank::String as u8].into_iter().chain(shifted).chain([0]).collect()
            }
        }
    }
}
