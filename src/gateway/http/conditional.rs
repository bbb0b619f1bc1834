//! ETags, conditions and ranges (RFC 9110, sections 8.8, 13 and 14).

use super::problem::{Kind, Problem};
use crate::vclock::Dot;
use axum::http::header::{CACHE_CONTROL, CONTENT_RANGE, ETAG, IF_MATCH, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use siphasher::sip128::{Hasher128, SipHasher24};
use std::hash::Hasher;
use std::ops::Range;

/// A strong ETag derived from a value's dots. Each dot identifies one immutable write, so equal dots imply equal bytes. A
/// last-writer-wins read may render the same dots differently, so it gets a distinct ETag.
pub(super) fn etag(dots: &[Dot], last_writer_wins: bool) -> String {
    let mut hasher = SipHasher24::new();
    hasher.write_u8(last_writer_wins.into());
    for dot in dots {
        hasher.write_u64(dot.actor.0);
        hasher.write_u64(dot.counter);
    }
    format!("\"{:032x}\"", hasher.finish128().as_u128())
}

/// The result of evaluating the preconditions of a GET or HEAD.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Precondition {
    /// Send the normal response.
    Passed,
    /// 304 Not Modified.
    NotModified,
    /// 412 Precondition Failed.
    Failed,
}

/// Evaluates a read's preconditions against the ETag. Date conditions are ignored because values have no modification date.
pub(super) fn evaluate_preconditions(headers: &HeaderMap, etag: Option<&str>) -> Precondition {
    if joined_header(headers, IF_MATCH).is_some_and(|wanted| !list_matches(&wanted, etag, true)) {
        return Precondition::Failed;
    }
    match joined_header(headers, IF_NONE_MATCH).is_some_and(|known| list_matches(&known, etag, false)) {
        true => Precondition::NotModified,
        false => Precondition::Passed,
    }
}

/// Applies `precondition`, the result of [`evaluate_preconditions`] without an ETag, to a successful read that has none, such as
/// `/keys`.
pub(super) fn apply_if_untagged(precondition: Precondition, response: Response) -> Response {
    if response.status() != StatusCode::OK || response.headers().contains_key(ETAG) {
        return response;
    }
    match precondition {
        Precondition::Passed => response,
        Precondition::NotModified => {
            let caching = response.headers().get(CACHE_CONTROL).map(|value| [(CACHE_CONTROL, value.clone())]);
            (StatusCode::NOT_MODIFIED, caching, ()).into_response()
        }
        Precondition::Failed => Problem::new(Kind::PreconditionFailed, "this resource has no ETag").into_response(),
    }
}

/// Rejects conditional writes: without a leader, no peer can rule out a concurrent write.
pub(super) fn reject_preconditions(headers: &HeaderMap) -> Result<(), Problem> {
    // If-Modified-Since applies only to GET and HEAD (section 13.1.3).
    let conditions = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
    let Some(name) = conditions.iter().find(|name| headers.contains_key(*name)) else { return Ok(()) };
    Err(Problem::new(
        Kind::NoPreconditions,
        format!("{name} is not supported on writes, and nothing was written: a leaderless store cannot rule out concurrent writes"),
    ))
}

/// The result of evaluating a `Range` header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RangeSelection {
    /// The whole value.
    Whole,
    /// A byte range.
    Part(Range<usize>),
    /// The range is unsatisfiable.
    Unsatisfiable,
}

/// Evaluates `Range` for a value of `length` bytes. Malformed or multiple ranges select the whole value.
pub(super) fn select_range(headers: &HeaderMap, etag: &str, length: usize) -> RangeSelection {
    let mut ranges = headers.get_all(RANGE).iter();
    let (Some(range), None) = (ranges.next(), ranges.next()) else { return RangeSelection::Whole };
    if headers.get(IF_RANGE).is_some_and(|validator| validator.as_bytes() != etag.as_bytes()) {
        return RangeSelection::Whole;
    }
    range.to_str().ok().and_then(|text| parse_range(text, length)).unwrap_or(RangeSelection::Whole)
}

fn parse_range(text: &str, length: usize) -> Option<RangeSelection> {
    let (unit, range) = text.split_once('=')?;
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return None;
    }
    let (first, last) = range.trim().split_once('-')?;
    let wanted = match (first.is_empty(), last.is_empty()) {
        (true, true) => return None,
        (true, false) => length.saturating_sub(parse_offset(last)?)..length,
        (false, true) => parse_offset(first)?..length,
        (false, false) => {
            let (first, last) = (parse_offset(first)?, parse_offset(last)?);
            if last < first {
                return None;
            }
            first..last.saturating_add(1).min(length)
        }
    };
    Some(if wanted.start < wanted.end { RangeSelection::Part(wanted) } else { RangeSelection::Unsatisfiable })
}

/// Parses decimal digits, saturating on overflow.
fn parse_offset(text: &str) -> Option<usize> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(usize::MAX))
}

/// The 416 response for an unsatisfiable range.
pub(super) fn range_not_satisfiable(length: usize) -> Problem {
    let content_range = HeaderValue::try_from(format!("bytes */{length}")).unwrap_or(HeaderValue::from_static("bytes */0"));
    Problem::new(Kind::RangeNotSatisfiable, format!("the value has {length} bytes")).with(CONTENT_RANGE, content_range)
}

/// Joins repeated header lines into one list; `None` if the header is absent.
fn joined_header(headers: &HeaderMap, name: axum::http::HeaderName) -> Option<String> {
    let lines: Vec<_> = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
    (!lines.is_empty()).then(|| lines.join(","))
}

/// True if the ETag list matches `etag`. Strong comparison ignores weak tags.
fn list_matches(list: &str, etag: Option<&str>, strong: bool) -> bool {
    if list.trim() == "*" {
        return true;
    }
    let Some(etag) = etag else { return false };
    // Splitting on commas is safe because our ETags contain none.
    list.split(',').map(str::trim).any(|tag| match tag.strip_prefix("W/") {
        Some(weak) => !strong && weak == etag,
        None => tag == etag,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Actor;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn etag_depends_on_dots_and_last_writer_wins() {
        let dot = |counter| Dot { actor: Actor(7), counter };
        let tags = [etag(&[dot(1)], false), etag(&[dot(2)], false), etag(&[dot(1), dot(2)], false), etag(&[dot(1)], true)];
        assert_eq!(tags[0].len(), 34);
        for (index, tag) in tags.iter().enumerate() {
            assert_eq!(tags.iter().position(|other| other == tag), Some(index));
        }
    }

    #[test]
    fn read_preconditions_are_evaluated() {
        let precondition = |name, value| evaluate_preconditions(&headers(&[(name, value)]), Some("\"a\""));
        for known in ["\"a\"", "*", "W/\"a\"", "\"b\", \"a\"", "\"b\",W/\"a\""] {
            assert_eq!(precondition("if-none-match", known), Precondition::NotModified, "{known}");
        }
        for other in ["\"b\"", "a", "", "W/\"b\""] {
            assert_eq!(precondition("if-none-match", other), Precondition::Passed, "{other}");
        }
        assert_eq!(precondition("if-match", "\"a\""), Precondition::Passed);
        assert_eq!(precondition("if-match", "W/\"a\""), Precondition::Failed);
        assert_eq!(precondition("if-match", "\"b\""), Precondition::Failed);
        assert_eq!(evaluate_preconditions(&HeaderMap::new(), Some("\"a\"")), Precondition::Passed);
    }

    #[test]
    fn single_ranges_apply_and_malformed_or_multiple_ranges_are_ignored() {
        let wanted = |range: &str| select_range(&headers(&[("range", range)]), "\"a\"", 10);
        for (range, part) in [
            ("bytes=0-0", 0..1),
            ("bytes=2-5", 2..6),
            ("bytes=2-", 2..10),
            ("bytes=-3", 7..10),
            ("bytes=-99", 0..10),
            ("Bytes=0-99", 0..10),
            ("bytes=0-99999999999999999999999", 0..10),
        ] {
            assert_eq!(wanted(range), RangeSelection::Part(part), "{range}");
        }
        for range in ["bytes=10-", "bytes=10-11", "bytes=-0", "bytes=99999999999999999999999-"] {
            assert_eq!(wanted(range), RangeSelection::Unsatisfiable, "{range}");
        }
        for range in
            ["bytes=0-1,3-4", "bytes=5-2", "bytes=", "bytes=-", "bytes", "lines=0-1", "bytes=a-b", "bytes=+1-2", "bytes=--1"]
        {
            assert_eq!(wanted(range), RangeSelection::Whole, "{range}");
        }
        assert_eq!(select_range(&headers(&[("range", "bytes=0-0")]), "\"a\"", 0), RangeSelection::Unsatisfiable);
        assert_eq!(select_range(&headers(&[("range", "bytes=0-1"), ("range", "bytes=0-1")]), "\"a\"", 10), RangeSelection::Whole);
    }

    #[test]
    fn if_range_mismatch_selects_the_whole_value() {
        let wanted = |validator| select_range(&headers(&[("range", "bytes=0-1"), ("if-range", validator)]), "\"a\"", 10);
        assert_eq!(wanted("\"a\""), RangeSelection::Part(0..2));
        for other in ["\"b\"", "W/\"a\"", "Wed, 21 Oct 2015 07:28:00 GMT"] {
            assert_eq!(wanted(other), RangeSelection::Whole, "{other}");
        }
    }

    #[test]
    fn conditional_writes_are_rejected() {
        assert!(reject_preconditions(&headers(&[("range", "bytes=0-1")])).is_ok());
        for name in ["if-match", "if-none-match", "if-unmodified-since"] {
            assert!(reject_preconditions(&headers(&[(name, "*")])).is_err());
        }
    }
}
