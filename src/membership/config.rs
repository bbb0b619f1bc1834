//! The ring configuration, and its sequence of phases.

use crate::broken::{mutant, unless_mutant};
use crate::ring::{Change, MemberId, MemberInfo};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The membership of a cluster in one epoch. It is self-contained, so peers keep and exchange only the newest.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RingConfig {
    /// 0 at formation, and higher in each later configuration.
    pub epoch: u64,
    /// The protocol version that every participant supports. Peers below it are refused, so its features are safe to use.
    pub protocol: u16,
    /// The members, sorted by id. During a change, those of the old layout.
    pub members: Vec<MemberInfo>,
    /// The change in progress.
    pub transition: Option<Transition>,
    /// Members that are gone for good but still appear in a layout. They count as owners that are down, so quorums do not shrink.
    pub evicted: BTreeSet<MemberId>,
    /// N, unless it is that of the formation. During a change, that of the old layout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

/// A change from one layout to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Transition {
    /// The current phase.
    pub phase: Phase,
    /// The members of the target layout, sorted by id.
    pub target: Vec<MemberInfo>,
    /// True if this undoes a change that was cancelled or has lost its target, with the two layouts swapped.
    pub is_rollback: bool,
    /// N in the target layout, unless it is that of the formation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

/// The phases of a change, in order. Each differs from the one before in one respect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// Joiners connect. Leavers and future owners deliver their hints and accept no more.
    Announce,
    /// Target owners accept writes.
    Prepare,
    /// Writes need a quorum in both layouts.
    DualWrite,
    /// New owners pull from all old owners. The last phase in which the change can be cancelled.
    Copy,
    /// Reads go to the target owners.
    Switch,
    /// Writes and hints go to the target owners only.
    Release,
    /// New owners pull from the former owners once more, for hints and unacknowledged writes that reached only those.
    Drain,
}

impl Phase {
    /// All phases, in order.
    pub const ALL: [Phase; 7] =
        [Phase::Announce, Phase::Prepare, Phase::DualWrite, Phase::Copy, Phase::Switch, Phase::Release, Phase::Drain];

    /// The name in output and metrics.
    pub fn name(self) -> &'static str {
        ["announce", "prepare", "dual-write", "copy", "switch", "release", "drain"][self as usize]
    }

    fn next(self) -> Option<Phase> {
        let mut next = Phase::ALL.get(self as usize + 1).copied();
        mutant!(SwitchSkipped, next = next.map(|phase| if phase == Phase::Switch { Phase::Release } else { phase }));
        mutant!(FinalPullSkipped, next = next.filter(|phase| *phase != Phase::Drain));
        next
    }
}

impl RingConfig {
    /// N in the old and the target layout.
    pub(crate) fn replication_factors(&self, formed: &Change) -> [u8; 2] {
        let Change::Formed { replicas: initial, .. } = formed;
        [self.replicas, self.target_replicas()].map(|replicas| replicas.unwrap_or(*initial))
    }

    /// [`RingConfig::replicas`] once the change in progress, if any, has ended.
    pub(crate) fn target_replicas(&self) -> Option<u8> {
        self.transition.as_ref().map_or(self.replicas, |transition| transition.replicas)
    }

    /// The configuration of epoch 0.
    pub fn initial(formed: &Change) -> RingConfig {
        let Change::Formed { cluster, founders, .. } = formed;
        let mut members = founders.clone();
        members.sort_unstable_by_key(|member| member.member);
        RingConfig {
            epoch: 0,
            protocol: cluster.initial_protocol(),
            members,
            transition: None,
            evicted: BTreeSet::new(),
            replicas: None,
        }
    }

    /// The phase of the change in progress.
    pub fn phase(&self) -> Option<Phase> {
        self.transition.as_ref().map(|transition| transition.phase)
    }

    /// The members once the change in progress, if any, has ended.
    pub fn target(&self) -> &[MemberInfo] {
        self.transition.as_ref().map_or(&self.members, |transition| &transition.target)
    }

    /// The members of the layout that serves reads.
    pub fn serving(&self) -> &[MemberInfo] {
        if self.phase() >= Some(Phase::Switch) { self.target() } else { &self.members }
    }

    /// The members of either layout, evicted or not.
    pub fn all_members(&self) -> impl Iterator<Item = &MemberInfo> {
        self.target().iter().chain(self.members.iter().filter(|member| !contains(self.target(), member.member)))
    }

    /// The members that every phase waits for: all that are not evicted.
    pub fn participants(&self) -> impl Iterator<Item = MemberId> {
        self.all_members().map(|member| member.member).filter(|member| !self.evicted.contains(member))
    }

    /// False for a peer that has left, has been removed, or never was a member.
    pub fn is_participant(&self, member: MemberId) -> bool {
        (contains(&self.members, member) || contains(self.target(), member)) && !self.evicted.contains(&member)
    }

    /// True for a member of the target layout only.
    pub fn is_joining(&self, member: MemberId) -> bool {
        contains(self.target(), member) && !contains(&self.members, member)
    }

    /// True for a member of the old layout only.
    pub fn is_leaving(&self, member: MemberId) -> bool {
        contains(&self.members, member) && !contains(self.target(), member)
    }

    /// The members of which a majority chooses the next configuration. Joiners do not vote while the change can be cancelled, so
    /// their failure cannot prevent that.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        let serving: BTreeSet<MemberId> =
            self.serving().iter().map(|member| member.member).filter(|member| !self.evicted.contains(member)).collect();
        if serving.is_empty() && self.is_rollback() { self.participants().collect() } else { serving }
    }

    pub(crate) fn is_rollback(&self) -> bool {
        self.transition.as_ref().is_some_and(|transition| transition.is_rollback)
    }

    /// The configuration that follows once every participant has finished this phase. `None` if no change is in progress.
    pub fn advanced(&self) -> Option<RingConfig> {
        let mut next = RingConfig { epoch: self.epoch + 1, ..self.clone() };
        let transition = next.transition.as_mut()?;
        match transition.phase.next() {
            Some(phase) => transition.phase = phase,
            None => {
                (next.members, next.replicas) = (self.target().to_vec(), self.target_replicas());
                next.settle();
            }
        }
        Some(next)
    }

    /// Drops the target layout. If the other has evicted members, starts the change that removes them.
    pub(super) fn settle(&mut self) {
        self.evicted.retain(|member| contains(&self.members, *member));
        self.transition = (!self.evicted.is_empty()).then(|| self.transition_to(self.survivors(&self.members)));
    }

    /// The start of a change that keeps N.
    pub(super) fn transition_to(&self, mut target: Vec<MemberInfo>) -> Transition {
        target.sort_unstable_by_key(|member| member.member);
        let replicas = unless_mutant!(ReplicasReset, self.replicas, None);
        Transition { phase: Phase::Announce, target, is_rollback: false, replicas }
    }

    /// Swaps the layouts, and continues in `phase` of the opposite change.
    pub(super) fn roll_back_from(&mut self, phase: Phase) {
        if let Some(transition) = &mut self.transition {
            (transition.phase, transition.is_rollback) = (phase, true);
            std::mem::swap(&mut self.members, &mut transition.target);
            mutant!(ReplicasUnswapped, return);
            std::mem::swap(&mut self.replicas, &mut transition.replicas);
        }
    }

    pub(super) fn survivors(&self, members: &[MemberInfo]) -> Vec<MemberInfo> {
        members.iter().filter(|member| !self.evicted.contains(&member.member)).cloned().collect()
    }
}

fn contains(sorted: &[MemberInfo], member: MemberId) -> bool {
    sorted.binary_search_by_key(&member, |known| known.member).is_ok()
}
