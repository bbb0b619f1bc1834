//! Renews inherited expiries that a change of the key's expiry has missed (see `vclock::inherited`).
//!
//! The store reports a key once its replica has both writes. A renewal then runs like any change of expiry: it reads a majority
//! first, since the replica may only have missed that the expiry was shortened or the value removed.

use super::Requests;
use super::admit::deadline;
use super::operation::{Caller, ExpirySource, PendingWrite, ReplyTo};
use crate::coordinator::{Draft, Intent, WriteConcern};
use crate::limits::{RENEWAL_INTERVAL_MS, RENEWAL_TURN_MS, RENEWALS_PER_INTERVAL};
use crate::message::Quorum;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::PartitionId;
use crate::storage::LookupHint;
use crate::vclock::Entry;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

type KeyId = (PartitionId, Bytes);

/// The keys that may need a renewal. Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(super) struct Renewals {
    /// The next attempt for each key.
    due_ms: BTreeMap<KeyId, u64>,
    /// The same, earliest first.
    queue: BTreeSet<(u64, KeyId)>,
    next_batch_ms: u64,
}

impl Renewals {
    pub fn next_wake(&self) -> Option<u64> {
        self.queue.first().map(|(due_ms, _)| self.next_batch_ms.max(*due_ms))
    }

    /// A key that is already queued keeps its time.
    fn schedule(&mut self, key_id: KeyId, due_ms: u64) {
        self.queue.insert((*self.due_ms.entry(key_id.clone()).or_insert(due_ms), key_id));
    }

    fn pop_due(&mut self, now_ms: u64) -> Option<KeyId> {
        self.queue.first().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        let (_, key_id) = self.queue.pop_first()?;
        self.due_ms.remove(&key_id);
        Some(key_id)
    }

    /// Drafts a renewal whose read has succeeded, and cancels its retry. If the key needs another, the store reports it again.
    pub fn draft(&mut self, cluster: &Cluster, pending: &PendingWrite, entry: &Entry) -> Option<Draft> {
        if let Some((key_id, due_ms)) = self.due_ms.remove_entry(&(pending.partition, pending.key.clone())) {
            self.queue.remove(&(due_ms, key_id));
        }
        Draft::renewal(entry).filter(|_| cluster.is_holder(pending.partition))
    }
}

impl Requests {
    pub fn has_queued_renewals(&self) -> bool {
        !self.renewals.queue.is_empty()
    }

    /// Queues the keys that the store has reported. Owners take turns, so that usually only one of them writes.
    #[inline]
    pub fn schedule_renewals(&mut self, cx: &Cx<'_>, replica: &mut Replica) {
        while cx.cluster.topology().is_some()
            && let Some(key_id) = replica.store_mut().take_unrenewed()
        {
            let before = cx.cluster.owners_of(key_id.0).iter().take_while(|owner| **owner != cx.cluster.me());
            let turn = before.filter(|owner| cx.cluster.is_live(**owner)).count() as u64;
            self.renewals.schedule(key_id, cx.now.monotonic_ms + RENEWAL_INTERVAL_MS + turn * RENEWAL_TURN_MS);
        }
    }

    /// Starts a batch of the renewals that are due.
    #[inline]
    pub fn start_renewals(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let now_ms = cx.now.monotonic_ms;
        if self.renewals.next_wake().is_none_or(|due_ms| due_ms > now_ms) {
            return;
        }
        self.renewals.next_batch_ms = now_ms + RENEWAL_INTERVAL_MS;
        for _ in 0..RENEWALS_PER_INTERVAL {
            let Some((partition, key)) = self.renewals.pop_due(now_ms) else { return };
            if cx.cluster.is_holder(partition) && replica.store().expires_in_part(partition, &key) {
                self.renew(cx, replica, partition, key);
            }
        }
    }

    #[cold]
    fn renew(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, partition: PartitionId, key: Bytes) {
        let (owners, lookup) = (cx.cluster.owners_of(partition), LookupHint::default());
        let majority = Quorum::Default.capped_size(owners.len());
        let can_coordinate = cx.cluster.is_owner(partition)
            && cx.cluster.is_confirmed()
            && cx.cluster.count_live(owners) >= majority
            && self.admit_key(cx.cluster, replica, &key, lookup).is_ok();
        if !can_coordinate {
            return self.renewals.schedule((partition, key), cx.now.monotonic_ms + RENEWAL_TURN_MS);
        }
        let caller = Caller { resumed: None, to: ReplyTo::Repair, deadline_ms: deadline(cx.now, 0), wants_context: false };
        self.renewals.schedule((partition, key.clone()), caller.deadline_ms);
        let pending = PendingWrite {
            partition,
            key,
            intent: Intent::Expire { never: false },
            signed: None,
            quorum: Quorum::Default,
            concern: WriteConcern { w: majority, strict: false, needs_owners: false },
            expiry_ms: 0,
            expiry_source: ExpirySource::Renewal,
            id: None,
            caught_up: None,
            first_attempt: None,
            expiry_rewrite: None,
        };
        self.start_write(cx, replica, caller, pending, lookup);
    }
}
