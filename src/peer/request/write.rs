//! Replicates a prepared write, counts its acks and replies.

use super::Requests;
use super::counter_delete::await_all_owners;
use super::operation::{ActiveOperation, Machine, ReplyTo, send_reply};
use crate::broken::mutant;
use crate::coordinator::update::Answer;
use crate::coordinator::{Acknowledged, Outcome, Write, Written, receipt};
use crate::message::writes::{MergeResult, ReplicatedWrite};
use crate::message::{Applied, Apply, Attempt, Failure, FailureReason, Lsn, OperationId, Reply};
use crate::peer::PeerMessage;
use crate::peer::cluster::health::{Criterion, Health};
use crate::peer::env::Cx;
use crate::peer::replica::{Incoming, Method, Replica, Task};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{DedupEntry, LookupHint};
use crate::vclock::pack;

/// One round of a write's replication.
pub(super) struct WriteRound {
    pub id: OperationId,
    /// True if the write was suspended under this id, and so already has a scheduled check.
    pub is_resumed: bool,
    pub partition: PartitionId,
    /// The prefetched lookup of the key.
    pub lookup: LookupHint,
    /// The merge result for the owners to install.
    pub merged: Option<Box<MergeResult>>,
}

impl WriteRound {
    /// A round under a new id, for which nothing has been prepared.
    pub fn new(id: OperationId, partition: PartitionId) -> WriteRound {
        WriteRound { id, is_resumed: false, partition, lookup: LookupHint::default(), merged: None }
    }
}

impl Requests {
    /// Starts a round of a write: applies it locally, together with its dedup entry, and queues it for the other replicas.
    #[inline(always)]
    pub(super) fn replicate(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        round: WriteRound,
        mut operation: ActiveOperation,
        dedup_entry: Option<&DedupEntry>,
    ) {
        let WriteRound { id, is_resumed, partition, lookup, merged } = round;
        let Machine::Write { write, .. } = &mut operation.machine else { return };
        let me = cx.cluster.me();
        let preference_list = cx.cluster.preference_list(partition);
        if !preference_list.down.is_empty() {
            write.relax_hints(|owner| cx.health().meets(owner, Criterion::Serving));
            require_owners(cx, write);
        }

        let own_hint = write.start(me, id, &preference_list, cx.outgoing.messages());
        let others = write.other_owners(me);
        let apply = write.apply(id);
        // A coordinator that holds a replica always applies the write, even if it has just ceased to be an owner.
        let is_missing_here = cx.cluster.is_holder(partition) && !write.is_acknowledged_by(me);
        let mut local = own_hint.as_ref().or(is_missing_here.then_some(&apply));
        // Register first: the local ack below may complete the write at once.
        self.register(cx.now, id, is_resumed, operation);

        mutant!(
            FoldsUnseen,
            local.take().into_iter().for_each(|it| replica.send_loopback(cx, PeerMessage::Apply(it.clone()), Lsn(0)))
        );
        let mut durable_ack = None;
        if let Some(apply) = local {
            match replica.apply_in_order(cx, me, &Incoming { apply, merged: merged.as_deref(), dedup_entry, lookup }, Method::Any) {
                Some(ack) if ack.after > replica.store().durable() => replica.acknowledge(cx, me, apply, ack),
                ack => durable_ack = ack,
            }
        }

        // The ack may start a second round, which must follow this one on the links.
        cx.outgoing.send_write(others, ReplicatedWrite { apply, merged });
        if let Some(ack) = durable_ack {
            self.on_write_applied(cx, replica, me, id, &ack.applied);
        }
    }

    /// Handles a replica's ack of a write.
    pub fn on_write_applied(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, id: OperationId, applied: &Applied) {
        self.skipped_chunks.on_applied(from, id);
        let Some(operation) = self.operations.get_mut(&id) else {
            if !self.late_deletes.is_empty() {
                self.on_late_ack(cx, replica, from, id, applied);
            }
            return;
        };
        let Machine::Write { write, .. } = &mut operation.machine else { return };

        // The value may be a counter. The lock of a Redis command already orders it with the increments.
        if !applied.unsuperseded.is_empty() && write.deletes_unseen_value() && !matches!(operation.to, ReplyTo::Update(_)) {
            await_all_owners(cx, write);
        }

        let outcome = write.on_applied(from, applied);
        self.finish_round(cx, replica, id, outcome);
    }

    /// Handles a replica's refusal, if `id` is a write.
    pub fn on_write_refused(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, id: OperationId, error: &Failure) {
        if error.reason == Some(FailureReason::LacksValues) {
            return self.send_whole_entry(cx, replica, from, id);
        }

        let Some(Machine::Write { write, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        match write.on_refused(from, &error.message) {
            // Another fallback node may accept it.
            Outcome::Pending => self.replicate_to_fallbacks(cx, id),
            outcome => self.finish_round(cx, replica, id, outcome),
        }
    }

    /// Sends a declined deadline again, together with its values.
    #[cold]
    pub fn send_whole_entry(&self, cx: &mut Cx<'_>, replica: &mut Replica, to: MemberId, id: OperationId) {
        let Some(Machine::Write { write, .. }) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let key = write.key().clone();
        let partition = cx.cluster.partition_of(&key);

        match replica.check_ready(partition, &key).and_then(|()| Ok(replica.store_mut().read(partition, &key)?)) {
            Ok((mut entry, _)) => {
                entry.fill(replica.store().clock(partition));
                if write.dots().iter().all(|dot| entry.has_seen(*dot)) {
                    cx.outgoing.messages().send(to, PeerMessage::Apply(Apply::new(id, key, pack(&entry))));
                }
            }
            Err(blocked) => {
                mutant!(DeclinedDeadlineNotLoaded, return);
                // If the record is unreadable, the next resend of the write is declined again.
                _ = replica.defer(cx, partition, Task::SendWholeEntry(key, to, id), blocked);
            }
        }
    }

    /// Completes a write that has its quorum and only waits for stragglers that are stuck or overdue.
    pub(super) fn prune_stragglers(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        if let Some(Machine::Write { write, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            if write.requires_owners() {
                require_owners(cx, write);
            }
            let outcome = write.prune_stragglers(cx.now.monotonic_ms, |member| paces_uploads(cx.health(), member));
            self.finish_round(cx, replica, id, outcome);
        }
    }

    /// Called when the rollback of a ring change is durable. Reads will never use its target layout, whose joiners are evicted,
    /// so writes stop waiting for it.
    pub fn on_rollback(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        mutant!(CancelKeepsJoint, return);
        let ids: Vec<OperationId> = self.operations.iter().map(|(id, _)| id).collect();
        for id in ids {
            if let Some(Machine::Write { write, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
                let outcome = write.abandon_joint_quorum(cx.cluster.owners_of(cx.cluster.partition_of(write.key())));
                self.finish_round(cx, replica, id, outcome);
            }
        }
    }

    #[inline(always)]
    fn finish_round(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, outcome: Outcome<Written>) {
        match outcome {
            Outcome::Pending => {}
            Outcome::Again => {
                let Some(operation) = self.operations.remove(&id) else { return };
                let Machine::Write { write, .. } = &operation.machine else { return };
                let partition = cx.cluster.partition_of(write.key());
                let dedup_entry = self.probes.remove(&(write.key().clone(), id)).flatten();
                let round = WriteRound::new(self.renumber(cx, id), partition);
                self.replicate(cx, replica, round, operation, dedup_entry.as_ref());
            }
            Outcome::Done(written) => self.finish_write(cx, replica, id, written),
        }
    }

    /// Sends a write to newly selected fallback nodes.
    pub(super) fn replicate_to_fallbacks(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        let Some(Machine::Write { write, .. }) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let preference_list = cx.cluster.preference_list(cx.cluster.partition_of(write.key()));
        if let Some(Machine::Write { write, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            require_owners(cx, write);
            write.send_to_new(id, &preference_list, cx.outgoing.messages());
        }
    }

    fn finish_write(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, written: Written) {
        let Some(operation) = self.operations.get(&id) else { return };
        let Machine::Write { write, delete_id } = &operation.machine else { return };
        if let ReplyTo::Write(delete) = operation.to {
            self.operations.end(&id);
            return self.on_probed(cx, replica, delete, &written.covered);
        }
        let is_applied = written.stood_in.is_empty() && written.acks.iter().any(|ack| ack.member == cx.cluster.me());
        self.counter_compaction.end(write.key(), &written.dots, is_applied);

        if let ReplyTo::Update(update) = operation.to {
            self.operations.end(&id);
            return cx.outgoing.answers.push(Lsn(0), (update, Answer::of_write(&written.covered, &written.stood_in)));
        }

        let coordinator = Attempt { member: cx.cluster.me(), generation: replica.store().generation() };
        let signing_keys = operation.wants_context.then(|| cx.cluster.signing_keys());
        let receipt = receipt(written, coordinator, write.key(), signing_keys);
        if let Some((session, number)) = *delete_id {
            self.dedup.acknowledge(session, number, Acknowledged { demand: write.concern(), receipt: receipt.clone() });
        }

        let to = operation.to;
        self.operations.end(&id);
        send_reply(cx, to, Reply::Written(receipt), Lsn(0));
    }
}

/// Keeps the quorum strict while the healthy owners can meet it, whatever has become of the others.
#[cold]
fn require_owners(cx: &Cx<'_>, write: &mut Write) {
    mutant!(UnannouncedStopCountsHints, {
        let mut owners = cx.cluster.route(cx.cluster.partition_of(write.key())).writers();
        if owners.all(|owner| cx.cluster.stages.of(owner) == crate::message::heartbeat::Stage::Serving) {
            return;
        }
    });
    write.require_owners(|owner| cx.health().meets(owner, Criterion::Serving));
}

/// True if a chunk waits for this replica beyond its majority.
pub(super) fn paces_uploads(health: Health<'_>, member: MemberId) -> bool {
    mutant!(ChunkWaitsForStuckOwner, return health.cluster.is_live(member));
    health.meets(member, Criterion::Serving)
}
