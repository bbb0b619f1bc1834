//! Operator commands, and the configuration that each one proposes.

use super::legacy::{PROTOCOL_REPLICAS, PROTOCOL_RING_CHANGES};
use super::{Phase, RingConfig, Topology, Transition};
use crate::broken::unless_mutant;
use crate::ring::{Change, MemberId, MemberInfo, PlacementError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A forced recovery skips this many epochs, so that it outranks whatever the lost members had agreed on.
pub(crate) const RECOVERY_EPOCHS: u64 = 1_000_000;

/// An operator's request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Moves to this list of members: any combination of joins, leaves, weights and zones.
    Reshape(Vec<MemberInfo>),
    /// Evicts dead members, also during a change, and rebuilds their replicas.
    Remove(BTreeSet<MemberId>),
    /// Returns to the old layout. Joiners are removed.
    Cancel,
    /// Like `Remove`, but agreed by all survivors instead of a majority. Unsafe if the lost members still run.
    Recover(BTreeSet<MemberId>),
    /// Raises [`RingConfig::protocol`]. During a change, only if [`RingConfig::awaits_upgrade`].
    Upgrade(u16),
    /// Like `Reshape`, and also moves to this N.
    Replicate(Vec<MemberInfo>, u8),
}

/// Risks that the operator has accepted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Consent {
    /// The cluster may have fewer than N members.
    pub fewer_replicas: bool,
    /// Acknowledged writes may be lost with the evicted members.
    pub data_loss: bool,
}

/// Why a command or configuration is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PlanError {
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("the ring configuration is malformed")]
    Malformed,
    #[error("no member that holds data would remain in the cluster")]
    NoMemberLeft,
    #[error("a ring change is already running (phase {}): wait for it, or run `henge cluster cancel`", .0.name())]
    Busy(Phase),
    #[error("the cluster is already as requested")]
    Unchanged,
    #[error("{0} is not a member of the cluster")]
    NotAMember(MemberId),
    #[error("no ring change is running")]
    NothingToCancel,
    #[error("it is too late to cancel (phase {}): let the change finish, then reverse it", .0.name())]
    TooLateToCancel(Phase),
    #[error("the removal of a member cannot be cancelled: let it finish, then join an empty peer")]
    RemovalIsFinal,
    #[error("the running change would move data to too few live owners: run `henge cluster cancel` first")]
    CancelFirst,
    #[error("each key would have only {members} of {replicas} replicas: join a peer first, or pass --allow-fewer-replicas")]
    FewerReplicas { members: usize, replicas: u8 },
    #[error(
        "{0} partitions would lose a majority of their replicas, and may lose acknowledged writes: \
         bring a member back, or pass --accept-loss"
    )]
    DataLoss(usize),
}

impl RingConfig {
    /// The configuration that a command leads to, without the checks of [`Topology::plan`]. Only that knows the formation, and
    /// turns a return to its N into `None`.
    ///
    /// # Errors
    /// If the command does not apply in this state.
    pub fn after(&self, command: &Command) -> Result<RingConfig, PlanError> {
        let mut next = RingConfig { epoch: self.epoch + 1, protocol: self.protocol.max(PROTOCOL_RING_CHANGES), ..self.clone() };
        match (command, self.phase()) {
            (Command::Reshape(_) | Command::Replicate(..), Some(phase)) => return Err(PlanError::Busy(phase)),
            // A phase can last hours, and a cluster that awaits its upgrade takes no writes. It repeats the phase in the new epoch.
            (Command::Upgrade(_), Some(phase)) if !self.awaits_upgrade() => return Err(PlanError::Busy(phase)),
            (Command::Reshape(target), None) => next.begin(self.transition_to(target.clone()))?,
            (Command::Replicate(target, replicas), None) => {
                next.protocol = next.protocol.max(PROTOCOL_REPLICAS);
                next.begin(Transition { replicas: Some(*replicas), ..self.transition_to(target.clone()) })?;
            }
            (Command::Upgrade(protocol), _) if *protocol <= self.protocol => return Err(PlanError::Unchanged),
            (Command::Upgrade(protocol), _) => next.protocol = *protocol,
            (Command::Cancel, None) => return Err(PlanError::NothingToCancel),
            (Command::Cancel, Some(phase)) if !self.can_cancel() => return Err(PlanError::TooLateToCancel(phase)),
            (Command::Cancel, Some(_)) if self.is_removal() => return Err(PlanError::RemovalIsFinal),
            (Command::Cancel, Some(_)) => next.cancel(),
            (Command::Remove(lost) | Command::Recover(lost), phase) => {
                if let Some(unknown) = lost.iter().find(|member| !self.is_participant(**member)) {
                    return Err(PlanError::NotAMember(*unknown));
                }
                if lost.is_empty() {
                    return Err(PlanError::Unchanged);
                }
                next.evicted.extend(lost);
                let is_forced = matches!(command, Command::Recover(_));
                next.epoch += if is_forced { RECOVERY_EPOCHS } else { 0 };
                match phase {
                    None => next.settle(),
                    // Start over, so that no data is moved to the newly lost members.
                    Some(_) if self.can_cancel() && (is_forced || self.is_removal()) => next.cancel(),
                    Some(_) => {}
                }
            }
        }
        Ok(next)
    }

    fn begin(&mut self, transition: Transition) -> Result<(), PlanError> {
        if transition.target == self.members && transition.replicas == self.replicas {
            return Err(PlanError::Unchanged);
        }
        self.transition = Some(transition);
        Ok(())
    }

    /// Gives the formation's N its only valid form in a change that has just begun.
    fn normalize_replicas(&mut self, formed: &Change) -> Result<(), PlanError> {
        let Change::Formed { replicas: initial, .. } = formed;
        match self.transition.take_if(|transition| transition.replicas == Some(*initial)) {
            Some(transition) => self.begin(Transition { replicas: None, ..transition }),
            None => Ok(()),
        }
    }

    fn can_cancel(&self) -> bool {
        self.phase().is_some_and(|phase| phase <= Phase::Copy) && !self.is_rollback()
    }

    /// Turns around after the switch. The opposite change has a phase with the same readers, writers and holders.
    fn reverse(&mut self) {
        self.roll_back_from(if self.phase() == Some(Phase::Switch) { Phase::DualWrite } else { Phase::Prepare });
    }

    /// True if the change in progress does nothing but drop evicted members.
    fn is_removal(&self) -> bool {
        let keeps_replicas = unless_mutant!(ReplicasChangeIsRemoval, self.target_replicas() == self.replicas, true);
        keeps_replicas && self.target() == self.survivors(&self.members)
    }

    /// Until the switch, every write has a quorum of old owners. Joiners therefore hold nothing that is needed, and are evicted.
    fn cancel(&mut self) {
        if self.phase() == Some(Phase::Announce) {
            return self.settle();
        }
        let joiners: Vec<MemberId> = self.participants().filter(|member| self.is_joining(*member)).collect();
        self.evicted.extend(joiners);
        self.roll_back_from(Phase::Release);
    }
}

impl Topology {
    /// The topology that a command leads to.
    ///
    /// # Errors
    /// If the command does not apply in this state, is invalid, or has a risk that `consent` does not cover.
    pub fn plan(&self, formed: &Change, command: &Command, consent: Consent) -> Result<Topology, PlanError> {
        let mut config = self.config().after(command)?;
        config.normalize_replicas(formed)?;
        // Completing the change would drop the last replicas of a partition whose target owners are all gone.
        let is_gone = |owners: &[MemberId]| owners.iter().all(|owner| config.evicted.contains(owner));
        let is_stranded = self.routes().iter().any(|route| is_gone(route.target()) && !is_gone(route.old()));
        let can_return = self.routes().iter().all(|route| is_gone(route.target()) || !is_gone(route.old()));
        if config.phase() >= Some(Phase::Switch) && !config.is_rollback() && is_stranded && can_return {
            config.reverse();
        }
        let size = |config: &RingConfig| config.survivors(config.target()).len();
        let members = size(&config);
        let [_, replicas] = config.replication_factors(formed);
        if members == 0 {
            return Err(PlanError::NoMemberLeft);
        }
        let next = Topology::new(formed, config, Some(self))?;
        if matches!(command, Command::Cancel | Command::Upgrade(_)) {
            return Ok(next);
        }
        if next.config().can_cancel() && next.routes().iter().any(|route| !next.has_write_quorum(route.target())) {
            return Err(PlanError::CancelFirst);
        }
        let widens_gap = members < size(self.config()) || replicas > self.target().configured_replicas();
        if members < usize::from(replicas) && widens_gap && !consent.fewer_replicas {
            return Err(PlanError::FewerReplicas { members, replicas });
        }
        match next.partitions_at_risk() {
            at_risk if at_risk > 0 && !consent.data_loss => Err(PlanError::DataLoss(at_risk)),
            _ => Ok(next),
        }
    }

    /// The number of partitions in which a majority write may have reached evicted owners only.
    pub fn partitions_at_risk(&self) -> usize {
        self.routes().iter().filter(|route| self.has_lost_majority(route.owners())).count()
    }

    fn has_write_quorum(&self, owners: &[MemberId]) -> bool {
        owners.iter().filter(|owner| !self.config().evicted.contains(owner)).count() > owners.len() / 2
    }

    fn has_lost_majority(&self, owners: &[MemberId]) -> bool {
        owners.iter().filter(|owner| self.config().evicted.contains(owner)).count() > owners.len() / 2
    }
}
