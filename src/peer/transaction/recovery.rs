//! Work that starts with a *survey* of the registers of all other holders of a partition.
//!
//! * A replica that has lost data adopts their votes, pulls the writes committed until then, and becomes a voter again.
//! * A replica that pulls in a ring change adopts their votes along with their data.
//! * Clock gaps are sealed only after a barrier, because a chosen dot may exist in registers alone. If nobody has ever voted, the
//!   barrier is skipped, and a cluster without transactions stores no registers.

use super::acceptor::is_voter;
use super::schedule::Schedule;
use crate::broken::mutant;
use crate::consensus::{Batch, ConsensusMessage};
use crate::membership::Phase;
use crate::membership::paxos::Acceptor;
use crate::message::{OperationId, Recipients};
use crate::peer::CHECK_MS;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::repair::AntiEntropy;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use std::collections::{BTreeMap, BTreeSet};

/// The interval at which a survey is repeated.
const RESEND_MS: u64 = 1_000;

#[derive(Default, Debug)]
pub(super) struct Recovery {
    surveys: BTreeMap<PartitionId, Survey>,
    /// Partitions whose votes the current phase of a ring change has yet to copy.
    to_copy: BTreeSet<PartitionId>,
    /// The pulls after which a partition has recovered, as (source, ticket).
    pulls: BTreeMap<PartitionId, Vec<(MemberId, u64)>>,
    /// Partitions whose gap sealing is waiting.
    sealing: BTreeMap<PartitionId, Sealing>,
    poll_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sealing {
    Survey,
    Barrier,
}

#[derive(Debug)]
struct Survey {
    id: OperationId,
    missing: Recipients,
    votes: Acceptor<Batch>,
    send_ms: u64,
}

impl Recovery {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.poll_ms
    }

    pub fn on_new_epoch(&mut self, cx: &Cx<'_>) {
        *self = Recovery {
            to_copy: copied_partitions(cx.cluster).collect(),
            poll_ms: Some(cx.now.monotonic_ms),
            ..Recovery::default()
        };
    }

    /// Restarts the surveys. If a holder lost its disk during one, a vote could be missing from every response.
    pub fn on_new_link(&mut self, cx: &Cx<'_>) {
        self.surveys.clear();
        self.poll_ms = Some(cx.now.monotonic_ms);
    }

    pub fn on_dropped(&mut self, now_ms: u64, partition: PartitionId) {
        self.surveys.remove(&partition);
        self.pulls.remove(&partition);
        self.poll_ms = Some(now_ms);
    }

    /// Called once all members have fenced the generations whose gaps are to be sealed.
    pub fn on_fenced(&mut self, cx: &Cx<'_>, partition: PartitionId) {
        self.surveys.remove(&partition);
        self.sealing.insert(partition, Sealing::Survey);
        self.poll_ms = Some(cx.now.monotonic_ms);
    }

    /// Returns true if gap sealing was waiting for this barrier.
    pub fn on_barrier(&mut self, partition: PartitionId) -> bool {
        let was_waiting = self.sealing.get(&partition) == Some(&Sealing::Barrier);
        if was_waiting {
            self.sealing.remove(&partition);
        }
        was_waiting
    }

    pub fn on_survey_result(
        &mut self,
        cx: &Cx<'_>,
        from: MemberId,
        partition: PartitionId,
        id: OperationId,
        votes: &Acceptor<Batch>,
    ) {
        let Some(survey) = self.surveys.get_mut(&partition).filter(|survey| survey.id == id) else { return };
        survey.missing.retain(|member| *member != from);
        survey.votes.merge(votes);

        if self.surveys.values().rev().all(|survey| survey.missing.is_empty()) {
            self.poll_ms = Some(cx.now.monotonic_ms);
        }
    }

    /// True if the replicas that this phase has copied can vote in the next.
    pub fn is_phase_finished(&self, cluster: &Cluster, store: &Store) -> bool {
        self.to_copy.is_empty()
            && copied_partitions(cluster).all(|partition| is_voter(store, partition) || !store.is_complete(partition))
    }

    pub fn poll(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, anti_entropy: &mut AntiEntropy, schedule: &mut Schedule) {
        let cluster = cx.cluster;
        let mut is_busy = false;

        for partition in cluster.partitions().filter(|partition| cluster.is_holder(*partition) && cluster.is_member(cluster.me())) {
            let store = replica.store_mut();
            let is_sealing = self.sealing.get(&partition) == Some(&Sealing::Survey);
            let is_copying = self.to_copy.contains(&partition);
            is_busy |= is_sealing || is_copying || !is_voter(store, partition);
            if !cluster.is_confirmed() || !store.accepts_deletes() {
                continue;
            }

            if self.pulls.get(&partition).is_some_and(|pulls| anti_entropy.have_pulls_finished(partition, pulls)) {
                self.pulls.remove(&partition);
                store.update_register(partition, |register| register.set_recovering(false));
            }

            let is_recovering =
                store.is_complete(partition) && store.register(partition).is_recovering() && !self.pulls.contains_key(&partition);
            let needs_survey = is_sealing || is_copying || is_recovering;
            if !needs_survey {
                continue;
            }
            let Some(mut votes) = self.survey(cx, partition) else { continue };

            let mut is_used = votes.promised().or(store.register(partition).promised()).is_some();
            mutant!(RegisterUncopied, votes = Acceptor::NEW);
            if self.to_copy.remove(&partition) || is_recovering {
                store.update_register(partition, |register| register.adopt(&votes));
            }
            if is_recovering && is_used {
                // The replica becomes a voter only once it has the writes that were committed before the survey.
                self.pulls.insert(partition, anti_entropy.pull_from_owners(cluster, partition));
            } else if is_recovering {
                store.update_register(partition, |register| register.set_recovering(false));
            }

            mutant!(SealsOverBatch, is_used = false);
            if is_sealing && is_used {
                // A chosen dot may exist only in registers, so its batch must be committed before gaps are sealed.
                self.sealing.insert(partition, Sealing::Barrier);
                schedule.get_or_create(partition, store).request_barrier();
            } else if is_sealing {
                self.sealing.remove(&partition);
                anti_entropy.resume_sealing(cx, replica, partition);
            }
        }

        if !self.pulls.is_empty() {
            anti_entropy.begin_pulls(cx);
        }
        self.poll_ms = is_busy.then_some(cx.now.monotonic_ms + CHECK_MS);
    }

    /// Starts or continues a survey. Returns the merged votes once it is complete.
    fn survey(&mut self, cx: &mut Cx<'_>, partition: PartitionId) -> Option<Acceptor<Batch>> {
        let cluster = cx.cluster;
        let route = cluster.route(partition);
        let others =
            || route.all().filter(|member| *member != cluster.me() && route.is_holder(*member) && cluster.is_member(*member));
        if !others().all(|member| cluster.is_live(member)) {
            return None;
        }

        let survey = self.surveys.entry(partition).or_insert_with(|| Survey {
            id: cx.next_operation_id(),
            missing: others().collect(),
            votes: Acceptor::NEW,
            send_ms: 0,
        });
        if survey.missing.is_empty() {
            return self.surveys.remove(&partition).map(|survey| survey.votes);
        }

        if cx.now.monotonic_ms >= survey.send_ms {
            survey.send_ms = cx.now.monotonic_ms + RESEND_MS;
            let epoch = cluster.topology()?.config().epoch;
            let request = ConsensusMessage::Survey { partition: partition.0, id: survey.id, epoch };
            cx.send_consensus(survey.missing.iter().copied(), request);
        }
        None
    }
}

/// The partitions that this peer must copy in the current phase.
fn copied_partitions(cluster: &Cluster) -> impl Iterator<Item = PartitionId> {
    let config = cluster.topology().map(|topology| topology.config()).filter(|config| config.phase() == Some(Phase::Copy));
    config.into_iter().flat_map(move |config| {
        cluster
            .partitions()
            .filter(move |partition| cluster.route(*partition).sources(cluster.me(), &config.evicted).next().is_some())
    })
}
