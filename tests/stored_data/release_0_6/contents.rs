//! The expected contents of database 0 in the fixture, as written by tests/fixtures/release-0.6.0/generate.py.

use super::buckets::OBJECTS;
use crate::resp_client::Redis;
use crate::stored_data::release_0_2::contents::{Expected, GROUPS, STAGES};
use crate::stored_data::release_0_4::contents as earlier;
use henge::message::Value;

pub const YEAR_3000_MS: u64 = 32_503_680_000_000;

/// Every key that was ever written, with its state at the end of these stages.
pub fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
    let mut keys = earlier::keys(stages);
    for stage in STAGES {
        let state = |expected| if stages.contains(&stage) { expected } else { Expected::Absent };
        for group in GROUPS {
            keys.push((format!("{group}{stage}:long-ttl"), state(Expected::ExpiresAfter2100(Value::Bytes("lasting".into())))));
        }

        keys.push((format!(".buckets/{stage}-named"), state(Expected::S3)));
        keys.extend(OBJECTS.map(|name| (format!("{stage}-named/{name}"), state(Expected::S3))));
    }
    keys
}

/// Checks the exact expiries above 100 years, through the sharded port at this address.
pub async fn assert_long_ttls(address: &str) {
    let mut redis = Redis::connect(address).await;
    for key in GROUPS.iter().flat_map(|group| STAGES.map(|stage| format!("{group}{stage}:long-ttl"))) {
        assert_eq!(redis.call(&format!("PEXPIRETIME {key}")).await, format!(":{YEAR_3000_MS}"), "{key}");
    }
}
