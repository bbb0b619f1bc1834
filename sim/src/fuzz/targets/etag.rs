//! The text form of entity tags.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::ETag;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "etags",
        seeds: || lines("000102030405060708090a0b0c0d0e0f\n\"ffffffffffffffffffffffffffffffff\""),
        dictionary: &[b"\"", b"+", b"W/", b"F", b"0"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |_| 0,
    }]
}

/// Apart from its quotes, a tag has one spelling.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let class = outcome_class("etag", &[text.len(), text.matches('"').count(), text.matches('0').count()]);
    match probe.decode(|| text.parse::<ETag>()) {
        Ok(etag) if text == etag.to_string() || text == format!("\"{etag}\"") => Ok(Outcome::Accepted(class)),
        Ok(etag) => Err(format!("{text:?} was accepted as {etag}")),
        Err(_) => Ok(Outcome::Rejected(class)),
    }
}
