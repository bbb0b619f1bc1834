//! The parts of scripts that henge parses itself: their patterns and long brackets.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::redis::script::brackets::raise_levels;
use henge::unstable::redis::script::pattern::{Capture, find};

pub(super) fn targets() -> Vec<Target> {
    let patterns = Target {
        name: "patterns",
        seeds: || [&b"(%a+):(%d*)()\nuser:12"[..], b"^%f[%w][^a-c]-%b()$\nxy(z)", b"(.)%1a?\naa"].map(<[u8]>::to_vec).into(),
        dictionary: &[b"%", b"%b", b"%f", b"%1", b"[", b"[^", b"]", b"(", b")", b"*", b"-", b"?", b"\n"],
        check: check_pattern,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        memory_max: |bytes| 32 * bytes + (4 << 10),
    };
    let brackets = Target {
        name: "brackets",
        seeds: || [&b"return [[ [[ ]=] ]], '[[' -- [[\n"[..], b"--[[ [[ ]] x = [=[ ]] ]=] .. \"\\\"\""].map(<[u8]>::to_vec).into(),
        dictionary: &[b"[[", b"]]", b"[=[", b"]=]", b"=", b"--", b"'", b"\"", b"\\", b"\n"],
        check: check_brackets,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        memory_max: |bytes| 32 * bytes + (4 << 10),
    };
    vec![patterns, brackets]
}

/// The rewrite only adds equal signs, and leaves nothing for a second one.
fn check_brackets(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let raised = probe.decode(|| raise_levels(input));
    let without_signs = |source: &[u8]| Vec::from_iter(source.iter().copied().filter(|byte| *byte != b'='));
    if without_signs(&raised) != without_signs(input) || raise_levels(&raised) != raised {
        return Err(format!("{} becomes {}", input.escape_ascii(), raised.escape_ascii()));
    }

    let class = outcome_class("brackets", &[input.len(), raised.len() - input.len()]);
    Ok(if raised == input { Outcome::Rejected(class) } else { Outcome::Accepted(class) })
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
        Capture::Unfinished => true,
    };
    if found.range.end <= subject.len() && found.captures.iter().all(is_inside) {
        Ok(Outcome::Accepted(class))
    } else {
        Err(format!("{} in {} gives {found:?}", pattern.escape_ascii(), subject.escape_ascii()))
    }
}
