//! The expected contents of the fixture, as written by tests/fixtures/release-0.3.0/generate.py.

use super::buckets::OBJECTS;
use crate::stored_data::release_0_2::contents::{self as earlier, Expected, GROUPS, STAGES, json, large_hash};
use henge::message::Value;
use henge::unstable::auth::{Grant, Rights};

/// Every key that was ever written, with its state at the end of these stages.
pub fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
    let mut keys = earlier::keys(stages);
    keys.push((".buckets/public".into(), Expected::S3));

    for stage in STAGES {
        let state = |expected| if stages.contains(&stage) { expected } else { Expected::Absent };
        for group in GROUPS {
            keys.extend(samples().map(|(name, expected)| (format!("{group}{stage}:{name}"), state(expected))));
        }

        keys.push((format!(".buckets/{stage}"), state(Expected::S3)));
        keys.extend(OBJECTS.map(|object| (format!("{stage}/{}", object.name), state(Expected::S3))));
        keys.push((format!("{stage}/deleted"), Expected::Absent));
    }
    keys
}

/// The live tokens, by name.
pub fn grants() -> Vec<(&'static str, Grant)> {
    let mut grants = earlier::grants();
    grants.push(("uploader", Grant::of(Rights::Write)));
    grants.push(("viewer", Grant { rights: Rights::Read, prefixes: vec!["base/".into()] }));
    grants
}

/// Each counter was 120 when its first TTL ended. All but the first then got 3 more, and a second window began with 1.
fn samples() -> [(&'static str, Expected); 8] {
    let counter = |digits: &'static str| Value::Counter(digits.into());
    let inherited = || json(r#"{"first":1,"inherited":1}"#);
    [
        ("counter-expired", Expected::Absent),
        ("counter-restarted", Expected::Value(counter("3"))),
        ("counter-second-window", Expected::ExpiresIn2100(counter("4"))),
        ("counter-extended", Expected::ExpiresIn2100(counter("123"))),
        ("counter-persisted", Expected::Value(counter("123"))),
        ("inherited-permanent", Expected::Value(inherited())),
        ("inherited-extended", Expected::ExpiresIn2100(inherited())),
        ("patched", large_hash(true)),
    ]
}
