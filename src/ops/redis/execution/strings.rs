//! Reads strings, changes parts of them, and creates several at once.

use super::database::Database;
use crate::limits::{RESP_COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::operation::{Action, Conditional, Operation, Returns};
use crate::message::{Condition, Detail, Expiry, TransactionRequest};
use crate::ops::Backend;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::text::{TEXT_BYTES_MAX, Text, TextLookup, require_string};
use crate::ring::routing_key;
use crate::serial::{KeyChange, Value};
use bytes::Bytes;
use std::collections::BTreeMap;

impl<B: RedisBackend> Database<B> {
    /// Reads a key as GET does; `None` if it is missing. On the sharded port, a hash or sorted set reads as its JSON text.
    #[inline]
    pub(crate) async fn get_text(&self, key: &Bytes) -> Result<Option<Text>, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.get(key, Value::as_string)?.cloned().map(Text::Inline));
        }
        self.get(key).await?.map(Text::of).transpose()
    }

    /// Like [`Database::get_text`], but a value of another type is not an error.
    pub(crate) async fn look_up_text(&self, key: &Bytes) -> Result<TextLookup, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(match workspace.item(key).map(|item| item.value.as_string()) {
                None => TextLookup::Missing,
                Some(Some(string)) => TextLookup::Text(Text::Inline(string.clone())),
                Some(None) => TextLookup::Other { read_bytes: 0 },
            });
        }
        self.get(key).await.map(TextLookup::of)
    }

    /// Like [`Database::get_text`], but fails unless TYPE would report `string` or `none`.
    pub(crate) async fn get_string(&self, key: &Bytes) -> Result<Option<Text>, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.get(key, Value::as_string)?.cloned().map(Text::Inline));
        }

        let found = self.get(key).await?;
        require_string(found.as_ref())?;
        found.map(Text::of).transpose()
    }

    /// Like [`Database::get_string`], with the data of a string that is stored as an object.
    pub(crate) async fn read_string(&self, key: &Bytes) -> Result<Option<Bytes>, Response> {
        let Some(text) = self.get_string(key).await? else { return Ok(None) };
        self.download(text).await.map(Some)
    }

    /// Downloads a string if it is stored as an object.
    pub(super) async fn download(&self, text: Text) -> Result<Bytes, Response> {
        let object = match text {
            Text::Inline(bytes) => return Ok(bytes),
            Text::Object(object) if object.length <= TEXT_BYTES_MAX => *object,
            Text::Object(_) => {
                return Err(Response::error(format!("the command reads a string of at most {TEXT_BYTES_MAX} bytes")));
            }
        };
        self.reserve(object.length as usize).await;

        let mut data = Vec::with_capacity(object.length as usize);
        let append = |piece: &[u8]| {
            data.extend_from_slice(piece);
            true
        };
        Box::pin(self.backend.download(object, append)).await?;
        Ok(data.into())
    }

    /// Overwrites a part of a string, and returns the new length. Requires: the command runs on a copy, and has read `stored`.
    pub(crate) async fn patch(&self, key: &Bytes, stored: Bytes, offset: usize, bytes: Bytes) -> Result<usize, Response> {
        self.patch_parts(key, stored, vec![(offset, bytes)]).await
    }

    /// Like [`Database::patch`], for several parts that do not overlap, in the order of their offsets.
    pub(crate) async fn patch_parts(&self, key: &Bytes, stored: Bytes, parts: Vec<(usize, Bytes)>) -> Result<usize, Response> {
        let length = parts.iter().map(|(offset, bytes)| offset.saturating_add(bytes.len())).fold(stored.len(), usize::max);
        if length > RESP_COMMAND_BYTES_MAX {
            return Err(Response::error(format!("string exceeds maximum allowed size ({RESP_COMMAND_BYTES_MAX} bytes)")));
        }

        if let Some(mut workspace) = self.workspace() {
            // A string that is not shared is changed in place.
            drop(stored);
            // The last part comes first, so that the string grows only once.
            for (offset, bytes) in parts.into_iter().rev() {
                workspace.change(key, KeyChange::Patch { offset, bytes });
            }
            return Ok(length);
        }

        if length > VALUE_BYTES_MAX {
            let reason = format!("only a string of at most {VALUE_BYTES_MAX} bytes can be changed in part");
            return Err(ErrorCode::Generic.sharded_limit(reason));
        }
        let mut string = Vec::from(stored);
        string.resize(length, 0);
        for (offset, bytes) in parts {
            string[offset..][..bytes.len()].copy_from_slice(&bytes);
        }
        self.run(key, Operation::Put(string.into(), Expiry::Keep)).await.map(|_| length)
    }

    /// Creates all of these strings and replies 1, or replies 0 if any of their keys exists.
    pub(crate) async fn create_all(&self, pairs: BTreeMap<&Bytes, &Bytes>) -> CommandResult {
        if let Some(mut workspace) = self.workspace() {
            if pairs.keys().any(|key| workspace.item(key).is_some()) {
                return Ok(Response::Integer(0));
            }
            for (key, value) in pairs {
                workspace.change(key, KeyChange::Put(value.clone()));
            }
            return Ok(Response::Integer(1));
        }

        // Keys that share a partition only by chance are refused too, so that the result is the same on any cluster.
        let tag = pairs.keys().next().copied().map(|key| routing_key(key));
        if pairs.keys().any(|key| Some(routing_key(key)) != tag) {
            return Err(ErrorCode::CrossSlot.sharded_limit("Keys in request don't hash to the same slot"));
        }

        if let Some((key, value)) = pairs.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
            if pairs.len() > 1 {
                return Err(Response::error(format!(
                    "a value above {VALUE_BYTES_MAX} bytes cannot be written atomically with other keys: use SETNX or SET"
                )));
            }
            return self.run(key, create(value).into()).await;
        }

        let steps = pairs.into_iter().map(|(key, value)| create(value).to_step(key));
        let outcome = self.transact(TransactionRequest::new(steps).accepting_abridged().with_detail(Detail::Values)).await?;
        Ok(Response::Integer(outcome.succeeded().into()))
    }
}

/// The write that stores a string if its key is missing.
pub(crate) fn create(value: &Bytes) -> Conditional {
    Conditional::new([Condition::Absent], Action::Put(value.clone(), Expiry::Never), Returns::Flag)
}
