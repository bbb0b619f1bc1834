//! Rewrites a script in Redis's dialect, Lua 5.1, so that it means the same in Lua 5.4. Only tokens change, and no line moves.
//!
//! Lua 5.1 is no longer maintained, and its parser has known memory errors. The differences in the libraries are in `prelude.lua`.

use crate::limits::RESP_SCRIPT_BRANCHES_MAX;

/// Names the operand that formats numbers in a concatenation. The variable to be closed keeps `return f()` from being a tail call,
/// which would lose the line of an error in `f`.
const PREFIX: &[u8] = b"local JOIN_, _ <close> = ...; ";

/// Why a script is not compiled.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum DialectError {
    /// The compiler takes time quadratic in their number.
    #[error("the script has more than {RESP_SCRIPT_BRANCHES_MAX} of 'and', 'or', 'elseif' and 'break'")]
    TooManyBranches,
    /// The same holds for labels, which Lua 5.1 lacks.
    #[error("unexpected symbol near '::'")]
    Label,
    /// Lua 5.4 or the rewrite gives this name a meaning.
    #[error("'{0}' is a reserved name: rename it, or write a field as ['{0}']")]
    Reserved(String),
}

/// Returns the source for Lua 5.4. Other syntax errors are left to its compiler.
pub fn translate(mut source: &[u8]) -> Result<Vec<u8>, DialectError> {
    let (mut out, mut branches, mut follows_less_than) = (PREFIX.to_vec(), 0, false);
    while let [first, rest @ ..] = source {
        let is_trivia = source.starts_with(b"--") || matches!(first, b' ' | b'\t'..=b'\r');
        let length = match (first, rest) {
            (b'-', [b'-', comment @ ..]) => {
                let line = || comment.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(comment.len());
                copy(&source[..2 + long_bracket(comment).unwrap_or_else(line)], &mut out)
            }
            (b'[', _) => copy(&source[..long_bracket(source).unwrap_or(1)], &mut out),
            (b'"' | b'\'', _) => string(source, &mut out),
            (b'.', [b'.', b'.', ..]) => copy(b"...", &mut out),
            (b'.', [b'.', ..]) => {
                out.extend_from_slice(b" .. JOIN_ .. ");
                2
            }
            (b':', [b':', ..]) => return Err(DialectError::Label),
            (b'0'..=b'9', _) | (b'.', [b'0'..=b'9', ..]) => number(source, &mut out),
            (b'a'..=b'z' | b'A'..=b'Z' | b'_', _) => {
                let name = &source[..source.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count()];
                branches += usize::from(matches!(name, b"and" | b"or" | b"elseif" | b"break"));
                match name {
                    // As an attribute it would run code while an error unwinds. In parentheses it is only a name.
                    b"close" if follows_less_than => out.extend_from_slice(b"(close)"),
                    b"goto" | b"_ENV" | b"JOIN_" => return Err(DialectError::Reserved(name.escape_ascii().to_string())),
                    _ => out.extend_from_slice(name),
                }
                name.len()
            }
            _ => copy(&source[..1], &mut out),
        };
        follows_less_than = *first == b'<' || (follows_less_than && is_trivia);
        source = &source[length..];
    }
    if branches > RESP_SCRIPT_BRANCHES_MAX { Err(DialectError::TooManyBranches) } else { Ok(out) }
}

fn copy(token: &[u8], out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(token);
    token.len()
}

/// The length of the `[[…]]` or `[=[…]=]` that starts here, or of all the rest if it is not closed.
fn long_bracket(source: &[u8]) -> Option<usize> {
    let level = source.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let contents = source[1 + level..].strip_prefix(b"[")?;
    let close = [&b"]"[..], &source[1..=level], b"]"].concat();
    Some(memchr::memmem::find(contents, &close).map_or(source.len(), |at| at + 2 * close.len()))
}

/// Copies a quoted string. In Lua 5.1 an unknown escape stands for its character, and `\x`, `\u` and `\z` are unknown.
fn string(source: &[u8], out: &mut Vec<u8>) -> usize {
    let mut at = copy(&source[..1], out);
    loop {
        match source[at..] {
            [] => return at,
            [b'\\', b'a' | b'b' | b'f' | b'n' | b'r' | b't' | b'v' | b'0'..=b'9' | b'\\' | b'"' | b'\'' | b'\n' | b'\r', ..] => {
                at += copy(&source[at..at + 2], out);
            }
            [b'\\', ..] => at += 1,
            [byte, ..] if byte == source[0] => return at + copy(&[byte], out),
            [byte, ..] => at += copy(&[byte], out),
        }
    }
}

/// Copies a numeral, as a float.
fn number(source: &[u8], out: &mut Vec<u8>) -> usize {
    let is_hex = matches!(source, [b'0', b'x' | b'X', ..]);
    let exponents: &[u8] = if is_hex { b"pP" } else { b"eE" };
    let continues = |pair: &&[u8]| {
        pair[1].is_ascii_alphanumeric() || b"._".contains(&pair[1]) || (b"+-".contains(&pair[1]) && exponents.contains(&pair[0]))
    };
    let numeral = &source[..1 + source.windows(2).take_while(continues).count()];
    out.extend_from_slice(numeral);
    if numeral.iter().all(u8::is_ascii_digit) || (is_hex && numeral.len() > 2 && numeral[2..].iter().all(u8::is_ascii_hexdigit)) {
        out.extend_from_slice(b".0");
    }
    numeral.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(source: &str) -> String {
        String::from_utf8(translate(source.as_bytes()).unwrap().split_off(PREFIX.len())).unwrap()
    }

    #[test]
    fn numerals_concatenations_escapes_and_attributes_are_rewritten() {
        for (source, expected) in [
            ("a1+1-0xFe+1e+3*.5/2.", "a1+1.0-0xFe.0+1e+3*.5/2."),
            ("f(a..b, ...)", "f(a .. JOIN_ .. b, ...)"),
            (r#"'\.\x41\\' "\"1\65""#, r#"'.x41\\' "\"1\65""#),
            ("local a < --[[]] close> = close", "local a < --[[]] (close)> = close"),
        ] {
            assert_eq!(translated(source), expected);
        }
    }

    #[test]
    fn strings_and_comments_are_unchanged() {
        for source in ["'1..2'", "[==[ ]] 1 .. ]==]", "-- 1 .. '", "--[[\n1 :: ]]", "a[b[c]]", "'open 1", "[[open 1", "[="] {
            assert_eq!(translated(source), source);
        }
    }

    #[test]
    fn sources_that_compile_slowly_or_use_reserved_names_are_refused() {
        let branches = |count| translate("a or ".repeat(count).as_bytes()).err();
        assert_eq!(branches(RESP_SCRIPT_BRANCHES_MAX), None);
        assert_eq!(branches(RESP_SCRIPT_BRANCHES_MAX + 1), Some(DialectError::TooManyBranches));
        assert_eq!(translate(b"::a::"), Err(DialectError::Label));
        assert_eq!(translate(b"t.goto"), Err(DialectError::Reserved("goto".into())));
    }
}
