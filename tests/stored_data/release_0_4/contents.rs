//! The expected contents of database 0 in the fixture, as written by tests/fixtures/release-0.4.0/generate.py.

use super::buckets::OBJECTS;
use crate::stored_data::release_0_2::contents::{Expected, GROUPS, STAGES, json};
use crate::stored_data::release_0_3::contents as earlier;
use henge::message::Value;
use henge::unstable::auth::{Grant, Rights};

/// The prefix with which a grant covers all of database 1.
const DATABASE_1: &[u8] = b"\xffhenge\x9c\x41\xe7\x0b\xd2\x58\xa6\x13\xf4\x8e\xdb\x01";

/// Every key that was ever written, with its state at the end of these stages.
pub fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
    let mut keys = earlier::keys(stages);

    // In this release, INCRBY and DECRBY in a block create counters.
    for (key, expected) in &mut keys {
        if let Expected::Value(Value::Bytes(digits)) = expected
            && (key.ends_with(":from") || key.ends_with(":to"))
        {
            *expected = Expected::Value(Value::Counter(digits.clone()));
        }
    }

    for stage in STAGES {
        let state = |expected| if stages.contains(&stage) { expected } else { Expected::Absent };
        for group in GROUPS {
            keys.extend(samples().map(|(name, expected)| (format!("{group}{stage}:{name}"), state(expected))));
        }

        keys.push((format!(".buckets/{stage}-tagged"), state(Expected::S3)));
        keys.extend(OBJECTS.map(|name| (format!("{stage}-tagged/{name}"), state(Expected::S3))));
    }
    keys
}

/// The live tokens, by name.
pub fn grants() -> Vec<(&'static str, Grant)> {
    let mut grants = earlier::grants();
    grants.push(("worker", Grant { rights: Rights::Write, prefixes: vec![DATABASE_1.into()] }));
    grants
}

/// A native client sees a sorted set as a JSON object.
fn samples() -> [(&'static str, Expected); 3] {
    let member = |number| format!(r#""member-{number:03}-{}":{}E-0"#, "x".repeat(20), if number == 1 { 1_000 } else { number });
    let members: Vec<String> = (1..150).map(member).collect();
    [
        ("database", Expected::Value(Value::Bytes("0".into()))),
        ("ranking", Expected::ExpiresIn2100(json(r#"{"ada":2.5E-0,"bob":2E-0,"last":-1E+0999}"#))),
        ("large-ranking", Expected::Value(json(&format!("{{{}}}", members.join(","))))),
    ]
}
