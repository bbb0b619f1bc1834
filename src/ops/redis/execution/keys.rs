//! The existence, expiry, type and size of a key of any type.

use super::database::Database;
use crate::message::operation::Operation;
use crate::message::{Value, key_name};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::text::Text;
use crate::vclock::{Contents, ExpiresAt, PageRequest};
use bytes::Bytes;

/// The index of the sharded port takes about this much for a key, besides its name.
pub(crate) const INDEX_BYTES_PER_KEY: usize = 48;

impl<B: RedisBackend> Database<B> {
    pub(crate) async fn exists(&self, key: &Bytes) -> Result<bool, Response> {
        Ok(self.expires_at(key).await?.is_some())
    }

    /// The expiry of a key; `None` if the key is missing.
    pub(crate) async fn expires_at(&self, key: &Bytes) -> Result<Option<ExpiresAt>, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.item(key).map(|item| item.expiry_ms.map_or(ExpiresAt::NEVER, ExpiresAt::at)));
        }
        Ok(self.sample(key, &[]).await?.map(|found| found.expires_at()))
    }

    /// The Redis type name of a key's value.
    pub(crate) async fn type_name(&self, key: &Bytes) -> Result<&'static str, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.item(key).map_or("none", |item| item.value.type_name()));
        }

        let (found, cardinality) = self.cardinality(key, PageRequest::default()).await?;
        let Some(found) = found else { return Ok("none") };

        let mut contents = found.value.as_ref().and_then(Contents::parse).unwrap_or(Contents::Leaf);
        if let (Contents::Map { has_only_strings, .. }, Some(all)) = (&mut contents, cardinality) {
            // The value is only a sample.
            *has_only_strings &= all.has_only_strings;
        }
        Ok(contents.key_type().name())
    }

    /// A key's share of the limit of a serial database, or its data on the sharded port; `None` if the key is missing.
    pub(crate) async fn memory_bytes(&self, key: &Bytes) -> Result<Option<usize>, Response> {
        let name = key.slice_ref(key_name(key));
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.item(key).map(|item| item.memory_bytes(&name)));
        }

        let Some(found) = self.get(key).await? else { return Ok(None) };
        let value_bytes =
            if let Some(Value::Set(members)) = &found.value { members.as_packed().len() } else { Text::of(found)?.len() as usize };
        Ok(Some(INDEX_BYTES_PER_KEY + name.len() + value_bytes))
    }

    /// Deletes a key. Returns true if it existed.
    pub(crate) async fn remove(&self, key: &Bytes) -> Result<bool, Response> {
        Ok(self.run(key, Operation::Delete).await? == Response::Integer(1))
    }
}
