//! The patterns of KEYS and SCAN. An input is a pattern, and after a line break a text.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::gateway::resp::glob::Pattern;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "globs",
        seeds: || [&b"user:*\nuser:1"[..], b"h[^a-c]l?o\nhello", b"\\*[\\]x]*a\n*]ba"].map(<[u8]>::to_vec).into(),
        dictionary: &[b"*", b"?", b"[", b"[^", b"]", b"-", b"\\", b"\n"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 64 * bytes + (64 << 10),
    }]
}

/// A match starts with the literal prefix, and a leading `*` loses none.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (source, text) = input.iter().position(|byte| *byte == b'\n').map_or((input, input), |at| (&input[..at], &input[at + 1..]));
    let class = outcome_class("glob", &[source.len(), source.iter().filter(|byte| **byte == b'[').count()]);
    let Some(pattern) = probe.decode(|| Pattern::new(source)).ok().filter(|pattern| pattern.matches(text)) else {
        return Ok(Outcome::Rejected(class));
    };
    let is_kept = Pattern::new(&[b"*", source].concat()).ok().is_none_or(|wider| wider.matches(&[b"x", text].concat()));
    if is_kept && text.starts_with(pattern.literal_prefix()) {
        Ok(Outcome::Accepted(class))
    } else {
        Err(format!("{} matches {} inconsistently", source.escape_ascii(), text.escape_ascii()))
    }
}
