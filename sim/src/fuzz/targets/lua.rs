//! The parts of scripts that henge parses itself: their tokens, and their patterns.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::redis::script::dialect::translate;
use henge::unstable::redis::script::pattern::{Capture, find};

pub(super) fn targets() -> Vec<Target> {
    let scripts = Target {
        name: "scripts",
        seeds: || {
            [&b"return 'a\\.' .. 0x1f --[=[\n]=]"[..], b"local a <close> = [[1..2]]\nif a or 1e+3 then end"]
                .map(<[u8]>::to_vec)
                .into()
        },
        dictionary: &[b"..", b"--", b"[[", b"]]", b"[=[", b"\\", b"'", b"\"", b"\n", b"::", b"0x", b"e-", b"goto"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check: check_script,
        memory_max: |bytes| 32 * bytes + (4 << 10),
    };
    let patterns = Target {
        name: "patterns",
        seeds: || [&b"(%a+):(%d*)()\nuser:12"[..], b"^%f[%w][^a-c]-%b()$\nxy(z)", b"(.)%1a?\naa"].map(<[u8]>::to_vec).into(),
        dictionary: &[b"%", b"%b", b"%f", b"%1", b"[", b"[^", b"]", b"(", b")", b"*", b"-", b"?", b"\n"],
        check: check_pattern,
        ..scripts
    };
    vec![scripts, patterns]
}

/// No line moves, and no token is lost apart from backslashes.
fn check_script(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("script", &[input.len()]);
    let Ok(output) = probe.decode(|| translate(input)) else { return Ok(Outcome::Rejected(class)) };
    let lines = |source: &[u8]| source.split(|byte| *byte == b'\n').count();
    let mut rest = output.iter();
    if lines(input) == lines(&output) && input.iter().all(|byte| *byte == b'\\' || rest.any(|other| other == byte)) {
        Ok(Outcome::Accepted(class))
    } else {
        Err(format!("{} became {}", input.escape_ascii(), output.escape_ascii()))
    }
}

/// An input is a pattern, and after a line break a subject. A match is inside the subject, and its captures are inside it.
fn check_pattern(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (pattern, subject) =
        input.iter().position(|byte| *byte == b'\n').map_or((input, input), |at| (&input[..at], &input[at + 1..]));
    let class = outcome_class("pattern", &[pattern.len(), subject.len()]);
    let Ok(Some(found)) = probe.decode(|| find(subject, pattern, 0, 100_000)) else { return Ok(Outcome::Rejected(class)) };
    let is_inside = |capture: &Capture| match capture {
        Capture::Text(range) => found.range.start <= range.start && range.start <= range.end && range.end <= found.range.end,
        Capture::Position(at) => (found.range.start..=found.range.end).contains(at),
    };
    if found.range.end <= subject.len() && found.captures.iter().all(is_inside) {
        Ok(Outcome::Accepted(class))
    } else {
        Err(format!("{} in {} gives {found:?}", pattern.escape_ascii(), subject.escape_ascii()))
    }
}
