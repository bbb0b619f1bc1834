//! The loss of a whole zone for a while.

use crate::node::Down;
use crate::plan::schedule::{Injection, Kind};
use crate::rng::SimRng;
use crate::world::{Event, World};
use henge::message::SyncMode;

const SECOND: u64 = 1_000_000;
/// The time for a zone to restart and link again (microseconds). The next outage begins no sooner.
pub(super) const RECOVERY: u64 = 3 * SECOND;

/// How a zone is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// The site's peers reach only each other.
    Cut,
    /// The site's peers lose power.
    Stop,
}

/// Times are microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub zone: usize,
    pub loss: Loss,
    pub start: u64,
    pub end: u64,
}

impl World {
    pub(in crate::world) fn start_outages(&mut self) {
        if self.plan.sites.is_some_and(|sites| sites.has_outages) {
            self.schedule_outage(0);
        }
    }

    fn schedule_outage(&mut self, earliest: u64) {
        let delay = earliest + self.schedule.rng(Kind::ZoneOutage).below(3 * SECOND);
        self.after(delay, Event::Resume { client: 0, step: |world, _| world.begin_random_outage() });
    }

    fn begin_random_outage(&mut self) {
        if !self.faults_active {
            return;
        }
        let length = self.schedule.rng(Kind::ZoneOutage).log_uniform(SECOND / 2, 20 * SECOND);
        self.schedule_outage(length + RECOVERY);
        let injection = self.schedule.next_injection(Kind::ZoneOutage).filter(|_| self.time >= self.idle_until);
        let Some(Injection { name, mut rng }) = injection else { return };
        let zone = rng.below(self.plan.zones) as usize;
        // In other sync modes, a power cut may lose acknowledged writes.
        let loss = if rng.chance(0.4) && self.plan.sync == SyncMode::Always { Loss::Stop } else { Loss::Cut };
        self.record(name, |_| format!("zone {zone} is lost for {} ms: {loss:?}", length / 1_000));
        self.lose_zone(zone, loss, length, rng);
    }

    /// Begins an outage of `length` microseconds. Requires: faults are active.
    pub(crate) fn lose_zone(&mut self, zone: usize, loss: Loss, length: u64, rng: SimRng) {
        self.stats.count_fault(&format!("zone {loss:?}"));
        self.sites.outages.push(Outage { zone, loss, start: self.time, end: self.time + length });
        let (inside, outside): (Vec<usize>, Vec<usize>) = (0..self.nodes.len()).partition(|n| self.plan.zone_of(*n) == zone);
        match loss {
            Loss::Stop => inside.into_iter().for_each(|n| self.go_down_for(n, Down::PowerCut, length)),
            Loss::Cut => {
                let directions = inside.iter().flat_map(|a| outside.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
                self.cut_links(directions.collect(), length, 0, rng);
            }
        }
    }
}
