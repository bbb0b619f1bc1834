//! The records of a serial database's journal.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use bytes::Bytes;
use henge::limits::RESP_COMMAND_BYTES_MAX;
use henge::unstable::Dataset;

/// A record that inserts two elements into the list `k`, and holds one.
const PUSH_AND_POP: &[u8] = b"\x03\x01\x92\x00\x92\x81\xa3Key\x92\xc4\x01k\x81\xa6Insert\x92\x00\x92\xc4\x01a\xc4\x01b\
    \x81\xa3Key\x92\xc4\x01k\x81\xa3Pop\x93\xa4Left\x01\x92\x00\x01";

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "journal",
        seeds: || vec![include_bytes!("../../../../tests/fixtures/journal-1/entry").to_vec(), PUSH_AND_POP.to_vec()],
        dictionary: &[b"\xa5Flush", b"\xa6Delete", b"\x81\xa3Key", b"\x81\xa6Remove", b"\x81\xa4Trim", b"\x90", b"\xc0", b"\xcf"],
        check,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        // A short patch can extend a string to its limit.
        memory_max: |bytes| 256 * bytes + 4 * RESP_COMMAND_BYTES_MAX,
    }]
}

/// Whatever dataset a record builds, its snapshot builds the same.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("record", &[input.len()]);
    let Ok(dataset) = probe.decode(|| Dataset::from_parts([Bytes::copy_from_slice(input)])) else {
        return Ok(Outcome::Rejected(class));
    };

    match Dataset::from_parts(dataset.to_parts(4 << 10)) {
        Ok(reloaded) if reloaded == dataset => Ok(Outcome::Accepted(class)),
        other => Err(format!("{dataset:?} is reloaded as {other:?}")),
    }
}
