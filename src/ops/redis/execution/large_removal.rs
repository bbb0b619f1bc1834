//! Removes more members than fit a transaction. The removal runs as a block, which sends only the members that exist.

use super::combine::{Job, LargeRemoval};
use super::database::{Database, Mode};
use super::optimistic::run_on_copy;
use crate::limits::{RESP_COMBINED_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::Part;
use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::text::outcome_reply;
use bytes::Bytes;
use std::slice;
use twox_hash::XxHash3_64;

/// The share of a group that leaves each operation a step of the commit.
const OPERATION_BYTES: usize = RESP_COMBINED_BYTES_MAX / TRANSACTION_OPERATIONS_MAX;
/// Approximate size of a member, besides its data.
const MEMBER_BYTES: usize = 64;

pub(super) async fn run(db: &Database<impl RedisBackend>, key: &Bytes, operation: Operation) -> CommandResult {
    let job = LargeRemoval(operation);
    db.listener.large_removals.run(db, XxHash3_64::oneshot(key), slice::from_ref(key), job).await.result
}

impl Job for LargeRemoval {
    type Error = Response;

    /// Operations of two kinds may depend on whether the first removes the key's last member, which a sample does not show.
    fn combines_with(&self, other: &LargeRemoval) -> bool {
        std::mem::discriminant(&self.0) == std::mem::discriminant(&other.0)
    }

    fn bytes(&self) -> usize {
        OPERATION_BYTES + self.0.bytes(MEMBER_BYTES)
    }

    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[LargeRemoval]) -> Result<Vec<Response>, Response> {
        let key = &keys[0];
        let sample = Part::Sample(jobs.iter().flat_map(|job| job.0.paths()).collect());
        let evaluate_all = async |copy: &Database<_>| {
            let Mode::Staged(staging) = &copy.mode else { unreachable!("it is a copy") };
            Ok(Vec::from_iter(jobs.iter().map(|job| staging.run(key, &job.0))))
        };
        let results = run_on_copy(db, key, sample, evaluate_all).await?;

        let replies = jobs.iter().zip(results).map(|(LargeRemoval(operation), result)| {
            let (outcome, previous) = result?;
            db.count_previous(operation, previous.as_ref());
            outcome_reply(operation, outcome, previous)
        });
        Ok(replies.map(|reply| reply.unwrap_or_else(|error| error)).collect())
    }
}
