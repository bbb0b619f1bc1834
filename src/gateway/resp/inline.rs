//! Inline commands, such as `SET name "Ada Lovelace"`.

use super::framing::{Args, FramingError};
use bytes::Bytes;

/// Splits a line at unquoted whitespace. Double quotes support `\n \r \t \b \a \xHH`, and any other escaped byte is literal; single
/// quotes support only `\'`. A closing quote must end its argument.
pub(super) fn args(line: &[u8]) -> Result<Args, FramingError> {
    let mut args = Args::new();
    let mut rest = line.trim_ascii();
    while !rest.is_empty() {
        let (arg, next) = arg(rest)?;
        args.push(arg);
        rest = next.trim_ascii_start();
    }
    Ok(args)
}

/// Returns the first argument and the remaining input.
fn arg(mut rest: &[u8]) -> Result<(Bytes, &[u8]), FramingError> {
    let mut arg = Vec::new();
    while let Some((first, tail)) = rest.split_first() {
        match first {
            b'"' | b'\'' => {
                rest = quoted(*first, tail, &mut arg)?;
                return if rest.first().is_none_or(u8::is_ascii_whitespace) {
                    Ok((arg.into(), rest))
                } else {
                    Err(FramingError::Quotes)
                };
            }
            byte if byte.is_ascii_whitespace() => break,
            byte => {
                arg.push(*byte);
                rest = tail;
            }
        }
    }
    Ok((arg.into(), rest))
}

/// Appends the unescaped text to `arg` and returns the input after the closing quote.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], arg: &mut Vec<u8>) -> Result<&'a [u8], FramingError> {
    loop {
        let (byte, tail) = rest.split_first().ok_or(FramingError::Quotes)?;
        rest = tail;
        match (*byte, rest.first()) {
            (byte, _) if byte == quote => return Ok(rest),
            (b'\\', Some(b'x')) if quote == b'"' && hex(&rest[1..]).is_some() => {
                arg.extend(hex(&rest[1..]));
                rest = &rest[3..];
            }
            (b'\\', Some(escaped)) if quote == b'"' || *escaped == quote => {
                arg.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest = &rest[1..];
            }
            (byte, _) => arg.push(byte),
        }
    }
}

fn hex(digits: &[u8]) -> Option<u8> {
    let digits = digits.get(..2).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_split_with_quotes_and_escapes() {
        for (line, expected) in [
            (&b"get  key \r\n"[..], &[&b"get"[..], b"key"][..]),
            (br#"set "a b" 'c"d' e"#, &[b"set", b"a b", b"c\"d", b"e"]),
            (br#"set "\x00\n\"\\\q" 'it\'s \n'"#, &[b"set", b"\x00\n\"\\q", b"it's \\n"]),
            (br#"set "" ''"#, &[b"set", b"", b""]),
            (b"   ", &[]),
        ] {
            let args = args(line).unwrap();
            assert_eq!(args.iter().map(|arg| &arg[..]).collect::<Vec<_>>(), expected, "{}", line.escape_ascii());
        }
    }

    #[test]
    fn quotes_must_close_and_end_their_word() {
        for line in [&b"set \"a"[..], b"set 'a", b"set \"a\"b", b"set 'a'b", b"set \"a\\"] {
            assert_eq!(args(line), Err(FramingError::Quotes), "{}", line.escape_ascii());
        }
    }
}
