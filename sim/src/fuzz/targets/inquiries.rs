//! The questions and answers that the Redis ports of peers exchange.

use super::super::corpus::from_hex;
use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::redis::reencode_inquiry;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "inquiries",
        seeds: || include_str!("../../../../tests/golden/inquiries.txt").lines().map(from_hex).collect(),
        dictionary: &[b"\xc0", b"\xc4\x00", b"\x90", b"\xdd\xff\xff\xff\xff"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // Each byte can be an empty element of a list that grows by doubling.
        memory_max: |bytes| 128 * bytes + (64 << 10),
    }]
}

/// The encoding of a decoded message decodes to the same message.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("inquiry", &[input.len()]);
    let Some(encoded) = probe.decode(|| reencode_inquiry(input)) else { return Ok(Outcome::Rejected(class)) };
    if reencode_inquiry(&encoded).as_ref() != Some(&encoded) {
        return Err(format!("{encoded:x} does not survive a round trip"));
    }
    Ok(Outcome::Accepted(class))
}
