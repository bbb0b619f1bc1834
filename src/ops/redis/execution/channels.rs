//! Publishes a message, at once or with the commit of a block or script.

use super::database::{Database, Mode};
use crate::broken::mutant;
use crate::message::channel::{ChannelCall, Published};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::unexpected_reply;
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Publishes a message, and returns the number of its receivers.
    pub(crate) async fn publish(&self, channel: &Bytes, payload: &[u8]) -> Result<usize, Response> {
        // A slice would keep its whole input buffer alive for as long as a subscriber is behind.
        let message = Published { channel: Bytes::copy_from_slice(channel), payload: Bytes::copy_from_slice(payload) };
        let mut mode = &self.mode;
        mutant!(PublishedBeforeCommit, mode = &Mode::Direct);

        let count = || ChannelCall::CountReceivers(vec![channel.clone()]);
        let call = match mode {
            Mode::Staged(staging) => staging.publish(message).map(|()| count())?,
            Mode::Serial(workspace) => workspace.borrow_mut().publish(message).map(|()| count())?,
            _ => ChannelCall::Publish(vec![message]),
        };

        let receivers = self.backend.call_channels(call).await?.counts.pop().ok_or_else(unexpected_reply)?;
        Ok(receivers as usize)
    }
}
