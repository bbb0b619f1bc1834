//! The paths of JSON.GET, JSON.SET and JSON.DEL.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::unstable::gateway::resp::json_path::JsonPath;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "json-paths",
        seeds: || lines("$\n.\na.b\n$.a[0]['b'][\"c\\u00e9\"]"),
        dictionary: &[b"$", b".", b"..", b"[", b"]", b"[\"", b"\"]", b"['", b"\\", b"*", b"-1"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 16 * bytes + (64 << 10),
    }]
}

/// An accepted path is the same when it is spelled with quoted names.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let brackets = input.iter().filter(|byte| **byte == b'[').count();
    let Ok(JsonPath { path, .. }) = probe.decode(|| JsonPath::parse(input)) else {
        return Ok(Outcome::Rejected(outcome_class("json-path", &[input.len(), brackets])));
    };
    let escape = |name: &str| name.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
    let quoted: String = path.segments().map(|name| format!("[\"{}\"]", escape(&name))).collect();
    match JsonPath::parse(quoted.as_bytes()) {
        Ok(again) if again.path == path => Ok(Outcome::Accepted(outcome_class("json-path", &[path.depth(), brackets]))),
        other => Err(format!("{path:?} became {other:?}")),
    }
}
