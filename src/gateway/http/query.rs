//! Query string parsing.

use super::key_path::check_escapes;
use super::problem::{Kind, Problem};
use crate::base::query_string;
use crate::limits::{REPLICAS_MAX, REQUEST_DEADLINE_MS_MAX, TTL_MS_MAX};
use crate::message::{Condition, Expiry, Quorum};
use crate::ops::{Consistency, Filter, Projection, Read};
use crate::vclock::Path;
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

/// The conditions of a query, and those of a write. Only these parameters may be given more than once.
pub(super) const WHERE: &str = "where";
pub(super) const IF: &str = "if";

pub(super) const CONDITION_USAGE: &str =
    r#"write a path, an operator and a JSON value, as in total>=100, status="open", tags has "bug" or closed missing"#;

/// A parsed query string without unknown or duplicate parameters.
#[derive(Debug)]
pub(super) struct Query {
    pairs: Vec<(String, Option<Vec<u8>>)>,
}

impl Query {
    /// Parses a query string, accepting only the `known` parameters.
    pub(super) fn parse(text: Option<&str>, known: &[&str]) -> Result<Query, Problem> {
        let mut pairs: Vec<(String, Option<Vec<u8>>)> = Vec::new();
        for (name, value) in query_string::pairs(text.unwrap_or_default()) {
            let name = decode(name).map(|name| String::from_utf8_lossy(&name).into_owned())?;

            if !known.contains(&name.as_str()) {
                let next = match known {
                    [] => "omit the query string".to_string(),
                    known => format!("supported parameters: {}", known.join(", ")),
                };
                return Err(bad_query(format!("unknown query parameter {name:?}")).next(next));
            }
            if name != WHERE && name != IF && pairs.iter().any(|(other, _)| *other == name) {
                return Err(bad_query(format!("{name} is given twice")).next("give it once"));
            }

            pairs.push((name, value.map(decode).transpose()?));
        }
        Ok(Query { pairs })
    }

    /// A read of this key with the options of the query string.
    pub(super) fn read_of(&self, key: Bytes) -> Result<Read, Problem> {
        let mut read = Read { wants_context: true, ..Read::of(key) };
        read.set_quorum(self.quorum("r")?);
        read.last_writer_wins = self.flag("lww")?;
        read.deadline_ms = self.deadline_ms()?;

        for (name, consistency) in [("strict", Consistency::Strict), ("linearizable", Consistency::Linearizable)] {
            if self.flag(name)? {
                read.require(consistency);
            }
        }
        Ok(read)
    }

    /// A parameter's decoded bytes; empty if absent.
    pub(super) fn bytes(&self, name: &str) -> Vec<u8> {
        self.find(name).and_then(|value| value.clone()).unwrap_or_default()
    }

    /// The conditions of the `where` parameters, and the `order`.
    pub(super) fn filter(&self) -> Result<Filter, Problem> {
        let mut filter = Filter::of(self.texts(WHERE)?).map_err(bad_condition)?;
        if let Some(text) = self.text("order") {
            filter.order_by(Path::parse(&text).map_err(|_| self.invalid_value("order", &text, "a dotted path"))?);
        }
        Ok(filter)
    }

    /// The conditions of the `if` parameters.
    pub(super) fn field_tests(&self) -> Result<Vec<Condition>, Problem> {
        let texts = self.texts(IF)?;
        Filter::of(texts.iter().copied()).map_err(bad_condition)?;
        Ok(texts.into_iter().map(|text| Condition::Meets(text.to_string())).collect())
    }

    /// The values of a parameter with conditions.
    fn texts(&self, name: &str) -> Result<Vec<&str>, Problem> {
        let values = self.pairs.iter().filter(|(given, _)| given == name).map(|(_, value)| value.as_deref().unwrap_or_default());
        let text = |(number, value)| {
            str::from_utf8(value).map_err(|error| bad_condition(format!("condition {number} is invalid: {error}")))
        };
        (1..).zip(values).map(text).collect()
    }

    /// The part of each value that `fields` and `values` ask for.
    pub(super) fn projection(&self) -> Result<Projection, Problem> {
        let wants_values = self.flag("values")? || self.flag("siblings")?;
        let Some(text) = self.text("fields") else { return Ok(if wants_values { Projection::Whole } else { Projection::Nothing }) };
        Projection::of(text.split(',').map(str::trim))
            .map_err(|reason| bad_query(format!("fields is invalid: {reason}")).next("give dotted paths, separated by commas"))
    }

    /// The query string without these parameters. Each of the others comes after an ampersand.
    pub(super) fn encode_without(&self, omitted: &[&str]) -> String {
        let kept = self.pairs.iter().filter(|(name, _)| !omitted.contains(&name.as_str()));
        let encode = |(name, value): &(String, Option<Vec<u8>>)| match value {
            Some(value) => format!("&{name}={}", percent_encode(value, NON_ALPHANUMERIC)),
            None => format!("&{name}"),
        };
        kept.map(encode).collect()
    }

    /// The decoded bytes of a parameter that must be present, but may be empty.
    pub(super) fn required_bytes(&self, name: &str) -> Result<Vec<u8>, Problem> {
        match self.find(name) {
            Some(value) => Ok(value.clone().unwrap_or_default()),
            None => Err(bad_query(format!("the parameter {name} is missing")).next("add it to the query string")),
        }
    }

    /// Parses R or W.
    pub(super) fn quorum(&self, name: &str) -> Result<Quorum, Problem> {
        let Some(text) = self.text(name) else { return Ok(Quorum::Default) };
        match (text.as_str(), digits(&text)) {
            ("one", _) => Ok(Quorum::Exactly(1)),
            ("quorum", _) => Ok(Quorum::Default),
            ("all", _) => Ok(Quorum::All),
            (_, Some(count @ 1..)) if count <= u64::from(REPLICAS_MAX) => Ok(Quorum::Exactly(count as u8)),
            _ => Err(self.invalid_value(name, &text, &format!("one, quorum, all, or a number from 1 to {REPLICAS_MAX}"))),
        }
    }

    /// Parses a boolean parameter. A name without a value is true.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.find(name) {
            None => Ok(false),
            Some(None) => Ok(true),
            Some(Some(value)) => match value.as_slice() {
                b"" | b"1" | b"true" => Ok(true),
                b"0" | b"false" => Ok(false),
                other => {
                    Err(self.invalid_value(name, &String::from_utf8_lossy(other), "true or false, or give it without a value"))
                }
            },
        }
    }

    /// The `ttl` parameter, if present: a number of seconds, `keep` or `never`.
    pub(super) fn expiry(&self) -> Result<Option<Expiry>, Problem> {
        Ok(match self.text("ttl").as_deref() {
            Some("keep") => Some(Expiry::Keep),
            Some("never") => Some(Expiry::Never),
            _ => {
                let seconds = self.number("ttl", 1, TTL_MS_MAX / 1_000, "keep, never, or a number of seconds")?;
                seconds.map(|seconds| Expiry::After(seconds * 1_000))
            }
        })
    }

    /// The `expire` parameter, if present: a number of seconds, or `never`.
    pub(super) fn key_expiry(&self) -> Result<Option<Expiry>, Problem> {
        let Some(text) = self.text("expire") else { return Ok(None) };
        if self.find("ttl").is_some() {
            return Err(bad_query("expire and ttl exclude each other").next("omit ttl: the patched values expire with the key"));
        }
        if text == "never" {
            return Ok(Some(Expiry::Never));
        }

        let seconds = self.number("expire", 1, TTL_MS_MAX / 1_000, "never, or a number of seconds")?;
        Ok(seconds.map(|seconds| Expiry::After(seconds * 1_000)))
    }

    /// The request timeout in milliseconds; 0 for the default.
    pub(super) fn deadline_ms(&self) -> Result<u32, Problem> {
        Ok(self.number("deadline", 1, REQUEST_DEADLINE_MS_MAX, "a number of milliseconds")?.unwrap_or(0) as u32)
    }

    /// Parses an integer in `min..=max`.
    pub(super) fn number(&self, name: &str, min: u64, max: u64, description: &str) -> Result<Option<u64>, Problem> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match digits(&text) {
            Some(number) if (min..=max).contains(&number) => Ok(Some(number)),
            _ => Err(self.invalid_value(name, &text, &format!("{description} from {min} to {max}"))),
        }
    }

    fn find(&self, name: &str) -> Option<&Option<Vec<u8>>> {
        self.pairs.iter().find(|(given, _)| given == name).map(|(_, value)| value)
    }

    /// A parameter as text, if present.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.find(name).map(|value| String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned())
    }

    fn invalid_value(&self, name: &str, text: &str, expected: &str) -> Problem {
        bad_query(format!("{name} cannot be {text:?}")).next(format!("{name} must be {expected}"))
    }
}

/// Parses decimal digits, rejecting signs and spaces.
fn digits(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    check_escapes(text).map_err(|error| bad_query(error.to_string()))?;
    Ok(query_string::decode(text))
}

fn bad_condition(reason: String) -> Problem {
    bad_query(reason).next(CONDITION_USAGE)
}

fn bad_query(detail: impl Into<String>) -> Problem {
    Problem::new(Kind::BadQuery, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Result<Query, Problem> {
        Query::parse(Some(text), &["r", "lww", "ttl", "deadline", "prefix"])
    }

    #[test]
    fn parameters_are_parsed_or_defaulted() {
        let read = query("r=all&lww&ttl=60&deadline=500&prefix=a%2Fb+%FF").unwrap();
        assert_eq!(read.quorum("r").unwrap(), Quorum::All);
        assert!(read.flag("lww").unwrap());
        assert_eq!((read.expiry().unwrap(), read.deadline_ms().unwrap()), (Some(Expiry::After(60_000)), 500));
        assert_eq!(read.bytes("prefix"), b"a/b \xff");
        let none = Query::parse(None, &[]).unwrap();
        assert_eq!(none.quorum("r").unwrap(), Quorum::Default);
        assert!(!none.flag("lww").unwrap() && none.expiry().unwrap().is_none() && none.bytes("prefix").is_empty());
        for (r, expected) in [("one", Quorum::Exactly(1)), ("quorum", Quorum::Default), ("3", Quorum::Exactly(3))] {
            assert_eq!(query(&format!("r={r}")).unwrap().quorum("r").unwrap(), expected);
        }
    }

    #[test]
    fn unknown_duplicate_and_malformed_parameters_are_rejected() {
        for invalid in ["x=1", "w=2", "r=1&r=2", "prefix=%", "%zz=1", "R=1"] {
            assert!(query(invalid).is_err(), "{invalid}");
        }
        assert!(query("&&r=1&").is_ok());
    }

    #[test]
    fn a_bad_value_is_refused() {
        for r in ["0", "8", "256", "-1", "+1", "two", "", "1.0", " 1"] {
            assert!(query(&format!("r={}", r.replace('+', "%2B"))).unwrap().quorum("r").is_err(), "{r:?}");
        }
        assert!(query("lww=yes").unwrap().flag("lww").is_err());
        assert!(!query("lww=false").unwrap().flag("lww").unwrap());
        for ttl in ["0", "", "-1", "1s", "99999999999999999999", "252288000001"] {
            assert!(query(&format!("ttl={ttl}")).unwrap().expiry().is_err(), "{ttl}");
        }
        assert!(query("ttl=252288000000").unwrap().expiry().is_ok());
        assert!(query("deadline=60001").unwrap().deadline_ms().is_err());
    }
}
