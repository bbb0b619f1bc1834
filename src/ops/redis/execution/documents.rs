//! Reads hashes and JSON documents. The sharded port stores a hash as a document with one string per field.

use super::collection::{Collection, Entries};
use super::database::Database;
use crate::message::{Found, Part, Value};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{Response, wrong_type};
use crate::serial;
use crate::vclock::{element_member, json_text};
use bytes::Bytes;

pub(crate) const HASH: Collection<Bytes> = Collection { parse: fields_of, view: serial::Value::as_hash };

impl<B: RedisBackend> Database<B> {
    /// The JSON text of a document, with at least this part; `None` if the key is missing. Only the sharded port has documents.
    pub(crate) async fn read_document(&self, key: &Bytes, part: Part) -> Result<Option<Bytes>, Response> {
        let Some(found) = self.read(key, part).await? else { return Ok(None) };
        let Some(Value::Json(document)) = found.value else { return Err(wrong_type()) };
        Ok(Some(document))
    }
}

fn fields_of(found: Option<Found>) -> Result<Entries<Bytes>, Response> {
    let Some(found) = found else { return Ok(Entries::new()) };
    found.value.as_ref().and_then(fields_in).ok_or_else(wrong_type)
}

/// The fields that HGETALL returns. `None` for a value of the wrong type.
pub(super) fn fields_in(value: &Value) -> Option<Entries<Bytes>> {
    let members = json_text::names_and_values(value.as_fields()?)?;
    let mut fields = Entries::new();
    for (name, value) in members {
        fields.insert(from_json(name), from_json(value));
    }
    Some(fields)
}

fn from_json(json: &str) -> Bytes {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if !text.contains('\\') => element_member(text),
        Some(_) if let Ok(text) = serde_json::from_str::<String>(json) => element_member(&text),
        _ => Bytes::copy_from_slice(json.as_bytes()),
    }
}
