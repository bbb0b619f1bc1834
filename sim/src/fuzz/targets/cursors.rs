//! The cursors of the change feed, as consumers send them back.

use super::super::corpus::from_hex;
use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::changes::{CursorKey, Subject};
use std::sync::LazyLock;

static KEY: LazyLock<CursorKey> = LazyLock::new(|| CursorKey::new(&[7; 16]));
static ISSUED: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let lines = include_str!("../../../../tests/golden/cursors.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(from_hex).collect()
});

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "cursors",
        seeds: || ISSUED.clone(),
        dictionary: &[b"\x01", &[0; 16]],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 2 * bytes + (16 << 10),
    }]
}

/// Exactly the cursors that were issued open, and only for their own subject.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("cursor", &[input.len()]);
    let key = &*KEY;
    let was_issued = ISSUED.iter().any(|issued| issued == input);
    let opens = probe.decode(|| key.open(input, &Subject::Prefix("k".into())).is_ok());
    if opens != was_issued || key.open(input, &Subject::Key("k".into())).is_ok() {
        return Err("a cursor opens that was not issued for its subject, or the reverse".into());
    }
    Ok(if opens { Outcome::Accepted(class) } else { Outcome::Rejected(class) })
}
