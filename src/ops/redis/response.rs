//! The responses of commands, and the errors that they share.

use super::error::ErrorReply;
use super::receipt::Receipt;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::message::operation::{OperationError, Outcome};
use crate::message::{Manifest, ObjectId, key_name};
use crate::vclock::sorted::Score;
use bytes::Bytes;
use std::ops::Range;
use std::pin::Pin;

/// A success or error response.
pub type CommandResult = Result<Response, Response>;

/// A command's future. It does nothing until polled.
pub type CommandFuture = Pin<Box<dyn Future<Output = CommandResult>>>;

/// The response to a command.
#[derive(Clone, PartialEq, Debug)]
pub enum Response {
    /// A simple string.
    Simple(&'static str),
    /// A simple string that a script has made.
    Status(String),
    /// An error.
    Error(ErrorReply),
    /// An integer.
    Integer(i64),
    /// A double; a bulk string in RESP 2.
    Double(Score),
    /// A bulk string.
    Bulk(Bytes),
    /// A range of a large object, sent as a bulk string. It is a whole reply or inside arrays, at most two deep.
    Object(Box<Manifest>, Range<u64>),
    /// A verbatim string for multi-line text; a bulk string in RESP 2.
    Text(String),
    /// A boolean that a script has made; 0 or 1 in RESP 2.
    Boolean(bool),
    /// A big number that a script has made, without line breaks; a bulk string in RESP 2.
    BigNumber(Bytes),
    /// A verbatim string that a script has made, with its format; a bulk string in RESP 2.
    Verbatim([u8; 3], Bytes),
    /// A missing value.
    Null,
    /// A missing array.
    NullArray,
    /// An array.
    Array(Vec<Response>),
    /// An ordered map; a flat array in RESP 2.
    Map(Vec<(Response, Response)>),
    /// An array of arrays of two; a flat array in RESP 2.
    Pairs(Vec<(Response, Response)>),
    /// A map; an array of arrays of two in RESP 2.
    Keyed(Vec<(Response, Response)>),
    /// A set; an array in RESP 2.
    Set(Vec<Response>),
    /// Consecutive push messages; arrays in RESP 2. It is never inside another response.
    Pushes(Vec<Vec<Response>>),
    /// In the result of a run, a key that is too large to be read with others. The queue reads it alone, so no client gets this.
    Unread(Bytes, ReadAs),
    /// The reply of a pop, which is undone unless its receipt is confirmed. It is never inside another response.
    Held(Box<Response>, Receipt),
}

/// The reply that a command makes of a whole value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadAs {
    /// `GET`.
    Text,
    /// `HGETALL`.
    Hash,
    /// `HKEYS`.
    FieldNames,
    /// `HVALS`.
    FieldValues,
    /// `SMEMBERS`.
    Set,
}

impl Response {
    pub(crate) const OK: Response = Response::Simple("OK");

    /// A bulk string from a literal.
    pub(crate) fn bulk(text: &'static str) -> Response {
        Response::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// An integer from a count. Real counts never approach `i64::MAX`.
    pub(crate) fn count(count: usize) -> Response {
        Response::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The reply of TIME, for a Unix time in milliseconds.
    pub(crate) fn time(ms: u64) -> Response {
        Response::Array([ms / 1_000, ms % 1_000 * 1_000].map(|number| Response::Bulk(number.to_string().into())).into())
    }

    /// True if it must be sent as a `StreamedReply`.
    #[inline]
    pub(crate) fn has_object(&self) -> bool {
        let is_object = |element: &Response| matches!(element, Response::Object(..));
        self.elements().iter().any(|element| element.elements().iter().any(is_object))
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = ObjectId> {
        let elements = self.elements().iter().flat_map(Response::elements);
        elements.filter_map(|element| if let Response::Object(manifest, _) = element { Some(manifest.id) } else { None })
    }

    /// Like [`Response::bytes`], with the data of objects.
    #[inline]
    pub(crate) fn sent_bytes(&self) -> usize {
        match self {
            Response::Object(_, range) => (range.end - range.start) as usize,
            Response::Array(items) => items.iter().map(Response::sent_bytes).sum(),
            other => other.bytes(),
        }
    }

    /// The elements of an array, or else the response itself.
    fn elements(&self) -> &[Response] {
        if let Response::Array(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Approximate memory in bytes, both before and after encoding. Short elements take several times their encoded size.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        let nested = |element: &Response| size_of::<Response>() + element.memory_bytes();
        match self {
            Response::Array(items) | Response::Set(items) => items.iter().map(nested).sum(),
            Response::Map(pairs) | Response::Pairs(pairs) | Response::Keyed(pairs) => {
                pairs.iter().map(|(name, value)| nested(name) + nested(value)).sum()
            }
            Response::Held(response, _) => response.memory_bytes(),
            other => other.bytes(),
        }
    }

    /// Approximate encoded size in bytes, without the data of objects.
    pub(crate) fn bytes(&self) -> usize {
        /// Framing overhead per element.
        const FRAME: usize = 16;

        let payload: usize = match self {
            Response::Simple(_) | Response::Integer(_) | Response::Null | Response::NullArray | Response::Unread(..) => 0,
            Response::Double(_) | Response::Boolean(_) => FRAME,
            Response::Error(error) => error.message.len(),
            Response::Bulk(bytes) | Response::BigNumber(bytes) | Response::Verbatim(_, bytes) => bytes.len(),
            Response::Object(manifest, _) => size_of::<Manifest>() + manifest.content_type.len(),
            Response::Text(text) | Response::Status(text) => text.len(),
            Response::Array(items) | Response::Set(items) => items.iter().map(Response::bytes).sum(),
            Response::Pushes(messages) => messages.iter().flatten().map(Response::bytes).sum(),
            Response::Held(response, _) => response.bytes(),
            Response::Map(pairs) | Response::Pairs(pairs) | Response::Keyed(pairs) => {
                pairs.iter().map(|(name, value)| name.bytes() + value.bytes()).sum()
            }
        };
        FRAME + payload
    }
}

impl From<Outcome> for Response {
    #[inline]
    fn from(outcome: Outcome) -> Response {
        match outcome {
            Outcome::Stored => Response::OK,
            Outcome::Unmet => Response::Null,
            Outcome::Flag(flag) => Response::Integer(flag.into()),
            // Concurrent increments can take a counter outside the range of a RESP integer.
            Outcome::Number(number) => {
                number.try_into().map_or_else(|_| Response::Bulk(number.to_string().into()), Response::Integer)
            }
            Outcome::Text(digits) => Response::Bulk(digits),
            Outcome::Score(score) => Response::Double(score),
            Outcome::Changed(names) => Response::count(names.len()),
        }
    }
}

/// Redis's error for invalid or conflicting options.
pub(crate) fn syntax_error() -> Response {
    Response::invalid("syntax error")
}

pub(super) fn wrong_arity(command: &str) -> Response {
    Response::invalid(format!("wrong number of arguments for '{command}' command"))
}

pub(super) fn wrong_type() -> Response {
    OperationError::WrongType.into()
}

pub(super) fn reserved_key() -> Response {
    Response::error("the prefix of this key is reserved")
}

/// The error for a response that is too large to buffer.
pub(super) fn response_too_large(advice: &str) -> Response {
    Response::error(format!("the response exceeds {} bytes: {advice}", RESP_RESPONSE_BYTES_MAX))
}

/// Refuses a response that is too large to buffer.
pub(super) fn bounded(response: Response) -> CommandResult {
    if response.bytes() > RESP_RESPONSE_BYTES_MAX { Err(response_too_large("ask for less at a time")) } else { Ok(response) }
}

/// A key as its client names it.
pub(super) fn name_reply(key: &Bytes) -> Response {
    Response::Bulk(key.slice_ref(key_name(key)))
}
