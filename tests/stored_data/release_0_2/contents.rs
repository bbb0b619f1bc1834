//! The expected contents of the fixture, as written by tests/fixtures/release_files.py. Those of later releases include them.

use crate::harness::conflict;
use henge::message::{Found, Members, Typed, Value};
use henge::unstable::auth::{Grant, Rights};

/// One hash tag for each of the four partitions.
pub const GROUPS: [&str; 4] = ["{0}", "{1}", "{6}", "{2}"];
pub const STAGES: [&str; 2] = ["base", "log"];
pub const YEAR_2100_MS: u64 = 4_102_444_800_000;
const DOCUMENT: &str =
    r#"{"empty":{},"home":{"city":"Oslo"},"n":[1.0,-0,1e400,123456789012345678901234567890.10],"name":"Zoë","visits":5}"#;

#[derive(Debug)]
pub enum Expected {
    Absent,
    Value(Value),
    ExpiresIn2100(Value),
    ExpiresAfter2100(Value),
    Siblings {
        rest: Option<Value>,
        path: &'static str,
        values: [&'static str; 2],
    },
    Object,
    /// A bucket or one of its objects, whose contents are checked through S3.
    S3,
}

/// The bytes of each large object.
pub fn object() -> Vec<u8> {
    (0..70).flat_map(|byte| [byte; 16_384]).collect()
}

/// Every key that was ever written, with its state at the end of these stages.
pub fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
    let is_final = stages.contains(&"log");
    let mut keys = Vec::new();
    for group in GROUPS {
        for stage in STAGES {
            let state = |expected| if stages.contains(&stage) { expected } else { Expected::Absent };
            keys.extend(samples().into_iter().map(|(name, expected)| (format!("{group}{stage}:{name}"), state(expected))));
        }
        keys.push((format!("{group}overwritten-later"), bytes(if is_final { "new" } else { "old" })));
        keys.push((format!("{group}deleted-later"), if is_final { Expected::Absent } else { bytes("old") }));
        keys.push((format!("{group}changed-later"), large_hash(is_final)));
    }
    keys.extend((0..120).map(|number| (format!("filler:{number:03}:{}", "x".repeat(3_000)), bytes(&number.to_string()))));
    keys
}

/// The live tokens, by name.
pub fn grants() -> Vec<(&'static str, Grant)> {
    let shop = Grant { rights: Rights::Write, prefixes: vec!["cart:".into(), "order:".into()] };
    vec![("admin", Grant::of(Rights::Admin)), ("reader", Grant::of(Rights::Read)), ("shop", shop)]
}

fn samples() -> Vec<(&'static str, Expected)> {
    let members = (1..=150).map(|number| format!("member-{number:03}-{}", "x".repeat(20)));
    vec![
        ("bytes", Expected::Value(Value::Bytes((0..=255).collect()))),
        ("typed", Expected::Value(Value::Typed(Typed::new("image/png", b"\x89PNG").unwrap()))),
        ("document", Expected::Value(json(DOCUMENT))),
        ("siblings", Expected::Siblings { rest: None, path: "", values: ["left", "right"] }),
        ("field-siblings", Expected::Siblings { rest: Some(json(r#"{"b":0}"#)), path: "a", values: ["1", "2"] }),
        ("counter", Expected::ExpiresIn2100(Value::Counter("42".into()))),
        ("set", Expected::Value(Value::Set(Members::new([&b"kept"[..], b"\xff\0"])))),
        ("large-set", Expected::Value(Value::Set(Members::new(members)))),
        ("hash", Expected::Value(json(r#"{"count":"7","name":"Ada"}"#))),
        ("large-hash", large_hash(true)),
        ("ttl", Expected::ExpiresAfter2100(Value::Bytes("session".into()))),
        ("lock", bytes("bob")),
        ("from", bytes("-5")),
        ("to", bytes("5")),
        ("object", Expected::Object),
        ("deleted", Expected::Absent),
    ]
}

/// The changes remove field 0, replace field 1 and add field 150.
pub fn large_hash(is_changed: bool) -> Expected {
    let field = |number| format!(r#""field-{number:03}":"{}""#, if is_changed && number == 1 { "y" } else { "x" }.repeat(20));
    let fields: Vec<String> = if is_changed { 1..151 } else { 0..150 }.map(field).collect();
    Expected::Value(json(&format!("{{{}}}", fields.join(","))))
}

pub fn bytes(text: &str) -> Expected {
    Expected::Value(Value::Bytes(text.to_string().into()))
}

pub fn json(text: &str) -> Value {
    Value::Json(text.to_string().into())
}

impl Expected {
    pub fn assert(&self, key: &str, found: Option<Found>) {
        let Some(found) = found else { return assert!(matches!(self, Expected::Absent), "{key} is missing") };
        assert_eq!(found.conflicts.len(), usize::from(matches!(self, Expected::Siblings { .. })), "{key}");
        let (actual, expiry_ms) = (found.value.as_ref(), found.expiry_ms);
        match self {
            Expected::Absent => panic!("{key} exists: {found:?}"),
            Expected::Value(value) => assert_eq!((actual, expiry_ms), (Some(value), 0), "{key}"),
            Expected::ExpiresIn2100(value) => assert_eq!((actual, expiry_ms), (Some(value), YEAR_2100_MS), "{key}"),
            Expected::ExpiresAfter2100(value) => assert_eq!((actual, expiry_ms > YEAR_2100_MS), (Some(value), true), "{key}"),
            Expected::Siblings { rest, path, values } => {
                assert_eq!((actual, expiry_ms), (rest.as_ref(), 0), "{key}");
                assert_eq!(conflict(&found, path), values, "{key}");
            }
            Expected::S3 => assert_eq!((actual.is_some(), expiry_ms), (true, 0), "{key}"),
            Expected::Object => panic!("{key} must be read as a stream"),
        }
    }
}
