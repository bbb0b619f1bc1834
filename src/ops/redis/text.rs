//! A stored value as a Redis string.

use super::response::{CommandResult, Response, wrong_type};
use crate::base::prefetch::prefetch_bytes;
use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::message::operation::{Operation, Outcome};
use crate::message::{Found, Manifest, Value};
use crate::vclock::KeyType;
use bytes::Bytes;
use std::ops::Range;

/// The longest string that a command returns or creates.
pub(super) const TEXT_BYTES_MAX: u64 = RESP_COMMAND_BYTES_MAX as u64;

/// Bytes verbatim regardless of content type, a document as JSON, or a counter in decimal.
pub(crate) enum Text {
    Inline(Bytes),
    /// A large object, whose data has not been read.
    Object(Box<Manifest>),
}

impl Default for Text {
    fn default() -> Text {
        Text::Inline(Bytes::new())
    }
}

impl Text {
    pub(super) fn of(found: Found) -> Result<Text, Response> {
        if let Some(manifest) = found.value.as_ref().and_then(Manifest::of) {
            return Ok(Text::Object(Box::new(manifest)));
        }

        match found.value {
            Some(Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes)) => Ok(Text::Inline(bytes)),
            Some(Value::Typed(typed)) => Ok(Text::Inline(typed.bytes())),
            Some(Value::Set(_)) => Err(wrong_type()),
            None => Err(Response::error("the key has siblings that cannot be resolved automatically: read it with `henge get`")),
        }
    }

    pub(super) fn len(&self) -> u64 {
        match self {
            Text::Inline(bytes) => bytes.len() as u64,
            Text::Object(manifest) => manifest.length,
        }
    }

    /// The reply with the whole string.
    pub(super) fn reply(self) -> CommandResult {
        match self {
            Text::Inline(bytes) => {
                // The replies of a pipeline are encoded together, so their cache misses overlap.
                prefetch_bytes(&bytes);
                Ok(Response::Bulk(bytes))
            }
            Text::Object(ref manifest) => {
                let whole = 0..manifest.length;
                self.reply_with(whole)
            }
        }
    }

    /// The reply with a range, which must be in bounds.
    pub(super) fn reply_with(self, range: Range<u64>) -> CommandResult {
        match self {
            Text::Inline(bytes) => Ok(Response::Bulk(bytes.slice(range.start as usize..range.end as usize))),
            Text::Object(_) if range.end - range.start > TEXT_BYTES_MAX => Err(Response::error(format!(
                "{} bytes exceed the limit of {TEXT_BYTES_MAX} for a string reply; nothing was changed: read the value over \
                 HTTP, with `henge get -o FILE`, or in parts with GETRANGE",
                range.end - range.start
            ))),
            Text::Object(manifest) => Ok(Response::Object(manifest, range)),
        }
    }
}

/// The result of a read for which a value without a text is not an error, as for MGET.
pub(crate) enum TextLookup {
    Missing,
    Text(Text),
    /// A value without a text, such as a set, of which this much had to be read.
    Other {
        read_bytes: usize,
    },
}

impl TextLookup {
    pub(super) fn of(found: Option<Found>) -> TextLookup {
        let Some(found) = found else { return TextLookup::Missing };
        if let Some(Value::Set(members)) = &found.value {
            return TextLookup::Other { read_bytes: members.as_packed().len() };
        }
        Text::of(found).map_or(TextLookup::Other { read_bytes: 0 }, TextLookup::Text)
    }
}

/// Fails with `-WRONGTYPE` unless TYPE would report `string` or `none`.
pub(super) fn require_string(found: Option<&Found>) -> Result<(), Response> {
    let key_type = found.and_then(|found| found.value.as_ref()).map(Value::key_type);
    if key_type.is_none_or(KeyType::is_string) { Ok(()) } else { Err(wrong_type()) }
}

/// The reply to an operation that has found this previous value.
pub(super) fn outcome_reply(operation: &Operation, outcome: Outcome, previous: Option<Found>) -> CommandResult {
    if operation.returns_previous() { text_reply(previous) } else { Ok(outcome.into()) }
}

/// The reply of GET for the result of a read.
pub(super) fn text_reply(found: Option<Found>) -> CommandResult {
    found.map_or(Ok(Response::Null), |found| Text::of(found)?.reply())
}
