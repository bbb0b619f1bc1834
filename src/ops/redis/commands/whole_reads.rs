//! The replies of commands that return a whole value, such as HGETALL.

use super::hashes::Hash;
use super::sets::as_set;
use crate::message::Found;
use crate::ops::redis::response::{CommandResult, ReadAs, Response};
use crate::ops::redis::text::text_reply;

impl ReadAs {
    pub(crate) fn reply(self, found: Option<Found>) -> CommandResult {
        let pair = |(name, value)| (Response::Bulk(name), Response::Bulk(value));
        Ok(match self {
            ReadAs::Text => text_reply(found)?,
            ReadAs::Hash => Response::Map(Hash::of(found)?.fields.into_iter().map(pair).collect()),
            ReadAs::FieldNames => Response::Array(Hash::of(found)?.fields.into_keys().map(Response::Bulk).collect()),
            ReadAs::FieldValues => Response::Array(Hash::of(found)?.fields.into_values().map(Response::Bulk).collect()),
            ReadAs::Set => Response::Set(as_set(found)?.into_iter().map(Response::Bulk).collect()),
        })
    }
}
