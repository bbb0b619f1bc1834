//! The lone faults of a serial run, and the record of wrong clocks that the expiry check needs.

use super::SECOND;
use crate::node::Down;
use crate::plan::schedule::{Injection, Kind};
use crate::plan::serial::LoneFault;
use crate::rng::SimRng;
use crate::world::{Event, World};
use henge::unstable::limits::CLOCK_AHEAD_MS_MAX;

/// The time into the fault phase at which a lone fault begins. By then the peers are linked, and the database has keys.
const ONSET: u64 = 3 * SECOND;
const HOUR_MS: i64 = 3_600_000;

impl World {
    pub(super) fn schedule_lone_fault(&mut self) {
        if self.plan.serial.lone_fault.is_some() {
            self.after(ONSET, Event::Resume { client: 0, step: |world, _| world.begin_lone_fault() });
        }
    }

    fn begin_lone_fault(&mut self) {
        let Some(fault) = self.plan.serial.lone_fault else { return };
        let Some(Injection { name, mut rng }) = self.schedule.next_injection(Kind::LoneFault) else { return };
        let length = self.plan.fault_phase - ONSET;
        self.serial.lone_fault = self.time..self.time + length;

        // Most goes wrong if it is the first owner.
        let owners = self.owners_of(self.journal_partition());
        let owner = if rng.chance(0.6) { owners[0] } else { *rng.pick(&owners) };
        let mut others = Vec::from_iter((0..self.nodes.len()).filter(|n| *n != owner));
        rng.shuffle(&mut others);

        self.record(name, |_| format!("{fault:?}"));
        self.stats.count_fault(&format!("{fault:?}"));
        match fault {
            LoneFault::CutLink => {
                self.cut_links(vec![(owner, others[0]), (others[0], owner)], length, 0, rng);
                self.start_busy_clients(&[owner, others[0], others[1]]);
            }
            LoneFault::DeadOwner => {
                self.go_down_for(owner, Down::Kill, length);
                self.start_busy_clients(&others[..2]);
            }
            LoneFault::ClockJump | LoneFault::ClockAtStart => self.set_wrong_clock(*rng.pick(&[owner, others[0]]), rng),
            LoneFault::FullMemory => self.fill_memory(),
        }
    }

    pub(in crate::world) fn end_lone_fault(&mut self) {
        if self.plan.serial.lone_fault == Some(LoneFault::FullMemory) {
            for peer in self.nodes.iter_mut().filter_map(|node| node.peer.as_mut()) {
                peer.set_memory_overhead(0);
            }
        }
    }

    fn start_busy_clients(&mut self, nodes: &[usize]) {
        let until = self.serial.lone_fault.end;
        for &node in nodes {
            let client = self.serial_client(node, async move |mut connection, task| {
                task.keep_sending(&mut connection, "INCR busy", until).await
            });
            self.serial.busy_clients += 1;
            self.spawn_then(node, client, |world| world.serial.busy_clients -= 1);
        }
    }

    /// A peer refuses all new keys above 28 parts of 32.
    fn fill_memory(&mut self) {
        let bytes = self.plan.tuning.bounds.memory_bytes / 32 * 29;
        for peer in self.nodes.iter_mut().filter_map(|node| node.peer.as_mut()) {
            peer.set_memory_overhead(bytes.saturating_sub(peer.store().memory().held));
        }
    }

    fn set_wrong_clock(&mut self, n: usize, mut rng: SimRng) {
        if self.plan.serial.lone_fault == Some(LoneFault::ClockAtStart) {
            self.go_down_for(n, Down::Kill, SECOND / 10);
        }
        self.note_wrong_clock(n);
        self.set_clock_offset(n, *rng.pick(&[HOUR_MS, HOUR_MS, HOUR_MS, -HOUR_MS]));

        // The fault is most dangerous before the peer has compared its clock, so a command should arrive by then.
        self.after(SECOND / 10 + rng.log_uniform(1_000, SECOND), Event::Resume { client: n, step: World::take_extra_turn });
        self.after(rng.between(SECOND, 2 * SECOND), Event::Resume { client: n, step: World::correct_clock });
    }

    fn correct_clock(&mut self, n: usize) {
        self.set_clock_offset(n, 0);
        self.after(SECOND, Event::Resume { client: n, step: World::repeat_wrong_clock });
    }

    fn repeat_wrong_clock(&mut self, n: usize) {
        if self.faults_active
            && let Some(Injection { name, rng }) = self.schedule.next_injection(Kind::LoneFault)
        {
            self.record(name, |world| format!("{}'s clock is wrong again", world.nodes[n].name));
            self.set_wrong_clock(n, rng);
        }
    }

    /// The most by which the clock of a batch may be off so far, including its rounding to a millisecond.
    pub(super) fn unnoticed_offset_ms(&self) -> u64 {
        let tolerated_ms = if self.serial.first_wrong_clock.is_some() { CLOCK_AHEAD_MS_MAX } else { 0 };
        tolerated_ms + self.plan.skew_ms_max + 1
    }

    /// Records a fault of a machine's clock. The members can outvote one such clock, unless the ring may shrink to two of them.
    pub(in crate::world) fn note_wrong_clock(&mut self, n: usize) {
        if *self.serial.first_wrong_clock.get_or_insert(n) != n || self.plan.ring.is_some() {
            self.serial.clocks_lost_at.get_or_insert(self.time);
        }
    }
}
