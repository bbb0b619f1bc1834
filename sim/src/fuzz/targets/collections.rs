//! The path of a read that samples a collection.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::unstable::vclock::{Path, Selection};

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "samples",
        seeds: || lines("\\*[]\n\\*[\"a\"]\n\\*[\"a.b\",\"\\\\e\",\"\\u0000\\u0001\",\"größe\"]"),
        dictionary: &[b"\\*", b"\"", b",\"\"", b"[", b"]", b"\\u0000", b"\\ud800"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 2_048 + 128 * bytes,
    }]
}

/// No sample is also a path, since both travel in the same field.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let class = outcome_class("sample", &[text.len(), text.matches('"').count(), text.matches('\\').count()]);

    match probe.decode(|| Selection::parse_sample(&text)) {
        Some(_) if Path::parse(&text).is_ok() => Err(format!("{text:?} is also a path")),
        Some(Ok(sample)) if !sample.is_sample() => Err(format!("{text:?} was accepted as {sample:?}")),
        Some(Ok(_)) => Ok(Outcome::Accepted(class)),
        Some(Err(_)) | None => Ok(Outcome::Rejected(class)),
    }
}
