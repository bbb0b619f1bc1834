//! Reads keys whose names a command forms while it runs, as SORT does. They get the checks that named keys get on admission.

use super::database::Database;
use super::workspace::Workspace;
use crate::auth::Action;
use crate::limits::SERIAL_KEY_BYTES_MAX;
use crate::message::{DatabaseId, is_reserved_name};
use crate::ops::redis::backend::{Authorizer, RedisBackend};
use crate::ops::redis::response::{Response, reserved_key};
use crate::serial::Item;

/// The rights of a command's user, and the selected database.
pub(crate) struct FormedKeys {
    authorizer: Authorizer,
    database: DatabaseId,
}

impl FormedKeys {
    pub(crate) fn of(db: &Database<impl RedisBackend>) -> FormedKeys {
        FormedKeys { authorizer: db.backend.authorizer(), database: db.selected }
    }

    /// Fails if the name is reserved or the user may not read it, whether or not the key exists.
    pub(crate) fn read<'a>(&self, workspace: &'a mut Workspace, name: &[u8]) -> Result<Option<&'a Item>, Response> {
        if is_reserved_name(name) {
            return Err(reserved_key());
        }
        let key = self.database.key(name);
        self.authorizer.authorize(Action::Read(&key))?;

        if name.len() > SERIAL_KEY_BYTES_MAX {
            return Ok(None);
        }
        workspace.count_lookup(&key);
        Ok(workspace.item(&key))
    }
}
