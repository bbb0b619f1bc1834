//! The ring changes of a run.

use super::{Disaster, Plan, SECOND};
use crate::rng::SimRng;
use henge::message::SyncMode;

const STREAM: u64 = 41;
const REPLICAS_STREAM: u64 = 46;
/// Founders and spares. A removed machine is not used again.
const MACHINES: usize = 8;

/// An operator action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RingAction {
    /// Joins up to three peers.
    Join,
    /// Has one or two members leave.
    Leave,
    /// Has all members but one leave.
    ShrinkToOne,
    /// Replaces all members in one change.
    ReplaceAll,
    /// Changes a member's weight and zone.
    Set,
    /// Changes N, sometimes together with the members.
    SetReplicas,
    /// Cancels the running change.
    Cancel,
    /// Cancels the change or removes the joiner, after a joiner has died.
    LoseJoiner,
    /// Removes a member that has died or is cut off.
    LoseMember,
    /// Forces a recovery, after at least half of the members have died.
    LoseMajority,
}

/// The operators of a run.
#[derive(Clone, Debug)]
pub struct RingPlan {
    /// How many peers form the cluster. The others are spares.
    pub founders: usize,
    /// Mean time between actions (microseconds); `None` in a scripted run.
    pub interval: Option<u64>,
    /// The enabled actions.
    pub actions: Vec<RingAction>,
    /// The values to which N may be changed.
    pub replication_factors: Vec<u8>,
    /// Probability that a second operator acts at the same time.
    pub rivals: f64,
    /// Probability that a client refreshes its ring before a request.
    pub refreshes: f64,
    /// True if there are no faults, so that no request may fail.
    pub is_fault_free: bool,
}

impl RingPlan {
    /// A plan whose changes are made by a script.
    pub fn scripted(founders: usize) -> RingPlan {
        RingPlan {
            founders,
            interval: None,
            actions: Vec::new(),
            replication_factors: Vec::new(),
            rivals: 0.0,
            refreshes: 0.0,
            is_fault_free: false,
        }
    }

    /// Whether members that hold data may be lost.
    pub fn loses_members(&self) -> bool {
        self.actions.iter().any(|action| matches!(action, RingAction::LoseMember | RingAction::LoseMajority))
    }
}

impl Plan {
    /// How many peers form the cluster.
    pub fn founders(&self) -> usize {
        self.ring.as_ref().map_or(self.peers, |ring| ring.founders)
    }

    pub(super) fn with_ring_changes(mut self, changes_replicas: bool) -> Plan {
        use RingAction::{Cancel, Join, Leave, LoseJoiner, LoseMajority, LoseMember, ReplaceAll, Set, ShrinkToOne};
        let rng = &mut SimRng::new(self.seed, STREAM);
        let is_fault_free = rng.chance(0.2);
        let mut actions = vec![Leave, ShrinkToOne, ReplaceAll, Set, Cancel];
        if is_fault_free {
            self.remove_faults();
        } else if self.sync == SyncMode::Always && rng.chance(0.6) {
            actions.extend([LoseJoiner, LoseMember, LoseMajority]);
        }
        actions.retain(|_| rng.chance(0.6));
        actions.push(Join);
        let mut replication_factors = Vec::new();
        if changes_replicas {
            replication_factors = vec![1, 2, 3, 4, 5];
            SimRng::new(self.seed, REPLICAS_STREAM).shuffle(&mut replication_factors);
            replication_factors.truncate(3);
            // Listed twice, so that it is tried first more often.
            actions.extend([RingAction::SetReplicas; 2]);
        }
        // A joiner cannot recognize a stale data directory, since it has never seen the newer one.
        self.disasters.kinds.retain(|kind| *kind != Disaster::Old);
        self.disasters.kinds.push(Disaster::Wiped);
        self.triggers.dropped_copies = 0.0;
        self.process.during_bootstrap = false;
        let ring = RingPlan {
            founders: *rng.pick(&[1, 2, 3, 3, 3, 4, 4, 5]),
            interval: Some(rng.log_uniform(SECOND / 4, 2 * SECOND)),
            actions,
            replication_factors,
            rivals: *rng.pick(&[0.0, 0.5]),
            refreshes: *rng.pick(&[0.02, 0.2, 1.0]),
            is_fault_free,
        };
        Plan { peers: MACHINES, ring: Some(ring), crdts: rng.chance(0.5), idles_after_healing: rng.chance(0.3), ..self }
    }
}
