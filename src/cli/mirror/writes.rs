//! Writes the changes of a partition to the target, in as few transactions as keep each hash tag's changes together.

use super::Mirror;
use crate::cli::backup::summary::quoted;
use crate::cli::restore::{Target, takes_several_writes};
use crate::limits::{REQUEST_DEADLINE_MS, TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};
use crate::message::{Failure, FailureKind, KeySnapshot, RestoreMode};
use crate::ops::{snapshot, unexpected_reply};
use crate::ring::{PartitionId, partition_of, routing_key};
use bytes::Bytes;
use futures_util::future::{join, join_all};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const WRITE_DEADLINE: Duration = Duration::from_millis(REQUEST_DEADLINE_MS);
/// A peer evaluates a transaction without yielding, so independent keys go in smaller ones than the limit allows.
const BATCH_BYTES_MAX: usize = 256 << 10;
const WHOLE_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// About the size of a key's step in a transaction, besides the key and its value.
const STEP_BYTES: usize = 128;

/// Keys with their encoded snapshots, or with `None` if they are gone.
pub(super) type Keys = BTreeMap<Bytes, Option<Bytes>>;
type Change = (Bytes, Option<Bytes>);

#[derive(Default)]
struct Plan {
    /// The changes of one hash tag each.
    whole: Vec<Vec<Change>>,
    /// Independent keys of one partition of the target each.
    batches: Vec<Vec<Change>>,
    /// The keys that take several writes.
    large: Vec<(Bytes, KeySnapshot)>,
    /// A key of a hash tag whose changes fit no transaction.
    split: Option<Bytes>,
}

impl Mirror {
    /// Returns the keys whose large objects have gone from the source. All writes have ended when it returns, also after a failure.
    pub(super) async fn write(&self, keys: &Keys, is_listing: bool) -> Result<Vec<Bytes>, Failure> {
        let Plan { whole, batches, large, split } = Plan::new(keys, self.target.partitions, is_listing)?;
        if let Some(key) = split.filter(|_| !is_listing && !self.has_noted_split.replace(true)) {
            let tag = format!("the hash tag of {} has more changes in a second than one transaction takes", quoted(&key));
            self.follower.note(format!("{tag}; the target has a part of a transaction until the others are written"));
        }

        self.has_written.set(true);
        let client = self.target.client();
        let transactions = whole.iter().map(|keys| (keys, true)).chain(batches.iter().map(|keys| (keys, false)));
        let transactions = transactions.map(async |(keys, is_whole)| {
            let _turn = self.writes.acquire().await;
            let written = snapshot::replace(&client, keys, is_whole, REQUEST_DEADLINE_MS as u32).await;
            written.map(|()| None).map_err(|failure| refused(&keys[0].0, failure))
        });

        let target = Target::new(client.clone(), self.target.clock(), RestoreMode::Replace, self.follower.patience.clone());
        let uploads = large.into_iter().map(async |(key, snapshot)| {
            let _turn = self.uploads.acquire().await;
            let is_copied = Box::pin(target.copy_from(&self.follower.source.client(), &key, snapshot)).await;
            Ok((!is_copied.map_err(|failure| refused(&key, failure))?).then_some(key))
        });

        let (transactions, uploads) = join(join_all(transactions), join_all(uploads)).await;
        let (lost, failures): (Vec<_>, Vec<_>) = transactions.into_iter().chain(uploads).partition(Result::is_ok);
        // The caller must learn of any unknown outcome.
        match failures.into_iter().filter_map(Result::err).max_by_key(|failure| failure.kind == FailureKind::Unknown) {
            Some(failure) => Err(failure),
            None => Ok(lost.into_iter().flatten().flatten().collect()),
        }
    }
}

impl Plan {
    /// The keys of a listing are independent, since the target is not whole before its end.
    fn new(keys: &Keys, partitions: u16, is_listing: bool) -> Result<Plan, Failure> {
        let mut plan = Plan::default();
        let mut by_tag = BTreeMap::<&[u8], Vec<Change>>::new();
        for (key, packed) in keys {
            let snapshot = packed.as_ref().map(KeySnapshot::decode).transpose().map_err(|_| unexpected_reply())?;
            match snapshot.zip(packed.as_ref()).filter(|(snapshot, packed)| takes_several_writes(snapshot, packed)) {
                Some((snapshot, _)) => plan.large.push((key.clone(), snapshot)),
                None => by_tag.entry(routing_key(key)).or_default().push((key.clone(), packed.clone())),
            }
        }

        let mut independent = BTreeMap::<PartitionId, Vec<Change>>::new();
        for changes in by_tag.into_values() {
            if changes.iter().all(|(_, packed)| packed.is_some()) && (is_listing || changes.len() == 1) {
                independent.entry(partition_of(&changes[0].0, partitions)).or_default().extend(changes);
                continue;
            }
            let transactions = cut(changes, WHOLE_BYTES_MAX);
            plan.split = plan.split.or_else(|| transactions.get(1).map(|changes| changes[0].0.clone()));
            plan.whole.extend(transactions);
        }
        plan.batches = independent.into_values().flat_map(|changes| cut(changes, BATCH_BYTES_MAX)).collect();
        Ok(plan)
    }
}

/// Cuts changes into transactions, each of which has at most this size or one key.
fn cut(changes: Vec<Change>, bytes_max: usize) -> Vec<Vec<Change>> {
    let mut transactions: Vec<Vec<Change>> = Vec::new();
    let mut room = 0;
    for change in changes {
        let bytes = STEP_BYTES + change.0.len() + change.1.as_ref().map_or(0, Bytes::len);
        match transactions.last_mut().filter(|last| bytes <= room && last.len() < TRANSACTION_OPERATIONS_MAX) {
            Some(last) => last.push(change),
            None => {
                transactions.push(vec![change]);
                room = bytes_max;
            }
        }
        room = room.saturating_sub(bytes);
    }
    transactions
}

fn refused(key: &[u8], failure: Failure) -> Failure {
    Failure { message: format!("cannot write {} or a key beside it at the target: {failure}", quoted(key)), ..failure }
}
