//! RESTORE of a hash whose fields have expiries.

use super::database::Database;
use crate::message::Expiry;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::unsupported;
use crate::rdb::{Contents, FieldExpiries};
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Like [`Database::restore`]. The fields that have expired are left out.
    pub(crate) fn restore_expiring_hash(
        &self,
        key: &Bytes,
        mut hash: Contents,
        mut field_expiries: FieldExpiries,
        expiry: Expiry,
        may_replace: bool,
    ) -> Result<bool, Response> {
        let Some(mut workspace) = self.workspace() else {
            return Err(Response::error(unsupported::SERIAL_ONLY).recommending_serial());
        };
        if !may_replace && workspace.item(key).is_some() {
            return Ok(false);
        }

        let time_ms = workspace.time_ms();
        let expires_at = expiry.resolve(None, time_ms);
        field_expiries.remove_expired(&mut hash, time_ms);
        if expires_at.has_passed(time_ms) || hash.is_empty_collection() {
            workspace.replace(key, Vec::new())?;
        } else {
            let item = hash.into_item(field_expiries, expires_at.unix_ms()).map_err(|error| Response::error(error.to_string()))?;
            workspace.replace_with_item(key, item)?;
        }
        Ok(true)
    }
}
