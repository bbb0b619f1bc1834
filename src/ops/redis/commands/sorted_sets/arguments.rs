//! Scores and ranges as commands spell them.

use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::response::Response;
use crate::vclock::sorted::{Boundary, Score, Span};
use bytes::Bytes;

/// The meaning of the two ends of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Lower,
    Upper,
}

impl By {
    pub fn parse_span(self, lower: &[u8], upper: &[u8]) -> Result<Span, Response> {
        Ok(match self {
            By::Rank => Span::Ranks(parse_integer(lower)?, parse_integer(upper)?),
            By::Score => Span::Between(score_boundary(lower, Side::Lower)?, score_boundary(upper, Side::Upper)?),
            By::Name => Span::Between(name_boundary(lower, Side::Lower)?, name_boundary(upper, Side::Upper)?),
        })
    }
}

/// A score to store. Digits that would round to infinity or to zero are refused.
pub(crate) fn parse_score(arg: &[u8]) -> Result<Score, Response> {
    let mut significand = arg.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let has_nonzero_digit = significand.any(|byte| (b'1'..=b'9').contains(byte));
    let is_in_range = |score: &Score| !has_nonzero_digit || (score.get().is_finite() && score.get() != 0.0);

    parse_float(arg).filter(is_in_range).ok_or_else(|| refuse_float(arg, "value is not a valid float"))
}

/// Redis also reads hexadecimal numbers.
fn refuse_float(arg: &[u8], message: &'static str) -> Response {
    let is_hexadecimal = arg.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"0x"));
    if is_hexadecimal { Response::error(message) } else { Response::invalid(message) }
}

fn parse_float(arg: &[u8]) -> Option<Score> {
    Score::new(str::from_utf8(arg).ok()?.parse().ok()?)
}

/// `score`, or `(score` to exclude it.
fn score_boundary(arg: &[u8], side: Side) -> Result<Boundary, Response> {
    let excluded = arg.strip_prefix(b"(");
    let score = match excluded.unwrap_or(arg) {
        [] => Score::default(),
        digits => parse_float(digits.trim_ascii_start()).ok_or_else(|| refuse_float(digits, "min or max is not a float"))?,
    };
    Ok(if excluded.is_some() == (side == Side::Lower) { Boundary::AfterScore(score) } else { Boundary::BeforeScore(score) })
}

fn name_boundary(arg: &[u8], side: Side) -> Result<Boundary, Response> {
    match (arg, side) {
        (b"-", _) => Ok(Boundary::Start),
        (b"+", _) => Ok(Boundary::End),
        ([b'[', name @ ..], Side::Lower) | ([b'(', name @ ..], Side::Upper) => {
            Ok(Boundary::BeforeName(Bytes::copy_from_slice(name)))
        }
        ([b'[' | b'(', name @ ..], _) => Ok(Boundary::AfterName(Bytes::copy_from_slice(name))),
        _ => Err(Response::invalid("min or max not valid string range item")),
    }
}

/// A count or offset of a query. One that is negative or too large reaches beyond every member.
pub(super) fn saturate(count: i64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}
