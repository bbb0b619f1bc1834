//! Reads a whole value of any type, in the form in which Redis would hold it.

use super::database::Database;
use super::documents::fields_in;
use crate::evaluate::scores_in;
use crate::limits::{RESP_COMMAND_BYTES_MAX, SERIAL_EFFECT_BYTES_MAX};
use crate::message::{self, Manifest};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::text::Text;
use crate::serial::{Item, KeyChange, Value};
use crate::vclock::KeyType;
use crate::vclock::sorted::Scored;
use bytes::Bytes;

/// On the sharded port, the longest string fits this much memory beside its compressed form. No collection of this size does.
pub(crate) const SHARDED_VALUE_BYTES_MAX: usize = 2 * RESP_COMMAND_BYTES_MAX + (1 << 20);

impl<B: RedisBackend> Database<B> {
    /// The value of a key; `None` if the key is missing.
    pub(crate) async fn read_any(&self, key: &Bytes) -> Result<Option<Value>, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(workspace.item(key).map(|item| item.value.clone()));
        }

        let Some(found) = self.get(key).await? else { return Ok(None) };
        let item = match &found.value {
            Some(value) if Manifest::of(value).is_none() => to_item(value, None),
            _ => to_item(&message::Value::Bytes(self.download(Text::of(found)?).await?), None),
        };
        Ok(Some(item.value))
    }

    /// The most memory that a value for this database may take while it is decoded.
    pub(crate) fn value_bytes_max(&self) -> usize {
        if self.is_serial() { 2 * SERIAL_EFFECT_BYTES_MAX } else { SHARDED_VALUE_BYTES_MAX }
    }
}

/// A value of the sharded port as Redis would hold it, with the type that TYPE reports. Requires: it is not an object.
pub(crate) fn to_item(value: &message::Value, expiry_ms: Option<u64>) -> Item {
    let change = match value {
        message::Value::Json(_)
            if value.is_sorted_set()
                && let Ok(scores) = scores_in(Some(value)) =>
        {
            KeyChange::SetScores(scores.into_iter().map(|(name, score)| Scored { score, name }).collect())
        }
        message::Value::Json(_)
            if value.key_type() == KeyType::Hash
                && let Some(fields) = fields_in(value) =>
        {
            KeyChange::SetFields(fields.into_iter().collect())
        }
        message::Value::Set(members) => KeyChange::AddMembers(members.iter().collect()),
        message::Value::Bytes(text) | message::Value::Json(text) | message::Value::Counter(text) => KeyChange::Put(text.clone()),
        message::Value::Typed(typed) => KeyChange::Put(typed.bytes()),
    };
    Item::build([change], expiry_ms).expect("each of these changes creates a value")
}
