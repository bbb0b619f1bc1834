//! A minimal RESP codec for benchmarking Redis with SET, GET and WAIT.

use bytes::BytesMut;

/// A response, reduced to its type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Response {
    /// A simple string or a bulk string.
    Done,
    /// A null (missing key).
    Null,
    /// An integer.
    Number(i64),
    /// An error.
    Failed,
}

/// Maximum line and bulk string lengths accepted from a server, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
const BULK_BYTES_MAX: usize = 512 << 20;

/// Appends a command.
pub(super) fn push_command(out: &mut BytesMut, args: &[&[u8]]) {
    push_number(out, b'*', args.len());
    for arg in args {
        push_number(out, b'$', arg.len());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}

/// Formats digits by hand: `format!` costs more than the rest of the command, and a slow generator would understate the server's
/// speed.
fn push_number(out: &mut BytesMut, type_byte: u8, number: usize) {
    // Fits a type byte, 20 digits and CRLF.
    let mut text = *b"                      \r\n";
    let mut at = text.len() - 2;
    let mut rest = number;
    while rest > 0 || at == text.len() - 2 {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }

    text[at - 1] = type_byte;
    out.extend_from_slice(&text[at - 1..]);
}

/// Parses the first response in `bytes` and returns it with its length, or `None` if it is incomplete.
///
/// Fails if the bytes are not a valid response to SET, GET or WAIT.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Response, usize)>, String> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return if bytes.len() > LINE_BYTES_MAX { Err("RESP line too long".into()) } else { Ok(None) };
    };
    let Some(line) = bytes[..end].strip_suffix(b"\r") else { return Err("RESP line not terminated by \\r\\n".into()) };
    let (type_byte, text) = line.split_first().ok_or("empty RESP response")?;
    let number = || std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok()).ok_or("invalid RESP integer");

    let response = match type_byte {
        b'+' => Response::Done,
        b'-' => Response::Failed,
        b'_' => Response::Null,
        b':' => Response::Number(number()?),
        b'$' => match number()? {
            -1 => Response::Null,
            length => {
                let length = usize::try_from(length).ok().filter(|length| *length <= BULK_BYTES_MAX);
                let frame_len = end + 1 + length.ok_or("RESP bulk length out of range")? + 2;
                return Ok((bytes.len() >= frame_len).then_some((Response::Done, frame_len)));
            }
        },
        other => return Err(format!("unexpected RESP type {:?}", char::from(*other))),
    };
    Ok(Some((response, end + 1)))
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
        for (bytes, response) in [
            (&b"+OK\r\n"[..], Response::Done),
            (b"$5\r\nhe\r\no\r\n", Response::Done),
            (b"$-1\r\n", Response::Null),
            (b":2\r\n", Response::Number(2)),
            (b"-ERR no\r\n", Response::Failed),
        ] {
            let followed = [bytes, b"+x"].concat();
            assert_eq!(parse(&followed), Ok(Some((response, bytes.len()))));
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
