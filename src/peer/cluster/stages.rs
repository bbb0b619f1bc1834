//! The stages in which a member hands over its locks for a restart or because it is slow, and takes them back.
//!
//! Between two stages with different servers lies one in which commands lock at both. A member leaves that one only when nobody
//! holds a lock from the stage before. Any two holders thus have a server in common, and no command waits for the handover.
//!
//! A member that has stepped back returns through Starting, in a new *cycle*. An acknowledgement names the cycle with the stage.

use super::health::{Criterion, Health};
use crate::broken::{mutant, unless_mutant};
use crate::message::heartbeat::{Cycles, Stage, StageReport};
use crate::ring::MemberId;
use crate::vclock::{Generation, Timestamp};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(in crate::peer) struct Stages {
    me: MemberId,
    /// This member, and those that have had a link.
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
    position: Position,
    /// The member's latest position that this peer has acknowledged.
    sent: Option<Position>,
    /// This peer's latest position that it has acknowledged.
    received: Option<Position>,
}

/// How far a process has got. It only rises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Position {
    cycle: u32,
    stage: Stage,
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
        stages.on_link_up(me, generation);
        stages
    }

    #[inline]
    pub fn of(&self, member: MemberId) -> Stage {
        if self.are_all_serving {
            return Stage::Serving;
        }
        self.members.get(&member).map_or(Stage::Serving, |progress| progress.position.stage)
    }

    #[inline]
    pub fn are_all_serving(&self) -> bool {
        self.are_all_serving
    }

    fn own_position(&self) -> Position {
        self.members[&self.me].position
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
    pub fn on_link_up(&mut self, member: MemberId, generation: Generation) {
        // A process that is exiting may link once more, and would then count as crashed.
        let is_exiting = self
            .members
            .get(&member)
            .is_some_and(|known| known.generation == generation && known.position.stage == Stage::Relieved);
        let stage = if is_exiting { Stage::Relieved } else { Stage::Starting };
        self.members.insert(member, Progress { generation, position: Position { cycle: 0, stage }, sent: None, received: None });
        self.on_change(member);
    }

    pub fn retain(&mut self, is_kept: impl Fn(MemberId) -> bool) {
        self.members.retain(|member, _| *member == self.me || is_kept(*member));
        self.unacknowledged.retain(|member, _| self.members.contains_key(member));
        self.are_all_serving = self.members.values().all(|progress| progress.position.stage == Stage::Serving);
    }

    fn on_change(&mut self, member: MemberId) {
        self.version += 1;
        self.unacknowledged.insert(member, self.version);
        self.are_all_serving = self.members.values().all(|progress| progress.position.stage == Stage::Serving);
    }

    /// Does nothing if the member is past that position.
    fn advance(&mut self, member: MemberId, position: Position) {
        if let Some(progress) = self.members.get_mut(&member).filter(|progress| progress.position < position) {
            progress.position = position;
            self.on_change(member);
        }
    }

    /// Does nothing if this peer is past that stage of its cycle.
    pub fn advance_own(&mut self, stage: Stage) {
        self.advance(self.me, Position { stage, ..self.own_position() });
    }

    pub(super) fn begin_cycle(&mut self) {
        self.advance(self.me, Position { cycle: self.own_position().cycle + 1, stage: Stage::Starting });
    }

    /// Returns true if the report has news.
    pub fn on_report(&mut self, from: MemberId, mut report: StageReport) -> bool {
        mutant!(CycleUnacknowledged, report.cycles.acknowledged = self.own_position().cycle);
        let Some(progress) = self.members.get_mut(&from) else { return false };
        let position = Position { cycle: report.cycles.own, stage: report.own };
        let acknowledged = report.acknowledged.map(|stage| Position { cycle: report.cycles.acknowledged, stage });
        let has_news = progress.position < position || progress.received < acknowledged;

        progress.received = progress.received.max(acknowledged);
        self.advance(from, position);
        has_news
    }

    pub fn report_to(&self, member: MemberId) -> StageReport {
        let own = self.own_position();
        let sent = self.members.get(&member).and_then(|progress| progress.sent);
        let cycles = Cycles { own: own.cycle, acknowledged: sent.map_or(0, |sent| sent.cycle) };
        StageReport { own: own.stage, acknowledged: sent.map(|sent| sent.stage), time: self.time, cycles }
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
            progress.sent = Some(progress.position);
            if member == self.me {
                progress.received = progress.sent;
            }
        }
    }

    /// The members that have yet to acknowledge this peer's stage.
    fn behind(&self) -> impl Iterator<Item = MemberId> {
        let own = Some(self.own_position());
        self.members.iter().filter(move |(_, progress)| progress.received < own).map(|(member, _)| *member)
    }

    pub fn set_time(&mut self, time: Timestamp) {
        self.time = time;
    }
}

impl Health<'_> {
    /// The stage that this peer may enter now.
    pub fn next_stage(self) -> Option<Stage> {
        let stages = &self.cluster.stages;
        let is_returning = stages.own() == Stage::Starting && stages.own_position().cycle > 0;
        match stages.own() {
            Stage::Starting if is_returning && self.should_step_back() => Some(Stage::SteppingBack),
            // A member that has missed the return locks at the next owner alone. Unlike one that has missed a restart, it has no
            // closed link to tell it so, and would count its commands as ordered. So even an unresponsive one is waited for.
            Stage::Starting if is_returning => {
                mutant!(ReturnIgnoresSilent, return self.is_stage_acknowledged().then_some(Stage::Serving));
                stages.behind().next().is_none().then_some(Stage::Serving)
            }
            Stage::Starting => {
                let lacks_link = self.cluster.members().iter().any(|known| self.is_about_to_link(known.member));
                (!unless_mutant!(ServesBeforeLinked, lacks_link, false) && self.is_stage_acknowledged()).then_some(Stage::Serving)
            }
            Stage::Serving => self.should_step_back().then_some(Stage::SteppingBack),
            Stage::SteppingBack | Stage::SteppedBack if self.should_return() => Some(Stage::Starting),
            // A partner that has acknowledged this while serving does not step back too. A member without a link counts its commands
            // as unordered.
            Stage::SteppingBack => {
                let is_acknowledged = unless_mutant!(
                    StepBackUnacknowledged,
                    !stages.behind().any(|member| member == stages.me || self.cluster.links().contains_key(&member)),
                    true
                );
                (is_acknowledged && self.are_partners_serving()).then_some(Stage::SteppedBack)
            }
            Stage::Stopping if self.is_stage_acknowledged() => Some(Stage::Relieved),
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
        self.cluster.stages.own() == Stage::Relieved && self.is_stage_acknowledged()
    }

    /// True if a member has no link to this peer, but no other member has reported that it cannot reach it either.
    pub fn is_about_to_link(self, member: MemberId) -> bool {
        let cluster = self.cluster;
        let misses_it = |other: &MemberId| cluster.heartbeats.is_unreachable_from(*other, member);
        member != cluster.me() && !cluster.links().contains_key(&member) && !cluster.links().keys().any(misses_it)
    }

    /// An unresponsive member loses its locks anyway.
    fn is_stage_acknowledged(self) -> bool {
        !self.cluster.stages.behind().any(|member| self.meets(member, Criterion::Responsive))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stays_relieved_until_its_next_process_links() {
        let other = MemberId(2);
        let mut stages = Stages::new(MemberId(1), Generation(1));
        stages.on_link_up(other, Generation(1));
        stages.advance(other, Position { cycle: 0, stage: Stage::Relieved });

        for (generation, expected) in [(1, Stage::Relieved), (2, Stage::Starting)] {
            stages.on_link_up(other, Generation(generation));
            assert_eq!(stages.of(other), expected);
        }
    }
}
