//! The commit of a chosen batch: each delta is applied like any replicated write, but synced, and never stored as a hint.

use crate::broken::mutant;
use crate::consensus::{Batch, Votes};
use crate::membership::Route;
use crate::message::writes::ReplicatedWrite;
use crate::message::{Ack, Acks, Applied, Apply, OperationId};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;
use crate::storage::LookupHint;

#[derive(Debug)]
pub(super) struct Commit {
    /// For each delta, its id and the replicas that have synced it. The ids ascend.
    deltas: Vec<(OperationId, Votes)>,
    acks: Acks,
}

impl Commit {
    pub fn new(cx: &mut Cx<'_>, batch: &Batch) -> Commit {
        let deltas = batch.deltas().iter().map(|_| (cx.next_operation_id(), Votes::default())).collect();
        Commit { deltas, acks: Acks::new() }
    }

    pub fn first_id(&self) -> Option<OperationId> {
        self.deltas.first().map(|(id, _)| *id)
    }

    /// Sends each delta to the replicas that have not acknowledged it. This peer applies it first, so that they can install the
    /// result.
    pub fn send(&self, cx: &mut Cx<'_>, replica: &mut Replica, route: &Route, batch: &Batch) {
        let me = cx.cluster.me();
        for ((id, votes), delta) in self.deltas.iter().zip(batch.deltas()) {
            let apply = Apply::synced(*id, delta.key.clone(), delta.entry.clone());
            let missing = || route.writers().filter(|writer| !votes.contains(*writer));

            let is_missing_here = missing().any(|writer| writer == me);
            let merged = if is_missing_here { replica.on_write(cx, me, &apply, None, LookupHint::default()) } else { None };
            cx.outgoing.send_write(missing().filter(|writer| *writer != me).collect(), ReplicatedWrite { apply, merged });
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
        let mut is_done = self.deltas.iter().all(|(_, votes)| votes.is_quorum(route));
        mutant!(CommitOnOne, is_done |= !self.acks.is_empty());
        is_done.then(|| self.acks.clone())
    }
}
