//! ETags, conditions and ranges (RFC 9110, sections 8.8, 13 and 14).

use super::problem::{Kind, Problem};
use super::read::header_value;
use crate::message::{Condition, ETag};
use axum::http::header::{CACHE_CONTROL, CONTENT_RANGE, ETAG, IF_MATCH, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use std::fmt::Write;
use std::ops::Range;

/// 32 hex digits in quotes.
const ETAG_TEXT_BYTES: usize = 34;

/// The `ETag` header. It is strong: each dot identifies one immutable write, so equal dots imply equal bytes.
pub(super) fn etag_header(etag: ETag) -> HeaderValue {
    header_value(&etag_text(etag))
}

/// A tag in a JSON body has its quotes too, so that it can be copied to `If-Match`.
pub(super) fn etag_text(etag: ETag) -> String {
    // `format!` would grow its string twice, for each entry of a page.
    let mut text = String::with_capacity(ETAG_TEXT_BYTES);
    write!(text, "\"{etag}\"").expect("writing to a String cannot fail");
    text
}

/// The value of `If-Match` or `If-None-Match`.
enum TagList {
    Any,
    /// Without the tags that can match no value.
    Tags(Vec<ETag>),
}

impl TagList {
    /// Uses strong comparison, in which weak tags never match.
    fn if_match(headers: &HeaderMap) -> Option<TagList> {
        Some(TagList::parse(&joined_header(headers, IF_MATCH)?, &["\""]))
    }

    /// Uses weak comparison.
    fn if_none_match(headers: &HeaderMap) -> Option<TagList> {
        Some(TagList::parse(&joined_header(headers, IF_NONE_MATCH)?, &["\"", "W/\""]))
    }

    fn parse(list: &str, prefixes: &[&str]) -> TagList {
        if list.trim() == "*" {
            return TagList::Any;
        }
        // Splitting on commas is safe because our ETags contain none.
        let tags = list.split(',').map(str::trim).filter(|tag| prefixes.iter().any(|prefix| tag.starts_with(prefix)));
        TagList::Tags(tags.filter_map(|tag| tag.trim_start_matches("W/").parse().ok()).collect())
    }

    /// True if the list matches an existing resource, which may have no tag.
    fn matches(&self, etag: Option<ETag>) -> bool {
        match self {
            TagList::Any => true,
            TagList::Tags(tags) => etag.is_some_and(|etag| tags.contains(&etag)),
        }
    }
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
pub(super) fn evaluate_preconditions(headers: &HeaderMap, etag: Option<ETag>) -> Precondition {
    if TagList::if_match(headers).is_some_and(|wanted| !wanted.matches(etag)) {
        return Precondition::Failed;
    }
    if TagList::if_none_match(headers).is_some_and(|known| known.matches(etag)) {
        return Precondition::NotModified;
    }
    Precondition::Passed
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

/// The conditions of a PUT, PATCH or DELETE; empty for a plain write.
pub(super) fn write_conditions(headers: &HeaderMap) -> Result<Vec<Condition>, Problem> {
    // If-Match overrides the date (section 13.1.4).
    if headers.contains_key(IF_UNMODIFIED_SINCE) && !headers.contains_key(IF_MATCH) {
        let detail = "values have no modification date to compare with If-Unmodified-Since; nothing was written";
        return Err(Problem::new(Kind::NoPreconditions, detail));
    }

    // A malformed list matches nothing, so it would allow the write that it was meant to prevent.
    if joined_header(headers, IF_NONE_MATCH).is_some_and(|list| !is_well_formed(&list)) {
        return Err(Problem::new(Kind::BadHeader, "If-None-Match is malformed; nothing was written")
            .next("send either * or ETags in double quotes, separated by commas"));
    }

    let required = TagList::if_match(headers).map(|list| match list {
        TagList::Any => Condition::Present,
        TagList::Tags(tags) => Condition::Matches(tags),
    });
    let excluded = TagList::if_none_match(headers).map(|list| match list {
        TagList::Any => Condition::Absent,
        TagList::Tags(tags) => Condition::NoneMatches(tags),
    });
    Ok(required.into_iter().chain(excluded).collect())
}

/// True for `*` or a non-empty list of entity tags.
fn is_well_formed(list: &str) -> bool {
    // A foreign tag may contain commas, so reduce each quoted part to one quote first.
    let outline = list.split('"').step_by(2).collect::<Vec<_>>().join("\"");
    let quotes = list.matches('"').count();
    let has_only_tags = outline.split(',').all(|item| matches!(item.trim(), "" | "\"" | "W/\""));
    list.trim() == "*" || (quotes > 0 && quotes.is_multiple_of(2) && has_only_tags)
}

/// The 412 response for a value with this tag, or for a missing value.
pub(super) fn precondition_failed(current: Option<ETag>) -> Problem {
    match current {
        Some(etag) => {
            Problem::new(Kind::PreconditionFailed, format!("the current ETag is \"{etag}\"")).with(ETAG, etag_header(etag))
        }
        None => Problem::new(Kind::PreconditionFailed, "there is no value").next("create one with If-None-Match: *"),
    }
}

/// The 412 response to a write whose condition is false. `current` is the tag of its target.
pub(super) fn condition_failed(condition: Option<&Condition>, current: Option<ETag>) -> Problem {
    let Some(text) = condition.and_then(Condition::field_test) else { return precondition_failed(current) };
    let problem = Problem::new(Kind::PreconditionFailed, format!("there is no document, or it does not meet `{text}`"));
    current.into_iter().fold(problem, |problem, etag| problem.with(ETAG, etag_header(etag)))
}

/// Rejects the preconditions of a request for several keys, which has no ETag.
pub(super) fn reject_preconditions(headers: &HeaderMap) -> Result<(), Problem> {
    // If-Modified-Since applies only to GET and HEAD (section 13.1.3).
    let conditions = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
    let Some(name) = conditions.iter().find(|name| headers.contains_key(*name)) else { return Ok(()) };
    Err(Problem::new(Kind::NoPreconditions, format!("{name} is not supported on requests for several keys; nothing was done")))
}

/// The result of evaluating a `Range` header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RangeSelection {
    /// The whole value.
    Whole,
    /// A byte range.
    Part(Range<u64>),
    /// The range is unsatisfiable.
    Unsatisfiable,
}

/// Evaluates `Range` for a value of `length` bytes. Malformed or multiple ranges select the whole value.
pub(super) fn select_range(headers: &HeaderMap, etag: ETag, length: u64) -> RangeSelection {
    let mut ranges = headers.get_all(RANGE).iter();
    let (Some(range), None) = (ranges.next(), ranges.next()) else { return RangeSelection::Whole };
    if headers.get(IF_RANGE).is_some_and(|validator| *validator != etag_header(etag)) {
        return RangeSelection::Whole;
    }
    range.to_str().ok().and_then(|text| parse_range(text, length)).unwrap_or(RangeSelection::Whole)
}

/// `None` unless `text` is one well-formed range of bytes.
pub(crate) fn parse_range(text: &str, length: u64) -> Option<RangeSelection> {
    let (unit, range) = text.split_once('=')?;
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return None;
    }

    let (first, last) = range.trim().split_once('-')?;
    let wanted = match (first.is_empty(), last.is_empty()) {
        (true, true) => return None,
        // A suffix of an empty value is satisfiable (section 14.1.1), but no `Content-Range` can describe it.
        (true, false) if length == 0 && parse_offset(last)? > 0 => return None,
        (true, false) => length.saturating_sub(parse_offset(last)?)..length,
        (false, true) => parse_offset(first)?..length,
        (false, false) => {
            let first = parse_offset(first)?;
            let last = parse_offset(last)?;
            if last < first {
                return None;
            }
            first..last.saturating_add(1).min(length)
        }
    };
    Some(if wanted.start < wanted.end { RangeSelection::Part(wanted) } else { RangeSelection::Unsatisfiable })
}

/// Parses decimal digits, saturating on overflow.
fn parse_offset(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// The 416 response for an unsatisfiable range.
pub(super) fn range_not_satisfiable(length: u64) -> Problem {
    let content_range = HeaderValue::try_from(format!("bytes */{length}")).unwrap_or(HeaderValue::from_static("bytes */0"));
    Problem::new(Kind::RangeNotSatisfiable, format!("the value has {length} bytes")).with(CONTENT_RANGE, content_range)
}

/// Joins repeated header lines into one list; `None` if the header is absent.
fn joined_header(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let lines: Vec<_> = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
    (!lines.is_empty()).then(|| lines.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Dot};

    fn tag() -> ETag {
        ETag::of(&[], false)
    }

    /// In the values, `@` stands for the digits of [`tag`].
    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_str(&value.replace('@', &tag().to_string())).unwrap());
        }
        headers
    }

    #[test]
    fn etag_depends_on_dots_and_last_writer_wins() {
        let dot = |counter| Dot { actor: Actor(7), counter };
        let tags =
            [ETag::of(&[dot(1)], false), ETag::of(&[dot(2)], false), ETag::of(&[dot(1), dot(2)], false), ETag::of(&[dot(1)], true)];
        assert_eq!(etag_header(tags[0]).len(), 34);
        for (index, tag) in tags.iter().enumerate() {
            assert_eq!(tags.iter().position(|other| other == tag), Some(index));
        }
    }

    #[test]
    fn read_preconditions_are_evaluated() {
        let precondition = |name, value| evaluate_preconditions(&headers(&[(name, value)]), Some(tag()));
        for known in ["\"@\"", "*", "W/\"@\"", "\"b\", \"@\"", "\"b\",W/\"@\""] {
            assert_eq!(precondition("if-none-match", known), Precondition::NotModified, "{known}");
        }
        for other in ["\"b\"", "@", "", "W/\"b\""] {
            assert_eq!(precondition("if-none-match", other), Precondition::Passed, "{other}");
        }
        assert_eq!(precondition("if-match", "\"@\""), Precondition::Passed);
        assert_eq!(precondition("if-match", "W/\"@\""), Precondition::Failed);
        assert_eq!(precondition("if-match", "\"b\""), Precondition::Failed);
        assert_eq!(evaluate_preconditions(&HeaderMap::new(), Some(tag())), Precondition::Passed);
    }

    #[test]
    fn single_ranges_apply_and_malformed_or_multiple_ranges_are_ignored() {
        let wanted = |range: &str| select_range(&headers(&[("range", range)]), tag(), 10);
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
        assert_eq!(parse_range("bytes=4294967296-", 1 << 40), Some(RangeSelection::Part(1 << 32..1 << 40)));
        assert_eq!(select_range(&headers(&[("range", "bytes=0-0")]), tag(), 0), RangeSelection::Unsatisfiable);
        assert_eq!(select_range(&headers(&[("range", "bytes=-5")]), tag(), 0), RangeSelection::Whole);
        assert_eq!(select_range(&headers(&[("range", "bytes=0-1"), ("range", "bytes=0-1")]), tag(), 10), RangeSelection::Whole);
    }

    #[test]
    fn if_range_mismatch_selects_the_whole_value() {
        let wanted = |validator| select_range(&headers(&[("range", "bytes=0-1"), ("if-range", validator)]), tag(), 10);
        assert_eq!(wanted("\"@\""), RangeSelection::Part(0..2));
        for other in ["\"b\"", "W/\"@\"", "Wed, 21 Oct 2015 07:28:00 GMT"] {
            assert_eq!(wanted(other), RangeSelection::Whole, "{other}");
        }
    }

    #[test]
    fn write_preconditions_become_conditions() {
        let conditions =
            |pairs: &[(&'static str, &str)]| write_conditions(&headers(pairs)).map_err(|problem| problem.status().as_u16());
        for (name, value, expected) in [
            ("if-match", "*", Condition::Present),
            ("if-match", r#""a,b", "@""#, Condition::Matches(vec![tag()])),
            ("if-match", r#"W/"@", @, "*", *"#, Condition::Matches(vec![])),
            ("if-match", "", Condition::Matches(vec![])),
            ("if-none-match", "*", Condition::Absent),
            ("if-none-match", r#""a,b",, W/"@""#, Condition::NoneMatches(vec![tag()])),
        ] {
            assert_eq!(conditions(&[(name, value)]), Ok(vec![expected]), "{name}: {value}");
        }
        for malformed in ["", ",", "@", "*, *", r#""@"#, r#""a" "@""#, r#""a", *"#, r#"w/"@""#] {
            assert_eq!(conditions(&[("if-none-match", malformed)]), Err(400), "{malformed}");
        }
        let date = ("if-unmodified-since", "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(conditions(&[]), Ok(vec![]));
        assert_eq!(conditions(&[date]), Err(501));
        assert_eq!(conditions(&[date, ("if-match", "*")]), Ok(vec![Condition::Present]));
    }

    #[test]
    fn batch_preconditions_are_rejected() {
        assert!(reject_preconditions(&headers(&[("range", "bytes=0-1")])).is_ok());
        for name in ["if-match", "if-none-match", "if-unmodified-since"] {
            assert!(reject_preconditions(&headers(&[(name, "*")])).is_err());
        }
    }
}
