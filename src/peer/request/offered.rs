//! A SET that is prepared before it has its lock, and applied only afterwards (see `lock::offer`).

use super::Requests;
use super::admit::deadline;
use super::operation::{Machine, Operation, ReplyTo};
use super::write::WriteRound;
use crate::broken::mutant;
use crate::coordinator::{Plan, Write, WriteConcern};
use crate::limits::{LOCK_OFFER_BYTES_MAX, TTL_MS_MAX};
use crate::message::lock::{LockId, Offer};
use crate::message::values::ValueWrite;
use crate::message::{Apply, Failure, FailureKind, OperationId, Quorum, Recipients};
use crate::peer::env::Cx;
use crate::peer::replica::{Method, Replica};
use crate::ring::PartitionId;
use crate::storage::LookupHint;
use crate::vclock::{Kind, Leaf, Path};

/// The coordinator and the lock server.
const QUORUM: usize = 2;

/// A write that has its dot. It must end in [`Requests::commit_offered`] or [`OfferedWrite::abandon`].
#[derive(Debug)]
pub(in crate::peer) struct OfferedWrite {
    partition: PartitionId,
    operation: OperationId,
    /// The hash of the local state against which it was prepared.
    digest: u64,
    plan: Plan,
}

impl OfferedWrite {
    pub fn to_offer(&self, id: LockId) -> Offer {
        Offer { id, digest: self.digest, operation: self.operation, key: self.plan.key.clone(), entry: self.plan.entry.clone() }
    }

    /// True if the local replica has received no other write of the key since. Read repair may have brought this one.
    pub fn is_current(&self, cx: &Cx<'_>, replica: &mut Replica) -> bool {
        mutant!(OfferOutdated, return true);
        let Some(digest) = replica.digest(cx.cluster, self.partition, &self.plan.key) else { return false };
        let state = || replica.store().plain_state(self.partition, &self.plan.key, LookupHint::default());
        digest == self.digest || state().is_some_and(|state| state.dot == Some(self.plan.dots[0]))
    }

    /// True if the local replica has received a write that replaces this one, or has seen this one and cannot tell at once.
    pub fn is_superseded(&self, replica: &mut Replica) -> bool {
        let is_ready = replica.check_ready(self.partition, &self.plan.key).is_ok();
        let store = replica.store_mut();
        let key = &self.plan.key;
        let dot = self.plan.dots[0];
        let is_seen = store.clock(self.partition).contains(dot) || store.read_context(self.partition, key).has_seen(dot);
        is_seen && !(is_ready && store.read_dots(self.partition, key).is_ok_and(|(entry, _)| entry.is_live(dot)))
    }

    /// Replicates the version without waiting for acks, so that the next local write supersedes it. If it were dropped, the
    /// server could still store it later, and its dot would be a gap in the owners' clocks.
    pub fn abandon(self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let me = cx.cluster.me();
        let apply = Apply::new(OperationId(0), self.plan.key, self.plan.entry);
        replica.apply_in_order(cx, me, (self.partition, LookupHint::default()), &apply, None, Method::Any);

        let mut others: Recipients = cx.cluster.owners_of(self.partition).iter().copied().filter(|owner| *owner != me).collect();
        others.sort_unstable();
        cx.outgoing.messages().send_entry(others, apply);
    }
}

impl Requests {
    /// Prepares a SET of a key that is absent or holds one string. `None` for any other, and for one that admission might reject.
    pub fn prepare_offered(&self, cx: &mut Cx<'_>, replica: &mut Replica, write: &ValueWrite) -> Option<OfferedWrite> {
        let ValueWrite { key, value, ttl_ms } = write;
        let cluster = cx.cluster;
        let lookup = LookupHint::default();
        let partition = self.admit_key(cluster, replica, key, lookup).ok()?;

        let is_pair = cluster.is_confirmed() && cluster.owners_of(partition).len() / 2 + 1 == QUORUM;
        let store = replica.store();
        let has_room = replica.has_disk_space(true) && !store.is_short_of_memory() && store.can_issue_dots(partition, 1);
        let is_valid_ttl = *ttl_ms == 0 || (*ttl_ms <= TTL_MS_MAX && cluster.clock_skew_warning(cx.now).is_none());
        if !(is_pair && has_room && is_valid_ttl && value.len() <= LOCK_OFFER_BYTES_MAX) {
            return None;
        }

        let digest = replica.digest(cluster, partition, key)?;
        let current = replica.store().plain_state(partition, key, lookup)?.dot;
        // A counter may gain amounts meanwhile. If the offer removed only the first, a read could return the sum of the rest.
        if current.is_some() && replica.read_local_plain(cluster, partition, key, lookup)?.0.kind != Kind::Bytes {
            return None;
        }

        let expiry_ms = if *ttl_ms == 0 { 0 } else { cx.now.wall_ms.saturating_add(*ttl_ms) };
        let leaf = Leaf { path: Path::ROOT, kind: Kind::Bytes, value: value.clone() };
        let version = leaf.into_version(replica.store_mut().issue_dots(partition, 1), cx.clock.issue(cx.now.wall_ms), expiry_ms);
        let plan = Plan::plain(key.clone(), &version, current, replica.store().clock(partition), false);
        Some(OfferedWrite { partition, operation: cx.next_operation_id(), digest, plan })
    }

    /// Replicates an offered write like any other. If the lock server has just stored it, that ack is already on its way.
    pub fn commit_offered(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, to: ReplyTo, offered: OfferedWrite) {
        let OfferedWrite { partition, operation: id, plan, .. } = offered;
        cx.stats.counts_mut().puts += 1;

        // A ring change may have begun since the offer.
        let route = cx.cluster.route(partition);
        let majority = |owners: &[_]| Quorum::Default.capped_size(owners.len());
        let concern = WriteConcern { w: majority(route.owners()), strict: false, needs_owners: false };
        let mut write = Write::new(plan, route.owners(), concern);
        if let Some(owners) = route.joint_owners() {
            write.require_joint_quorum(owners, majority(owners));
        }

        let machine = Machine::Write { write, delete_id: None };
        let operation = Operation { to, deadline_ms: deadline(cx.now, 0), machine, wants_context: false };
        let round = WriteRound { id, is_resumed: false, partition, lookup: LookupHint::default() };
        self.replicate(cx, replica, round, operation, None);
    }
}

/// The second write of a SET may be rejected, but its offered version has been replicated by then.
#[cold]
pub(super) fn correct_failure(cx: &Cx<'_>, to: ReplyTo, failure: &mut Failure) {
    let lock = match to {
        ReplyTo::Part(part) => cx.outgoing.groups.lock_of(part),
        ReplyTo::Peer(member, operation) => cx.outgoing.handover_locks.get(&(member, operation)).copied(),
        _ => None,
    };
    if failure.kind != FailureKind::Unknown && lock.is_some_and(|id| cx.outgoing.rewriting_locks.contains(&id)) {
        let message = format!("the write may or may not take effect: read the key to check (second attempt: {})", failure.message);
        *failure = Failure::new(FailureKind::Unknown, message);
    }
}
