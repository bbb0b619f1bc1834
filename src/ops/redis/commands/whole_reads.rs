//! The commands that return a whole value, such as HGETALL.

use crate::message::Found;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::Entries;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::documents::HASH;
use crate::ops::redis::execution::sets::SET;
use crate::ops::redis::response::{CommandResult, ReadAs, Response};
use crate::ops::redis::text::{Text, text_reply};
use bytes::Bytes;

impl ReadAs {
    pub(crate) async fn read(self, db: &Database<impl RedisBackend>, key: &Bytes) -> CommandResult {
        match self {
            ReadAs::Text => db.get_text(key).await?.map_or(Ok(Response::Null), Text::reply),
            ReadAs::Set => SET.all(db, key).await.map(set_reply),
            ReadAs::Hash | ReadAs::FieldNames | ReadAs::FieldValues => Ok(self.hash_reply(HASH.all(db, key).await?)),
        }
    }

    /// The reply of [`ReadAs::read`], for a key that a run has read.
    pub(crate) fn reply(self, found: Option<Found>) -> CommandResult {
        match self {
            ReadAs::Text => text_reply(found),
            ReadAs::Set => (SET.parse)(found).map(set_reply),
            ReadAs::Hash | ReadAs::FieldNames | ReadAs::FieldValues => Ok(self.hash_reply((HASH.parse)(found)?)),
        }
    }

    fn hash_reply(self, fields: Entries<Bytes>) -> Response {
        match self {
            ReadAs::FieldNames => Response::Array(fields.into_keys().map(Response::Bulk).collect()),
            ReadAs::FieldValues => Response::Array(fields.into_values().map(Response::Bulk).collect()),
            _ => Response::Map(fields.into_iter().map(|(name, value)| (Response::Bulk(name), Response::Bulk(value))).collect()),
        }
    }
}

fn set_reply(members: Entries<()>) -> Response {
    Response::Set(members.into_keys().map(Response::Bulk).collect())
}
