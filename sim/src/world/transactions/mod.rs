//! The transactional workload: records its history, and runs the checks of the transaction oracle that concern its keys.

mod clients;

use super::World;
use super::calls::{Call, Response};
use crate::oracle::Violation;
use crate::oracle::transactions::{Invocation, TransactionHistory};
use crate::request::NativeRequest;
use clients::Clients;
use henge::message::{Failure, FailureKind, MemberId, Transaction, TransactionOutcome};
use henge::unstable::message::{Reply, TransactionResult};
use henge::unstable::ring::PartitionId;
use std::collections::{BTreeMap, BTreeSet};

/// The state of the workload.
#[derive(Default)]
pub(super) struct Transactions {
    histories: BTreeMap<PartitionId, TransactionHistory>,
    /// Partitions that have lost a majority of their owners at once.
    excused: BTreeSet<PartitionId>,
    clients: Clients,
    /// Calls that have not ended.
    in_flight: usize,
}

impl World {
    /// Sends a transaction once, and records it in the history. `on_end` gets its outcome, if it has one.
    pub(crate) fn transact(
        &mut self,
        client: u64,
        node: usize,
        transaction: Transaction,
        on_end: impl FnOnce(&mut World, &Transaction, Option<TransactionOutcome>) + 'static,
    ) {
        let (call, deadline_ms) = (Call::Transaction(transaction.clone()), transaction.deadline_ms);
        let invocation = self.record_invocation(transaction);
        self.call(client, node, &call, deadline_ms, move |world, response| {
            let reply = response.into_transaction_result();
            world.record_reply(&invocation, &reply);
            on_end(world, &invocation.transaction, reply.ok());
        });
    }

    /// Sends a plain write for a scripted run, which must be acknowledged. The history allows it to have `effect` at most once.
    pub(crate) fn write_among_transactions(&mut self, client: u64, node: usize, request: NativeRequest, effect: Transaction) {
        let deadline_ms = self.record_invocation(effect).transaction.deadline_ms;
        self.call(client, node, &Call::Request(request.into()), deadline_ms, |world, response| {
            world.transactions.in_flight -= 1;
            if !matches!(response, Response::Request(Reply::Written(_))) {
                world.violations.push(Violation::new("scenario", format!("a scripted write ended with {response:?}")));
            }
        });
    }

    fn history_of(&mut self, transaction: &Transaction) -> &mut TransactionHistory {
        let partition = self.partition_of(&transaction.operations[0].key);
        let history = self.transactions.histories.entry(partition).or_default();
        if self.clocks_jumped {
            history.allow_clock_faults();
        }
        history
    }

    fn record_invocation(&mut self, transaction: Transaction) -> Invocation {
        self.transactions.in_flight += 1;
        self.named_keys.extend(transaction.operations.iter().map(|operation| operation.key.clone()));
        let time = self.time;
        self.history_of(&transaction).invoke(transaction, time)
    }

    fn record_reply(&mut self, invocation: &Invocation, reply: &TransactionResult) {
        self.transactions.in_flight -= 1;
        let time = self.time;
        self.history_of(&invocation.transaction).reply(invocation, reply, time);
        self.stats.transactions.count(reply);
        let Err(Failure { kind, message, .. }) = reply else { return };
        let is_allowed = match kind {
            FailureKind::BadRequest | FailureKind::BadContext | FailureKind::TooLarge | FailureKind::TooManySiblings => false,
            FailureKind::Unknown => !self.plan.is_fault_free(),
            _ => !self.plan.transactions.is_some_and(|plan| plan.is_healthy),
        };
        if !is_allowed {
            self.violations
                .push(Violation::new("transaction", format!("a transaction failed without cause as {kind:?}: {message}")));
        }
    }

    /// Excuses, from now on, the partitions in which `victims` are a majority of the owners.
    pub(super) fn record_lost_majorities(&mut self, victims: &[MemberId]) {
        let is_lost = |owners: &[MemberId]| owners.iter().filter(|owner| victims.contains(owner)).count() > owners.len() / 2;
        let mut newly_lost = Vec::new();
        for partition in self.partitions() {
            let topologies = self.ring.epochs.since(self.oldest_epoch());
            let mut routes = topologies.map(|topology| &topology.routes()[usize::from(partition.0)]);
            if !routes.any(|route| is_lost(route.owners())) || !self.transactions.excused.insert(partition) {
                continue;
            }
            if let Some(history) = self.transactions.histories.get(&partition) {
                self.stats.count_fault("lost majority under transactions");
                self.violations.extend(history.check());
            }
            newly_lost.push(partition);
        }
        self.check_atomic_groups(|_, partition| newly_lost.contains(&partition));
        self.check_s3_histories(|_, partition| newly_lost.contains(&partition));
    }

    /// True if the partition has lost a majority of its owners at once.
    pub(super) fn has_lost_majority(&self, partition: PartitionId) -> bool {
        self.transactions.excused.contains(&partition)
    }

    /// Transaction oracle: the histories so far are linearizable.
    pub(crate) fn check_transaction_histories(&mut self) {
        let Transactions { histories, excused, .. } = &self.transactions;
        let judged = histories.iter().filter(|(partition, _)| !excused.contains(partition));
        self.violations.extend(judged.flat_map(|(_, history)| history.check()));
    }

    /// True if only transactions have issued the partition's dots, and their proposers know the fate of each. Even a running
    /// generation must then leave neither clock gaps nor contexts.
    pub(super) fn accounts_for_every_dot(&self, partition: PartitionId) -> bool {
        self.transactions.histories.contains_key(&partition)
            && self.plan.objects.is_none()
            && self.plan.redis.is_none()
            && !self.plan.has_serial_clients
            && !self.has_collection_in(partition)
            && self.disks_lost == 0
            && self.history.writes().iter().all(|write| self.partition(write.key) != partition)
            && self.members().filter_map(|node| node.peer.as_ref()).all(|peer| peer.transaction_stats().undecided == 0)
    }
}
