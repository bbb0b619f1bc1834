//! Publishes a message, at once or with the commit of a block or script.

use super::database::{Database, Mode};
use crate::auth::Action;
use crate::broken::unless_mutant;
use crate::message::channel::{ChannelCall, Published};
use crate::message::reserved_channels::is_notification_channel;
use crate::message::{DatabaseId, INTERNAL_PREFIX};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::unexpected_reply;
use bytes::Bytes;

const SHARD_PREFIX: &[u8] = b"shard:";

/// The channel that carries a shard channel. Its name is reserved, so that neither SUBSCRIBE nor a pattern reaches it.
pub(crate) fn shard_channel(name: &[u8]) -> Bytes {
    [&INTERNAL_PREFIX[..], SHARD_PREFIX, name].concat().into()
}

/// The inverse of [`shard_channel`].
#[inline]
pub(crate) fn shard_name(channel: &Bytes) -> Option<Bytes> {
    Some(channel.slice_ref(channel.strip_prefix(INTERNAL_PREFIX)?.strip_prefix(SHARD_PREFIX)?))
}

impl<B: RedisBackend> Database<B> {
    /// Publishes a message, and returns the number of its receivers.
    pub(crate) async fn publish(&self, channel: &Bytes, payload: &[u8]) -> Result<usize, Response> {
        // A slice would keep its whole input buffer alive for as long as a subscriber is behind.
        let message = Published {
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
            database: self.database_of_channel(&shard_name(channel).unwrap_or_else(|| channel.clone())),
        };
        let count = || ChannelCall::CountReceivers(vec![channel.clone()]);
        let call = match unless_mutant!(PublishedBeforeCommit, &self.mode, &Mode::Direct) {
            Mode::Staged(staging) => staging.publish(message).map(|()| count())?,
            Mode::Serial(workspace) => workspace.borrow_mut().publish(message).map(|()| count())?,
            _ => ChannelCall::Publish(vec![message]),
        };

        let receivers = self.backend.call_channels(call).await?.counts.pop().ok_or_else(unexpected_reply)?;
        Ok(receivers as usize)
    }

    /// The selected database, if the user's rights on the channel are there. Redis ignores the database of a publisher, so a client
    /// may not have selected its own.
    fn database_of_channel(&self, name: &[u8]) -> Option<DatabaseId> {
        // Only a user with all databases may publish these, in the place of the server.
        if is_notification_channel(name) {
            return None;
        }

        let mut candidates = [self.selected].into_iter().chain(DatabaseId::all());
        // A token that has just been revoked has none, and its message must not then reach all.
        Some(candidates.find(|database| self.backend.may(Action::Receive(*database, name))).unwrap_or(self.selected))
    }
}
