//! Copies or moves a value, with its expiry, to another key. The command must run on a copy of both keys.

use super::database::Database;
use super::workspace::Workspace;
use crate::limits::{DOCUMENT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::operation::Edit;
use crate::message::{Body, Change, Expiry, KeyStep, Manifest, Value, key_name};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::KeyChange;
use crate::vclock::json_text;
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Copies a key. Returns false if the source is missing, or the destination exists and may not be replaced.
    pub(crate) async fn copy_key(&self, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
        if let Some(mut workspace) = self.workspace() {
            return workspace.copy_key(from, to, may_replace);
        }

        let Some((expiry, value)) = read_value(self, from).await? else { return Ok(false) };
        if !may_replace && self.exists(to).await? {
            return Ok(false);
        }
        self.all_or_nothing(write_value(self, to, value, expiry)).await?;
        Ok(true)
    }

    /// Renames a key, and returns true if the value has moved. Fails if the source is missing.
    pub(crate) async fn rename_key(&self, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
        self.check_key(to)?;
        if let Some(mut workspace) = self.workspace() {
            return workspace.rename_key(from, to, may_replace);
        }

        let (expiry, value) = read_value(self, from).await?.ok_or_else(no_such_key)?;
        let is_taken = self.get(to).await?.is_some();
        if from == to || (is_taken && !may_replace) {
            return Ok(false);
        }

        self.all_or_nothing(write_value(self, to, value, expiry)).await?;
        self.apply(KeyStep::new(from.clone()).then(Edit::DELETE_KEY)).await?;
        Ok(true)
    }
}

impl Workspace {
    fn copy_key(&mut self, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
        let Some(item) = self.item(from).cloned() else { return Ok(false) };
        if !may_replace && self.item(to).is_some() {
            return Ok(false);
        }
        self.replace_with_item(to, item)?;
        Ok(true)
    }

    fn rename_key(&mut self, from: &Bytes, to: &Bytes, may_replace: bool) -> Result<bool, Response> {
        self.item(from).ok_or_else(no_such_key)?;
        let is_taken = self.item(to).is_some();
        if from == to || (is_taken && !may_replace) {
            return Ok(false);
        }
        self.change(from, KeyChange::Rename(to.slice_ref(key_name(to))));
        Ok(true)
    }
}

fn no_such_key() -> Response {
    Response::invalid("no such key")
}

async fn read_value(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<(Expiry, Value)>, Response> {
    Ok(db.get(key).await?.and_then(|found| Some((Expiry::exactly(found.expires_at()), found.value?))))
}

async fn write_value(db: &Database<impl RedisBackend>, to: &Bytes, value: Value, expiry: Expiry) -> Result<(), Response> {
    if Manifest::of(&value).is_some() {
        return Err(Response::error(format!(
            "a string above {VALUE_BYTES_MAX} bytes, or an S3 object in chunks, cannot be renamed or copied: SET it again"
        )));
    }

    let write = async |edit| db.apply(KeyStep::new(to.clone()).then(edit)).await;
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => write(Edit::put(Body::Bytes(bytes), expiry)).await?,
        Value::Typed(typed) => write(Edit::put(Body::Typed(typed), expiry)).await?,
        Value::Json(json) if let Some((first, patch)) = split_oversized(&json) => {
            write(Edit::put(Body::Json(first), expiry)).await?;
            write(Edit { change: Change::Merge(patch), expiry: Expiry::Keep }).await?
        }
        Value::Json(json) => write(Edit::put(Body::Json(json), expiry)).await?,
        Value::Set(members) => {
            // Unlike a put, adding members would keep those that the target already has.
            write(Edit::DELETE_KEY).await?;
            let change = Change::Elements { path: String::new(), add: members.iter().collect(), remove: Vec::new() };
            write(Edit { change, expiry }).await?
        }
    };
    Ok(())
}

/// A hash or sorted set can be within its limits although its text, with all its punctuation, exceeds that of one write. Splits
/// such an object into a smaller one and a merge patch.
fn split_oversized(json: &[u8]) -> Option<(Bytes, Bytes)> {
    if json.len() <= DOCUMENT_BYTES_MAX {
        return None;
    }

    let mut members = json_text::members(json)?;
    let mut room = DOCUMENT_BYTES_MAX - "{}".len();
    let patch = json_text::object(members.extract_if(.., |name, value| {
        let bytes = serde_json::Value::from(&**name).to_string().len() + value.len() + ":,".len();
        // A patch would drop a null, also one inside an object.
        let is_taken = bytes <= room && !value.starts_with(['n', '{']);
        if is_taken {
            room -= bytes;
        }
        is_taken
    }));
    Some((json_text::object(members).into(), patch.into()))
}
