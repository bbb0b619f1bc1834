//! A minimal RESP codec for benchmarking Redis with SET, GET and WAIT.

use bytes::BytesMut;

/// A response, reduced to its type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    /// A simple string or a bulk string.
    Done,
    /// A null (missing key).
    Nothing,
    /// An integer.
    Number(i64),
    /// An error.
    Failed,
}

/// Maximum line and bulk string lengths accepted from a server, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
const BULK_BYTES_MAX: usize = 512 << 20;

/// Appends a command.
pub(super) fn push_command(out: &mut BytesMut, words: &[&[u8]]) {
    push_number(out, b'*', words.len());
    for word in words {
        push_number(out, b'$', word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Formats digits by hand: `format!` costs more than the rest of the command, and a slow generator would understate the server's
/// speed.
fn push_number(out: &mut BytesMut, mark: u8, number: usize) {
    // Fits a type byte, 20 digits and CRLF.
    let mut text = *b"                      \r\n";
    let (mut at, mut rest) = (text.len() - 2, number);
    while rest > 0 || at == text.len() - 2 {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    text[at - 1] = mark;
    out.extend_from_slice(&text[at - 1..]);
}

/// Parses the first response in `bytes` and returns it with its length, or `None` if it is incomplete.
///
/// Fails if the bytes are not a valid response to SET, GET or WAIT.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Answer, usize)>, String> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return if bytes.len() > LINE_BYTES_MAX { Err("RESP line too long".into()) } else { Ok(None) };
    };
    let Some(line) = bytes[..end].strip_suffix(b"\r") else { return Err("RESP line not terminated by \\r\\n".into()) };
    let (mark, text) = line.split_first().ok_or("empty RESP response")?;
    let number = || std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok()).ok_or("invalid RESP integer");
    let answer = match mark {
        b'+' => Answer::Done,
        b'-' => Answer::Failed,
        b'_' => Answer::Nothing,
        b':' => Answer::Number(number()?),
        b'$' => match number()? {
            -1 => Answer::Nothing,
            length => {
                let length = usize::try_from(length).ok().filter(|length| *length <= BULK_BYTES_MAX);
                let whole = end + 1 + length.ok_or("RESP bulk length out of range")? + 2;
                return Ok((bytes.len() >= whole).then_some((Answer::Done, whole)));
            }
        },
        other => return Err(format!("unexpected RESP type {:?}", char::from(*other))),
    };
    Ok(Some((answer, end + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_an_array_of_bulk_strings() {
        let mut out = BytesMut::new();
        push_command(&mut out, &[b"SET", b"k", b""]);
        assert_eq!(&out[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
        out.clear();
        push_number(&mut out, b'$', usize::MAX);
        assert_eq!(out, format!("${}\r\n", usize::MAX).as_bytes());
    }

    #[test]
    fn parse_consumes_exactly_one_complete_response() {
        for (bytes, answer) in [
            (&b"+OK\r\n"[..], Answer::Done),
            (b"$5\r\nhe\r\no\r\n", Answer::Done),
            (b"$-1\r\n", Answer::Nothing),
            (b":2\r\n", Answer::Number(2)),
            (b"-ERR no\r\n", Answer::Failed),
        ] {
            let followed = [bytes, b"+x"].concat();
            assert_eq!(parse(&followed), Ok(Some((answer, bytes.len()))));
            for end in 0..bytes.len() {
                assert_eq!(parse(&bytes[..end]), Ok(None), "{:?}", String::from_utf8_lossy(&bytes[..end]));
            }
        }
    }

    #[test]
    fn malformed_responses_are_rejected() {
        for bytes in [&b"hello\r\n"[..], b"\r\n", b":x\r\n", b"$-2\r\n", b"$99999999999\r\n", b"+OK\n"] {
            assert!(parse(bytes).is_err(), "{:?}", String::from_utf8_lossy(bytes));
        }
    }
}
