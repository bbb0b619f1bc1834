//! The encoding of responses in RESP 2 and RESP 3.

use super::buffer::ChunkedBuffer;
use crate::limits::SHARED_PAYLOAD_BYTES_MIN;
use crate::ops::redis::Response;
use bytes::Bytes;

/// A connection's protocol version: 2 until the client sends `HELLO 3`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Protocol {
    /// RESP 2.
    #[default]
    Two,
    /// RESP 3.
    Three,
}

impl Response {
    /// Encodes an element of a push. A large payload is not copied, since it may wait in any number of connections.
    fn write_pushed(self, protocol: Protocol, out: &mut ChunkedBuffer) {
        match self {
            Response::Bulk(payload) if payload.len() >= SHARED_PAYLOAD_BYTES_MIN => {
                put_length(out, b'$', payload.len());
                out.append_shared(payload);
                out.put_slice(b"\r\n");
            }
            _ => self.write(protocol, out),
        }
    }

    /// Encodes the response in the given protocol version, and frees each element once that is encoded.
    pub(super) fn write(self, protocol: Protocol, out: &mut ChunkedBuffer) {
        match self {
            Response::Simple(text) => put_line(out, b'+', text.as_bytes()),
            Response::Status(text) => put_text_line(out, b'+', &text),
            Response::Error(error) => put_text_line(out, b'-', &error.to_string()),
            Response::Integer(number) => put_number(out, b':', number),
            Response::Double(score) if protocol == Protocol::Three => put_line(out, b',', score.to_string().as_bytes()),
            Response::Double(score) => put_bulk(out, b'$', b"", score.to_string().as_bytes()),
            Response::Boolean(flag) if protocol == Protocol::Three => put_line(out, b'#', if flag { b"t" } else { b"f" }),
            Response::Boolean(flag) => put_number(out, b':', flag.into()),
            Response::BigNumber(digits) if protocol == Protocol::Three => put_line(out, b'(', &digits),
            Response::Verbatim([a, b, c], text) if protocol == Protocol::Three => put_bulk(out, b'=', &[a, b, c, b':'], &text),
            Response::Bulk(bytes) => put_bulk(out, b'$', b"", &bytes),
            Response::BigNumber(text) | Response::Verbatim(_, text) => put_bulk(out, b'$', b"", &text),
            Response::Object(..) => unreachable!("objects are streamed"),
            Response::Unread(..) => unreachable!("the queue reads such a key again"),
            Response::Held(..) => unreachable!("the connection takes its receipt"),
            Response::Text(text) if protocol == Protocol::Three => put_bulk(out, b'=', b"txt:", text.as_bytes()),
            Response::Text(text) => put_bulk(out, b'$', b"", text.as_bytes()),
            Response::Null | Response::NullArray if protocol == Protocol::Three => out.put_slice(b"_\r\n"),
            Response::Null => out.put_slice(b"$-1\r\n"),
            Response::NullArray => out.put_slice(b"*-1\r\n"),
            Response::Array(items) => put_items(out, b'*', items, protocol),
            Response::Set(items) => put_items(out, if protocol == Protocol::Three { b'~' } else { b'*' }, items, protocol),
            Response::Pushes(messages) => {
                for message in messages {
                    put_length(out, push_type(protocol), message.len());
                    for element in message {
                        element.write_pushed(protocol, out);
                    }
                }
            }
            Response::Pairs(pairs) if protocol == Protocol::Three => put_nested_pairs(out, pairs, protocol),
            Response::Keyed(pairs) if protocol == Protocol::Two => put_nested_pairs(out, pairs, protocol),
            Response::Map(pairs) | Response::Pairs(pairs) | Response::Keyed(pairs) => {
                match protocol {
                    Protocol::Three => put_length(out, b'%', pairs.len()),
                    Protocol::Two => put_length(out, b'*', 2 * pairs.len()),
                }
                for (name, value) in pairs {
                    name.write(protocol, out);
                    value.write(protocol, out);
                }
            }
        }
    }
}

/// A command as a client sends it.
pub(crate) fn encode_command(words: Vec<Bytes>) -> Vec<u8> {
    let mut out = ChunkedBuffer::default();
    put_length(&mut out, b'*', words.len());
    for word in words {
        put_bulk(&mut out, b'$', b"", &word);
    }
    out.to_vec()
}

fn push_type(protocol: Protocol) -> u8 {
    if protocol == Protocol::Three { b'>' } else { b'*' }
}

fn put_items(out: &mut ChunkedBuffer, type_byte: u8, items: Vec<Response>, protocol: Protocol) {
    put_length(out, type_byte, items.len());
    for item in items {
        item.write(protocol, out);
    }
}

fn put_nested_pairs(out: &mut ChunkedBuffer, pairs: Vec<(Response, Response)>, protocol: Protocol) {
    put_length(out, b'*', pairs.len());
    for (first, second) in pairs {
        put_length(out, b'*', 2);
        first.write(protocol, out);
        second.write(protocol, out);
    }
}

fn put_line(out: &mut ChunkedBuffer, type_byte: u8, text: &[u8]) {
    out.put_slice(&[type_byte]);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

/// Replaces control characters: text after a line break would be parsed as another response.
fn put_text_line(out: &mut ChunkedBuffer, type_byte: u8, text: &str) {
    let line = Vec::from_iter(text.bytes().map(|byte| if byte.is_ascii_control() { b' ' } else { byte }));
    put_line(out, type_byte, &line);
}

fn put_bulk(out: &mut ChunkedBuffer, type_byte: u8, prefix: &[u8], bytes: &[u8]) {
    put_length(out, type_byte, prefix.len() + bytes.len());
    out.put_slice(prefix);
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

pub(super) fn put_length(out: &mut ChunkedBuffer, type_byte: u8, length: usize) {
    put_number(out, type_byte, i64::try_from(length).expect("an in-memory length fits in i64"));
}

fn put_number(out: &mut ChunkedBuffer, type_byte: u8, number: i64) {
    // The type, a sign, 19 digits and the line break. Appending them at once checks the capacity once.
    let mut text = [0; 23];
    let mut start = text.len() - 2;
    text[start..].copy_from_slice(b"\r\n");

    let mut rest = number.unsigned_abs();
    loop {
        start -= 1;
        text[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }

    if number < 0 {
        start -= 1;
        text[start] = b'-';
    }
    text[start - 1] = type_byte;
    out.put_slice(&text[start - 1..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(response: &Response, protocol: Protocol) -> String {
        let mut out = ChunkedBuffer::default();
        response.clone().write(protocol, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn every_response_type_encodes_in_resp2_and_resp3() {
        let pair = vec![(Response::bulk("a"), Response::Integer(1))];
        for (response, two, three) in [
            (Response::OK, "+OK\r\n", "+OK\r\n"),
            (Response::error("no\r\n+OK"), "-ERR no  +OK\r\n", "-ERR no  +OK\r\n"),
            (Response::Status("a\r\n:1".into()), "+a  :1\r\n", "+a  :1\r\n"),
            (Response::bulk("h\r\n"), "$3\r\nh\r\n\r\n", "$3\r\nh\r\n\r\n"),
            (Response::bulk(""), "$0\r\n\r\n", "$0\r\n\r\n"),
            (Response::Null, "$-1\r\n", "_\r\n"),
            (Response::NullArray, "*-1\r\n", "_\r\n"),
            (Response::Text("a".into()), "$1\r\na\r\n", "=5\r\ntxt:a\r\n"),
            (Response::Array(vec![Response::Null, Response::count(2)]), "*2\r\n$-1\r\n:2\r\n", "*2\r\n_\r\n:2\r\n"),
            (Response::Array(vec![]), "*0\r\n", "*0\r\n"),
            (Response::Set(vec![Response::bulk("a")]), "*1\r\n$1\r\na\r\n", "~1\r\n$1\r\na\r\n"),
            (Response::Pushes(vec![vec![Response::count(1)]; 2]), "*1\r\n:1\r\n*1\r\n:1\r\n", ">1\r\n:1\r\n>1\r\n:1\r\n"),
            (Response::Map(pair), "*2\r\n$1\r\na\r\n:1\r\n", "%1\r\n$1\r\na\r\n:1\r\n"),
        ] {
            assert_eq!(encode(&response, Protocol::Two), two);
            assert_eq!(encode(&response, Protocol::Three), three);
        }
    }

    #[test]
    fn integers_encode_exactly() {
        let tens = (0..19).map(|exponent| 10_i64.pow(exponent)).flat_map(|ten| [ten - 1, ten, ten + 1]);
        for number in tens.flat_map(|number| [number, -number]).chain([0, i64::MIN, i64::MAX]) {
            assert_eq!(encode(&Response::Integer(number), Protocol::Two), format!(":{number}\r\n"));
        }
    }
}
