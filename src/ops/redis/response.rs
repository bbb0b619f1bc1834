//! Responses and their encoding in RESP 2 and RESP 3.

use crate::message::{Manifest, ObjectId};
use bytes::{BufMut, Bytes, BytesMut};
use std::borrow::Cow;
use std::ops::Range;

/// A connection's protocol version: 2 until the client sends `HELLO 3`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Protocol {
    /// RESP 2.
    #[default]
    Two,
    /// RESP 3.
    Three,
}

/// The response to a command.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Response {
    /// A simple string.
    Simple(&'static str),
    /// An upper-case error code, a space and a message.
    Error(Cow<'static, str>),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Bytes),
    /// A range of a large object, sent as a bulk string. It is a whole reply or inside arrays, at most two deep.
    Object(Box<Manifest>, Range<u64>),
    /// A verbatim string for multi-line text; a bulk string in RESP 2.
    Text(String),
    /// A missing value.
    Null,
    /// A missing array.
    NullArray,
    /// An array.
    Array(Vec<Response>),
    /// An ordered map; a flat array in RESP 2.
    Map(Vec<(Response, Response)>),
    /// A set; an array in RESP 2.
    Set(Vec<Response>),
}

impl Response {
    pub(super) const OK: Response = Response::Simple("OK");

    /// A bulk string from a literal.
    pub(super) fn bulk(text: &'static str) -> Response {
        Response::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// An integer from a count. Real counts never approach `i64::MAX`.
    pub(super) fn count(count: usize) -> Response {
        Response::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(super) fn error(text: impl Into<Cow<'static, str>>) -> Response {
        Response::Error(text.into())
    }

    /// True for the error after which a write may or may not apply.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Response::Error(text) if text.starts_with("UNKNOWN "))
    }

    /// True if it must be sent as a `StreamedReply`.
    pub(super) fn has_object(&self) -> bool {
        self.objects().next().is_some()
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = ObjectId> {
        let elements = self.elements().iter().flat_map(Response::elements);
        elements.filter_map(|element| if let Response::Object(manifest, _) = element { Some(manifest.id) } else { None })
    }

    /// The elements of an array, or else the response itself.
    fn elements(&self) -> &[Response] {
        if let Response::Array(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Approximate encoded size in bytes, without the data of objects.
    pub(super) fn bytes(&self) -> usize {
        /// Framing overhead per element.
        const FRAME: usize = 16;
        FRAME
            + match self {
                Response::Simple(_) | Response::Integer(_) | Response::Null | Response::NullArray => 0,
                Response::Error(text) => text.len(),
                Response::Bulk(bytes) => bytes.len(),
                Response::Object(manifest, _) => size_of::<Manifest>() + manifest.content_type.len(),
                Response::Text(text) => text.len(),
                Response::Array(items) | Response::Set(items) => items.iter().map(Response::bytes).sum(),
                Response::Map(pairs) => pairs.iter().map(|(name, value)| name.bytes() + value.bytes()).sum(),
            }
    }

    /// Encodes the response in the given protocol version.
    pub(super) fn write(&self, protocol: Protocol, out: &mut BytesMut) {
        match self {
            Response::Simple(text) => put_line(out, b'+', text.as_bytes()),
            Response::Error(text) => put_error(out, text),
            Response::Integer(number) => put_number(out, b':', *number),
            Response::Bulk(bytes) => put_bulk(out, b'$', b"", bytes),
            Response::Object(..) => unreachable!("objects are streamed"),
            Response::Text(text) if protocol == Protocol::Three => put_bulk(out, b'=', b"txt:", text.as_bytes()),
            Response::Text(text) => put_bulk(out, b'$', b"", text.as_bytes()),
            Response::Null | Response::NullArray if protocol == Protocol::Three => out.put_slice(b"_\r\n"),
            Response::Null => out.put_slice(b"$-1\r\n"),
            Response::NullArray => out.put_slice(b"*-1\r\n"),
            Response::Array(items) => put_items(out, b'*', items, protocol),
            Response::Set(items) => put_items(out, if protocol == Protocol::Three { b'~' } else { b'*' }, items, protocol),
            Response::Map(pairs) => {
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

fn put_items(out: &mut BytesMut, type_byte: u8, items: &[Response], protocol: Protocol) {
    put_length(out, type_byte, items.len());
    items.iter().for_each(|item| item.write(protocol, out));
}

fn put_line(out: &mut BytesMut, type_byte: u8, text: &[u8]) {
    out.put_u8(type_byte);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

/// Replaces control characters: text after a line break would be parsed as another response.
fn put_error(out: &mut BytesMut, text: &str) {
    out.put_u8(b'-');
    out.extend(text.bytes().map(|byte| if byte.is_ascii_control() { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

fn put_bulk(out: &mut BytesMut, type_byte: u8, prefix: &[u8], bytes: &[u8]) {
    out.reserve(prefix.len() + bytes.len() + 32);
    put_length(out, type_byte, prefix.len() + bytes.len());
    out.put_slice(prefix);
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

pub(super) fn put_length(out: &mut BytesMut, type_byte: u8, length: usize) {
    put_number(out, type_byte, i64::try_from(length).expect("an in-memory length fits in i64"));
}

fn put_number(out: &mut BytesMut, type_byte: u8, number: i64) {
    // 19 digits and a sign.
    let mut text = [0; 20];
    let mut start = text.len();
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
    put_line(out, type_byte, &text[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(response: &Response, protocol: Protocol) -> String {
        let mut out = BytesMut::new();
        response.write(protocol, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn every_response_type_encodes_in_resp2_and_resp3() {
        let pair = vec![(Response::bulk("a"), Response::Integer(1))];
        for (response, two, three) in [
            (Response::OK, "+OK\r\n", "+OK\r\n"),
            (Response::error("ERR no\r\n+OK"), "-ERR no  +OK\r\n", "-ERR no  +OK\r\n"),
            (Response::bulk("h\r\n"), "$3\r\nh\r\n\r\n", "$3\r\nh\r\n\r\n"),
            (Response::bulk(""), "$0\r\n\r\n", "$0\r\n\r\n"),
            (Response::Null, "$-1\r\n", "_\r\n"),
            (Response::NullArray, "*-1\r\n", "_\r\n"),
            (Response::Text("a".into()), "$1\r\na\r\n", "=5\r\ntxt:a\r\n"),
            (Response::Array(vec![Response::Null, Response::count(2)]), "*2\r\n$-1\r\n:2\r\n", "*2\r\n_\r\n:2\r\n"),
            (Response::Array(vec![]), "*0\r\n", "*0\r\n"),
            (Response::Set(vec![Response::bulk("a")]), "*1\r\n$1\r\na\r\n", "~1\r\n$1\r\na\r\n"),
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
