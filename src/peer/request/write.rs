//! Replicates a prepared write, counts its acks and replies.

use super::operation::{Machine, Operation};
use crate::broken::mutant;
use crate::coordinator::{Acknowledged, Outcome, Written, receipt};
use crate::message::{Applied, Attempt, Message, OperationId, Position, Reply};
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{RetryNote, Whereabouts};

impl Peer {
    /// Starts a round of a write under a new operation id: queues it for the other replicas and applies it locally, together with
    /// its dedup entry.
    #[inline]
    pub(super) fn replicate(
        &mut self,
        now: Now,
        mut operation: Operation,
        (partition, found): (PartitionId, Whereabouts),
        dedup_entry: Option<&RetryNote>,
        outbox: &mut Vec<Output>,
    ) {
        let Machine::Write { write, .. } = &mut operation.machine else { return };
        let (me, id) = (self.cluster.me(), self.next_operation_id());
        let local = write.start(me, id, &self.cluster.preference_list(partition), self.outgoing.effects());
        self.begin(now, id, operation);
        let Some(apply) = local else { return };
        mutant!(FoldsUnseen, return self.send_loopback(Message::Apply(apply), Position(0)));
        match self.apply_in_order(now, me, (partition, found), &apply, dedup_entry, outbox) {
            Some(ack) if ack.after <= self.released() => self.on_write_applied(now, me, id, &ack.applied, outbox),
            Some(ack) => self.acknowledge(me, &apply, ack),
            None => {}
        }
    }

    /// Handles a replica's response to one or more writes or hint deliveries.
    pub(in crate::peer) fn on_applied(&mut self, now: Now, from: MemberId, applied: &Applied, outbox: &mut Vec<Output>) {
        for id in &applied.operations {
            if !self.on_hint_applied(now, from, *id, applied) {
                self.on_write_applied(now, from, *id, applied, outbox);
            }
        }
    }

    fn on_write_applied(&mut self, now: Now, from: MemberId, id: OperationId, applied: &Applied, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::Write { write, .. } = &mut operation.machine else { return };
        match write.on_applied(from, applied) {
            // Another fallback node may accept it.
            Outcome::Pending if applied.refused.is_some() => self.replicate_to_fallbacks(id),
            Outcome::Pending => {}
            Outcome::Again => {
                let partition = self.cluster.partition_of(write.key());
                let Some(operation) = self.requests.operations.remove(&id) else { return };
                self.replicate(now, operation, (partition, Whereabouts::default()), None, outbox);
            }
            Outcome::Done(written) => self.finish_write(id, written, outbox),
        }
    }

    /// Sends a write to newly selected fallback nodes.
    pub(super) fn replicate_to_fallbacks(&mut self, id: OperationId) {
        let Some(Machine::Write { write, .. }) = self.requests.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let walk = self.cluster.preference_list(self.cluster.partition_of(write.key()));
        if let Some(Machine::Write { write, .. }) = self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            write.send_to_new(id, &walk, self.outgoing.effects());
        }
    }

    fn finish_write(&mut self, id: OperationId, written: Written, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let Machine::Write { write, removal } = &operation.machine else { return };
        self.requests.counter_compaction.acknowledge(write.key(), &written.dots);
        let coordinator = Attempt { member: self.cluster.me(), start: self.replica.store().start() };
        let seal = operation.wants_context.then(|| self.cluster.seal_keys());
        let receipt = receipt(written, coordinator, write.key(), seal);
        if let Some((session, number)) = *removal {
            self.requests.retries.acknowledge(session, number, Acknowledged { demand: write.demand(), receipt: receipt.clone() });
        }
        let to = operation.to;
        self.requests.operations.end(&id);
        self.reply(to, Reply::Written(receipt), Position(0), outbox);
    }
}
