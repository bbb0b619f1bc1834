//! The `TOKENS` file.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::frames::{DICTIONARY, list_memory_max};
use super::no_structure;
use henge::unstable::auth::TokenTable;
use twox_hash::XxHash3_64;

/// The magic and version, then the checksum.
const CHECKSUM: std::ops::Range<usize> = 5..13;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "token-file",
        seeds: || vec![include_bytes!("../../../../tests/fixtures/tokens-1/TOKENS").to_vec(), TokenTable::default().encode()],
        dictionary: DICTIONARY,
        fix_up,
        mutate_structure: no_structure,
        check,
        // Serde reserves up to 1 MiB for a list, whatever the input's length.
        memory_max: |bytes| (1 << 20) + list_memory_max(bytes),
    }]
}

#[allow(clippy::ptr_arg, reason = "the signature of all fix-ups")]
fn fix_up(file: &mut Vec<u8>) {
    if let Some(body) = file.get(CHECKSUM.end..) {
        let checksum = XxHash3_64::oneshot(body);
        file[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    }
}

/// An accepted table round-trips, and arrives whole at a new peer.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("tokens", &[input.len()]);
    let Ok(Some(table)) = probe.decode(|| TokenTable::decode(input)) else { return Ok(Outcome::Rejected(class)) };
    let mut copy = TokenTable::default();
    copy.merge(&table);
    match TokenTable::decode(&copy.encode()) {
        Ok(Some(decoded)) if decoded == table => Ok(Outcome::Accepted(class)),
        other => Err(format!("{table:?} became {other:?}")),
    }
}
