//! The snapshot files of Redis and Valkey.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::no_structure;
use henge::unstable::count_snapshot_keys;

const VALUE_BYTES_MAX: usize = 1 << 20;
const SEEDS: [&[u8]; 4] = [
    include_bytes!("../../../../tests/fixtures/rdb/redis-6.2.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/redis-8.8.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/redis-8.8-unsupported.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/valkey-9.1-unsupported.rdb"),
];

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "redis-snapshot",
        seeds: || SEEDS.map(<[u8]>::to_vec).into(),
        dictionary: &[b"\x80\x7f\xff\xff\xff", b"\x81", b"\xc3", b"\xf0", b"\xf3", b"\xf7", b"\xfc", b"\xff"],
        check,
        fix_up: clear_checksum,
        mutate_structure: no_structure,
        // A value is held in up to three forms while it is converted.
        memory_max: |_| 8 * VALUE_BYTES_MAX,
    }]
}

/// A checksum of zero is not verified.
#[expect(clippy::ptr_arg, reason = "the type of `Target::fix_up`")]
fn clear_checksum(input: &mut Vec<u8>) {
    let start = input.len().saturating_sub(8);
    input[start..].fill(0);
}

fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    Ok(match probe.decode(|| count_snapshot_keys(input, VALUE_BYTES_MAX as u64)) {
        Some(keys) => Outcome::Accepted(outcome_class("keys", &[keys, input.len()])),
        None => Outcome::Rejected(outcome_class("snapshot", &[input.len()])),
    })
}
