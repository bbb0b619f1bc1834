//! The expected serial databases and function libraries of the fixture, as written by tests/fixtures/release-0.6.0/generate.py.

use super::contents::YEAR_3000_MS;
use crate::harness::assert_contains;
use crate::resp_client::Redis;
use crate::stored_data::release_0_2::contents::{STAGES, YEAR_2100_MS};
use crate::stored_data::release_0_5::serial as earlier;

const LIVE_FIELDS: &str = "expiring extended persisted replaced";

/// Checks every database and library through the serial port at this address, and appends to each journal.
pub async fn assert_all(address: &str) {
    let mut redis = Redis::connect(address).await;
    for stage in STAGES {
        assert_eq!(redis.call(&format!("FCALL {stage}_kept 0")).await, stage);
        assert_contains(&redis.call(&format!("FCALL {stage}_deleted 0")).await, &["not found"]);

        let expiries = redis.call(&format!("HPEXPIRETIME {stage}:fields FIELDS 5 {LIVE_FIELDS} expired")).await;
        assert_eq!(expiries, format!("[:{YEAR_2100_MS} :{YEAR_3000_MS} :-1 :-1 :-2]"), "{stage}");

        // This removes the hash, so that only the keys of 0.5.0 are left to count.
        let values = redis.call(&format!("HGETDEL {stage}:fields FIELDS 4 {LIVE_FIELDS}")).await;
        assert_eq!(values, "[11 2 3 5]", "{stage}");
    }
    earlier::assert_all(address).await;
}
