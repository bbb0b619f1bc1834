//! Lets `[[` appear inside a long string or comment. Redis accepts that, but the stock Lua 5.1 refuses it as nesting.

use memchr::memmem::find;

/// The start of the compiler's message.
pub(super) const NESTING_ERROR: &str = "nesting of [[";

/// Rewrites each `[[…]]` of a script as `[=[…]=]`, with enough signs that its text does not close it.
pub fn raise_levels(mut source: &[u8]) -> Vec<u8> {
    let mut raised = Vec::with_capacity(source.len());
    while !source.is_empty() {
        let (token, rest) = source.split_at(token_length(source).unwrap_or(source.len()));
        source = rest;

        match token.strip_prefix(b"[[").and_then(|rest| rest.strip_suffix(b"]]")) {
            Some(text) => {
                let longest_run = text.split(|byte| *byte != b'=').map(<[u8]>::len).max().unwrap_or(0);
                let signs = b"=".repeat(longest_run + 1);
                raised.extend([&b"["[..], &signs, b"[", text, b"]", &signs, b"]"].concat());
            }
            None => raised.extend(token),
        }
    }
    raised
}

/// The length of the string or comment at the start, or else 1. `None` if it does not end.
fn token_length(source: &[u8]) -> Option<usize> {
    if let Some(signs) = opening_signs(source) {
        let closing = [b"]", signs, b"]"].concat();
        return Some(find(source, &closing)? + closing.len());
    }

    match source {
        [b'-', b'-', rest @ ..] if opening_signs(rest).is_some() => Some(2),
        [b'-', b'-', ..] => memchr::memchr2(b'\n', b'\r', source),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while source.get(at)? != quote {
                at += if source[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => Some(1),
    }
}

/// The equal signs of the opening long bracket at the start, if there is one.
fn opening_signs(source: &[u8]) -> Option<&[u8]> {
    let rest = source.strip_prefix(b"[")?;
    let count = rest.iter().position(|byte| *byte != b'=')?;
    (rest[count] == b'[').then(|| &rest[..count])
}
