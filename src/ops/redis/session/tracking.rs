//! The CLIENT subcommands for client-side caching, which a frontend calls on its session.

use super::dispatch::Session;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::sequencer::ClientHandle;
use crate::ops::redis::sequencer::tracking::commands;
use bytes::Bytes;

impl<B: RedisBackend> Session<B> {
    /// `CLIENT TRACKING ON | OFF [option …]`, from its third argument. `find` returns this peer's connection with an id, if that has
    /// the same token.
    pub fn track(&mut self, args: &[Bytes], find: impl FnOnce(i64) -> Option<ClientHandle>) -> CommandResult {
        commands::track(self.env.serial.as_mut(), &*self.db.backend, args, find)
    }

    pub(crate) fn stop_tracking(&mut self) {
        if let Some(client) = &mut self.env.serial {
            client.stop_tracking();
        }
    }

    /// `CLIENT CACHING YES | NO`.
    pub fn choose_caching(&mut self, choice: &[u8]) -> CommandResult {
        commands::choose_caching(self.env.serial.as_mut(), choice)
    }

    /// `CLIENT GETREDIR`.
    pub(crate) fn tracking_redirect(&self) -> i64 {
        commands::redirect_id(self.env.serial.as_ref())
    }

    /// `CLIENT TRACKINGINFO`.
    pub(crate) fn tracking_info(&self) -> Response {
        commands::info(self.env.serial.as_ref())
    }
}
