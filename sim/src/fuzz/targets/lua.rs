//! The parts of scripts that henge parses itself: their patterns, long brackets, JSON and the formats of `struct`.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::redis::script::brackets::raise_levels;
use henge::unstable::redis::script::json_tokens::{Token, take_token};
use henge::unstable::redis::script::layout::Layout;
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
    let layouts = Target {
        name: "layouts",
        seeds: || [&b">!4 bi3xc10"[..], b"<HLdsBc0"].map(<[u8]>::to_vec).into(),
        dictionary: &[b"!", b"i", b"c", b"0", b"32", b"4294967296"],
        check: check_layout,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        memory_max: |bytes| 128 * bytes + (4 << 10),
    };
    let cjson = Target {
        name: "cjson",
        seeds: || [&br#"{"a":[-1.5e3,0x1.8p3,NaN,null,true]}"#[..], br#""a\n\u00e9\ud83d\ude00""#].map(<[u8]>::to_vec).into(),
        dictionary: &[b"\"", b"\\", b"\\u", b"\\ud800", b"0x", b"p", b"e-", b"inf", b"nan(", b"\0"],
        check: check_json,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        memory_max: |bytes| 128 * bytes + (4 << 10),
    };
    vec![patterns, brackets, layouts, cjson]
}

/// All strict JSON has tokens, and a strict string has the same contents as for serde_json.
fn check_json(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let mut rest = input;
    let all = std::iter::repeat_with(|| take_token(&mut rest)).take_while(|token| *token != Some(Token::End));
    let tokens = probe.decode(|| all.collect::<Option<Vec<_>>>());

    let agrees = match serde_json::from_slice(input) {
        Ok(serde_json::Value::String(text)) => tokens == Some(vec![Token::Text(text.into_bytes().into())]),
        Ok(_) => tokens.is_some(),
        Err(_) => true,
    };
    if !agrees {
        return Err(format!("{} has the tokens {tokens:?}", input.escape_ascii()));
    }

    let class = outcome_class("cjson", &[input.len(), rest.len()]);
    Ok(if tokens.is_some() { Outcome::Accepted(class) } else { Outcome::Rejected(class) })
}

/// No field can make an offset overflow, or need more padding than the largest integer.
fn check_layout(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let mut layout = Layout::new(input);
    let class = outcome_class("layout", &[input.len()]);
    let fields = probe.decode(|| std::iter::from_fn(|| layout.next_field().transpose()).collect::<Result<Vec<_>, _>>());
    let Ok(fields) = fields else { return Ok(Outcome::Rejected(class)) };

    match fields.iter().find(|field| field.size > u32::MAX as usize || !(1..=32).contains(&field.alignment)) {
        Some(field) => Err(format!("{} has {field:?}", input.escape_ascii())),
        None => Ok(Outcome::Accepted(class)),
    }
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
