//! The stages in which a member hands over its locks for a restart, and takes them back.
//!
//! Between two stages with different servers lies one in which commands lock at both. A member leaves that one only when nobody
//! holds a lock from the stage before. Any two holders thus have a server in common, and no command waits for the handover.

use super::health::{Criterion, Health};
use crate::broken::mutant;
use crate::message::heartbeat::{PROTOCOL_STAGES, Stage, StageReport};
use crate::ring::MemberId;
use crate::vclock::{Generation, Timestamp};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(in crate::peer) struct Stages {
    me: MemberId,
    /// This member, and those whose last link has reported stages.
    members: BTreeMap<MemberId, Progress>,
    /// Counts the changes of any member's stage.
    version: u64,
    /// The members whose stage this peer has yet to acknowledge, each with the first version that had it.
    unacknowledged: BTreeMap<MemberId, u64>,
    are_all_serving: bool,
    /// The hybrid clock at the last change of what this peer reports.
    time: Timestamp,
}

#[derive(Debug)]
struct Progress {
    generation: Generation,
    stage: Stage,
    /// The member's latest stage that this peer has acknowledged.
    sent: Option<Stage>,
    /// This peer's latest stage that it has acknowledged.
    received: Option<Stage>,
}

impl Stages {
    pub fn new(me: MemberId, generation: Generation) -> Stages {
        let mut stages = Stages {
            me,
            members: BTreeMap::new(),
            version: 0,
            unacknowledged: BTreeMap::new(),
            are_all_serving: false,
            time: Timestamp::default(),
        };
        stages.on_link_up(me, generation, PROTOCOL_STAGES);
        stages
    }

    #[inline]
    pub fn of(&self, member: MemberId) -> Stage {
        if self.are_all_serving {
            return Stage::Serving;
        }
        self.members.get(&member).map_or(Stage::Serving, |progress| progress.stage)
    }

    #[inline]
    pub fn own(&self) -> Stage {
        self.of(self.me)
    }

    #[inline]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Locking at both servers is safe in every stage, so that is assumed until the member reports.
    pub fn on_link_up(&mut self, member: MemberId, generation: Generation, protocol: u16) {
        if protocol >= PROTOCOL_STAGES {
            // A process that is exiting may link once more, and would then count as crashed.
            let is_exiting =
                self.members.get(&member).is_some_and(|known| known.generation == generation && known.stage == Stage::Relieved);
            let stage = if is_exiting { Stage::Relieved } else { Stage::Starting };
            self.members.insert(member, Progress { generation, stage, sent: None, received: None });
            self.on_change(member);
        } else {
            self.retain(|other| other != member);
        }
    }

    pub fn retain(&mut self, is_kept: impl Fn(MemberId) -> bool) {
        self.members.retain(|member, _| *member == self.me || is_kept(*member));
        self.unacknowledged.retain(|member, _| self.members.contains_key(member));
        self.are_all_serving = self.members.values().all(|progress| progress.stage == Stage::Serving);
    }

    fn on_change(&mut self, member: MemberId) {
        self.version += 1;
        self.unacknowledged.insert(member, self.version);
        self.are_all_serving = self.members.values().all(|progress| progress.stage == Stage::Serving);
    }

    /// Does nothing if the member is past that stage.
    pub fn advance(&mut self, member: MemberId, stage: Stage) {
        if let Some(progress) = self.members.get_mut(&member).filter(|progress| progress.stage < stage) {
            progress.stage = stage;
            self.on_change(member);
        }
    }

    /// Returns true if the report has news.
    pub fn on_report(&mut self, from: MemberId, report: StageReport) -> bool {
        let Some(progress) = self.members.get_mut(&from) else { return false };
        let has_news = progress.stage < report.own || progress.received < report.acknowledged;

        progress.received = progress.received.max(report.acknowledged);
        self.advance(from, report.own);
        has_news
    }

    pub fn report_to(&self, member: MemberId) -> Option<StageReport> {
        Some(StageReport { own: self.own(), acknowledged: self.members.get(&member)?.sent, time: self.time })
    }

    /// True if this peer has nothing to acknowledge, and waits for no acknowledgement.
    #[inline]
    pub fn is_steady(&self) -> bool {
        self.unacknowledged.is_empty() && self.own() == Stage::Serving
    }

    /// The members that wait for this peer to release its locks from before some version.
    pub fn unacknowledged(&self) -> impl Iterator<Item = (MemberId, u64)> {
        self.unacknowledged.iter().map(|(member, version)| (*member, *version))
    }

    pub fn acknowledge(&mut self, member: MemberId) {
        self.unacknowledged.remove(&member);
        if let Some(progress) = self.members.get_mut(&member) {
            progress.sent = Some(progress.stage);
            if member == self.me {
                progress.received = progress.sent;
            }
        }
    }

    pub fn set_time(&mut self, time: Timestamp) {
        self.time = time;
    }
}

impl Health<'_> {
    /// The stage that this peer may enter now.
    pub fn next_stage(self) -> Option<Stage> {
        match self.cluster.stages.own() {
            Stage::Starting => {
                let mut lacks_link = self.cluster.members().iter().any(|known| self.is_about_to_link(known.member));
                mutant!(ServesBeforeLinked, lacks_link = false);
                (!lacks_link && self.is_stage_acknowledged()).then_some(Stage::Serving)
            }
            Stage::Stopping if !self.has_older_link() && self.is_stage_acknowledged() => Some(Stage::Relieved),
            _ => None,
        }
    }

    /// True if a member is about to link, or has yet to acknowledge any stage of this peer.
    pub fn lacks_first_acknowledgements(self) -> bool {
        self.cluster.members().iter().any(|known| {
            let is_behind = self.cluster.stages.members.get(&known.member).is_some_and(|progress| progress.received.is_none());
            self.is_about_to_link(known.member) || (is_behind && self.meets(known.member, Criterion::Responsive))
        })
    }

    /// True if a stopping peer has done all that it can for its locks.
    pub fn has_handed_over(self) -> bool {
        mutant!(StopsBeforeRelieved, return true);
        self.has_older_link() || (self.cluster.stages.own() == Stage::Relieved && self.is_stage_acknowledged())
    }

    /// True if a member has no link to this peer, but no other member has reported that it cannot reach it either.
    pub fn is_about_to_link(self, member: MemberId) -> bool {
        let cluster = self.cluster;
        let misses_it = |other: &MemberId| cluster.heartbeats.is_unreachable_from(*other, member);
        member != cluster.me() && !cluster.links().contains_key(&member) && !cluster.links().keys().any(misses_it)
    }

    /// An older peer asks the first owner for as long as that responds.
    fn has_older_link(self) -> bool {
        self.cluster.links().keys().any(|member| !self.cluster.stages.members.contains_key(member))
    }

    /// An unresponsive member loses its locks anyway.
    fn is_stage_acknowledged(self) -> bool {
        let stages = &self.cluster.stages;
        let mut behind = stages.members.iter().filter(|(_, progress)| progress.received < Some(stages.own()));
        !behind.any(|(member, _)| self.meets(*member, Criterion::Responsive))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stays_relieved_until_its_next_process_links() {
        let other = MemberId(2);
        let mut stages = Stages::new(MemberId(1), Generation(1));
        stages.on_link_up(other, Generation(1), PROTOCOL_STAGES);
        stages.advance(other, Stage::Relieved);

        for (generation, protocol, expected) in [(1, 6, Stage::Relieved), (2, 6, Stage::Starting), (3, 5, Stage::Serving)] {
            stages.on_link_up(other, Generation(generation), protocol);
            assert_eq!(stages.of(other), expected);
        }
    }
}
