//! The documents of JSON.SET, whose numbers are escaped if they are spelled like the scores of a sorted set.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use bytes::Bytes;
use henge::unstable::vclock::{escape_scores, unescape_scores};
use serde_json::Value;

const DOCUMENTS: &str = r#"1E-0
{"a":1.5E-0,"b":-2E-00,"1E-0":"\"1E-0"}
[0E+999,"\\",3E-0,1e-0,2E-05]"#;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "score-escapes",
        seeds: || lines(DOCUMENTS),
        dictionary: &[b"E", b"E-0", b"E+999", b"0", b"\"", b"\\", b",1E-0"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // An offset for every three bytes, and two copies.
        memory_max: |bytes| 256 + 16 * bytes,
    }]
}

/// Any text is restored exactly, and valid JSON keeps its value while it is escaped.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let json = Bytes::copy_from_slice(input);
    let escaped = probe.decode(|| escape_scores(json));
    if unescape_scores(escaped.clone()) != input {
        return Err(format!("{} is not restored", escaped.escape_ascii()));
    }

    let class = outcome_class("escapes", &[escaped.len() - input.len()]);
    let Ok(value) = serde_json::from_slice::<Value>(input) else { return Ok(Outcome::Rejected(class)) };
    if serde_json::from_slice::<Value>(&escaped).ok() != Some(value) {
        return Err(format!("{} has another value", escaped.escape_ascii()));
    }
    Ok(Outcome::Accepted(class))
}
