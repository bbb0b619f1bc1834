//! Machines that turn slow and stay so for seconds, and the oracle on the peers that step back for that.

use super::{Event, World};
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::plan::schedule::{Injection, Kind};
use henge::unstable::message::Stage;
use henge::unstable::peer::{stage_of, step_backs};

const SECOND: u64 = 1_000_000;
/// A lossy link stalls for this long in each period, as TCP does until it resends a segment (microseconds).
const LINK_STALL: u64 = 80_000;
const LINK_STALL_PERIOD: u64 = 230_000;

impl World {
    /// Schedules the slowdowns of a run. In a quarter of the runs, two overlap.
    pub(super) fn start_slowdowns(&mut self) {
        for _ in 0..if self.plan.seed.is_multiple_of(4) { 2 } else { 1 } {
            self.pause_slowdowns();
        }
    }

    fn pause_slowdowns(&mut self) {
        let pause = self.schedule.rng(Kind::Slowdown).below(SECOND);
        self.after(pause, Event::Resume { client: 0, step: World::begin_slowdown });
    }

    fn begin_slowdown(&mut self, _: usize) {
        let injection = self.schedule.next_injection(Kind::Slowdown);
        let Some(Injection { name, mut rng }) = injection.filter(|_| self.faults_active) else { return };

        let peers = self.nodes.len();
        let n = rng.below(peers as u64) as usize;
        let stopped = rng.between(40_000, 80_000);
        let slowdown = match rng.below(8) {
            0..=2 => Slowdown::Disk(rng.between(40_000, 120_000)),
            3..=5 => Slowdown::Stutter { stopped, period: stopped * 5 / 2 },
            6 => Slowdown::LossyLink((n + 1) % peers),
            _ => Slowdown::LossyLinks,
        };

        let length = rng.between(2 * SECOND, 8 * SECOND);
        self.record(name, |world| format!("{} is slow for {} ms: {slowdown:?}", world.nodes[n].name, length / 1_000));
        self.stats.count_fault("slowdown");
        self.slow_down(n, slowdown);
        self.after(length, Event::Resume { client: n, step: World::end_slowdown });
    }

    fn end_slowdown(&mut self, n: usize) {
        self.speed_up(n);
        self.pause_slowdowns();
    }

    /// Replaces a machine's slowdown. It outlasts restarts.
    pub(crate) fn slow_down(&mut self, n: usize, slowdown: Slowdown) {
        self.trace
            .event(self.time, format_args!("slow {n} {slowdown:?}"), || format!("{} is slow: {slowdown:?}", self.nodes[n].name));
        let pace = &mut self.nodes[n].pace;
        pace.slowdown = Some(slowdown);
        pace.has_been_slow = true;
        if !pace.is_stuttering {
            self.stutter(n);
        }

        // With a lossy link to each of two others, a machine lags on all its links.
        if let Slowdown::LossyLink(other) = slowdown {
            self.nodes[other].pace.has_been_slow = true;
        }
    }

    pub(crate) fn speed_up(&mut self, n: usize) {
        self.nodes[n].pace.slowdown = None;
    }

    fn stutter(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.pace.is_stuttering = false;
        if let Some(Slowdown::Stutter { stopped, period }) = node.pace.slowdown {
            node.pace.is_stuttering = true;
            node.paused_until = node.paused_until.max(self.time + stopped);
            self.after(period, Event::Resume { client: n, step: World::stutter });
        }
    }

    /// The time that a slow disk adds to a write to the log.
    pub(super) fn log_delay(&self, n: usize) -> u64 {
        if let Some(Slowdown::Disk(delay)) = self.nodes[n].pace.slowdown { delay } else { 0 }
    }

    /// The time for which a lossy link holds a message that is sent now.
    pub(super) fn link_stall(&self, from: usize, to: usize) -> u64 {
        let is_lossy = |end: usize, other: usize| {
            [Some(Slowdown::LossyLinks), Some(Slowdown::LossyLink(other))].contains(&self.nodes[end].pace.slowdown)
        };
        if is_lossy(from, to) || is_lossy(to, from) { LINK_STALL.saturating_sub(self.time % LINK_STALL_PERIOD) } else { 0 }
    }

    /// `None` while the peer is down.
    pub(crate) fn stage_of(&self, n: usize) -> Option<Stage> {
        self.nodes[n].peer.as_ref().map(stage_of)
    }

    /// Counts the peer's moves. Pace oracle: without faults, only a machine that has been slow steps back.
    pub(super) fn check_moves(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let count = node.peer.as_ref().map_or(0, step_backs);
        if count == 0 || std::mem::replace(&mut node.pace.counted, (node.incarnation, count)) == (node.incarnation, count) {
            return;
        }

        node.pace.moves += 1;
        self.stats.step_backs += 1;
        if self.plan.is_fault_free() && !node.pace.has_been_slow {
            self.violations.push(Violation::new("pace", format!("{} steps back, although it has never been slow", node.name)));
        }
        self.trace.event(self.time, format_args!("back {n}"), || format!("{} steps back", self.nodes[n].name));
    }
}
