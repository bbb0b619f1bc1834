//! Reads many whole keys of the sharded port at the same time.

use super::database::Database;
use crate::base::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::Reply;
use crate::message::values::BriefReply;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::{Part, unexpected_reply};
use bytes::Bytes;

impl<B: RedisBackend> Database<B> {
    /// Reads keys in one call, and then each value that this has left out in a call of its own.
    pub(crate) async fn read_batch(&self, keys: Vec<Bytes>) -> Vec<BriefReply> {
        let mut replies = self.backend.read_all(keys).await;

        let mut left_out = Vec::new();
        for (index, reply) in replies.iter().enumerate() {
            if let BriefReply::Large { key, .. } = reply {
                left_out.push((index, key.clone()));
            }
        }
        if left_out.is_empty() {
            return replies;
        }

        // Boxed, so that the future of the usual case stays small.
        let reads = left_out.iter().map(|(_, key)| self.backend.read_all(vec![key.clone()]));
        Box::pin(for_each_concurrent(RESP_CONCURRENT_KEYS, reads, |nth, mut alone| {
            replies[left_out[nth].0] = alone.pop().unwrap_or_else(|| unexpected_reply().into());
            true
        }))
        .await;
        replies
    }

    /// Reads up to `RESP_CONCURRENT_KEYS` keys at the same time, and returns their replies in order.
    /// Requires: [`Database::reads_plainly`] holds for each key.
    pub(crate) async fn read_plain_keys(&self, keys: Vec<Bytes>) -> Vec<BriefReply> {
        if keys.first().is_some_and(|key| self.batches_read(key)) {
            return self.read_batch(keys).await;
        }

        let mut replies = vec![BriefReply::Missing; keys.len()];
        for_each_concurrent(RESP_CONCURRENT_KEYS, keys.iter().map(|key| self.peek(key, Part::Whole)), |index, read| {
            replies[index] = match read {
                Ok(Some(found)) => BriefReply::take(&mut Reply::Found(found)),
                Ok(None) => BriefReply::Missing,
                Err(failure) => failure.into(),
            };
            true
        })
        .await;
        replies
    }
}
