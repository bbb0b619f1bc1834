//! The commit of a chosen batch: each delta is applied like any replicated write, but synced, and never stored as a hint.

use crate::broken::unless_mutant;
use crate::consensus::{Batch, Votes};
use crate::membership::Route;
use crate::message::writes::{MergeResult, ReplicatedWrite};
use crate::message::{Ack, Acks, Applied, Apply, OperationId, Recipients};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;
use crate::storage::LookupHint;

#[derive(Debug)]
pub(super) struct Commit {
    /// For each delta, its id and the replicas that have synced it. The ids ascend.
    deltas: Vec<(OperationId, Votes)>,
    /// The results of the first deltas, until they have been sent once.
    results: Vec<Option<Box<MergeResult>>>,
    acks: Acks,
}

impl Commit {
    /// The commit of this many of a batch's first deltas.
    pub fn new(cx: &mut Cx<'_>, count: usize, results: Vec<Option<Box<MergeResult>>>) -> Commit {
        let deltas = (0..count).map(|_| (cx.next_operation_id(), Votes::default())).collect();
        Commit { deltas, results, acks: Acks::new() }
    }

    /// The number of its deltas.
    pub fn len(&self) -> usize {
        self.deltas.len()
    }

    pub fn first_id(&self) -> Option<OperationId> {
        self.deltas.first().map(|(id, _)| *id)
    }

    /// Sends each delta to the replicas that have not acknowledged it.
    pub fn send(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, route: &Route, batch: &Batch) {
        debug_assert!(self.len() <= batch.deltas().len(), "a batch must repeat the deltas that are still being committed");
        let me = cx.cluster.me();
        let mut results = std::mem::take(&mut self.results).into_iter();
        for ((id, votes), delta) in self.deltas.iter().zip(batch.deltas()) {
            let apply = Apply::synced(*id, delta.key.clone(), delta.entry.clone());
            let merged = results.next().flatten();

            let mut others = Recipients::new();
            for writer in route.writers().filter(|writer| !votes.contains(*writer)) {
                if writer == me {
                    replica.on_write(cx, me, &apply, merged.as_deref(), LookupHint::default());
                } else {
                    others.push(writer);
                }
            }
            cx.outgoing.send_write(others, ReplicatedWrite { apply, merged });
        }
    }

    /// Returns false if the id is not one of this commit's.
    pub fn on_applied(&mut self, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        let Ok(index) = self.deltas.binary_search_by_key(&id, |delta| delta.0) else { return false };
        let is_last = index + 1 == self.deltas.len();
        let (_, votes) = &mut self.deltas[index];

        if !votes.contains(from) {
            votes.insert(from, true);
            if is_last {
                self.acks.push(Ack { member: from, sync: applied.sync });
            }
        }
        true
    }

    /// The acks of the last delta, once a quorum has every delta.
    pub fn result(&self, route: &Route) -> Option<Acks> {
        let is_done = self.deltas.iter().all(|(_, votes)| votes.is_quorum(route));
        unless_mutant!(CommitOnOne, is_done, is_done || !self.acks.is_empty()).then(|| self.acks.clone())
    }
}
