//! Scheduling, injection and healing of random faults.

use super::{Event, World};
use crate::node::clock::TRUE_RATE;
use crate::node::{Down, Node};
use crate::plan::schedule::{Injection, Kind, OccurrenceId};
use crate::plan::{ClockFault, ProcessPlan};
use crate::rng::SimRng;
use henge::message::SyncMode;

/// The longest jump of a wall clock short of years. The hybrid clocks follow it if a majority has made it.
pub(super) const JUMP_MS: i64 = 120_000;

/// A randomly scheduled fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// One peer goes down.
    Crash,
    /// All peers lose power.
    Blackout,
    /// A process is paused.
    Pause,
    /// A process is paused for minutes.
    LongPause,
    /// A machine's clocks jump, drift or freeze.
    Clock,
    /// Links are cut.
    Cut,
    /// A disk is wiped, corrupted or rolled back.
    Disaster,
    /// A peer's counters approach their limits.
    Uptime,
    /// An operator changes the ring, or members are lost for good.
    RingChange,
}

impl Fault {
    fn kind(self) -> Kind {
        match self {
            Fault::Crash => Kind::Crash,
            Fault::Blackout => Kind::Blackout,
            Fault::Pause => Kind::Pause,
            Fault::LongPause => Kind::LongPause,
            Fault::Clock => Kind::Clock,
            Fault::Cut => Kind::Cut,
            Fault::Disaster => Kind::Disaster,
            Fault::Uptime => Kind::Uptime,
            Fault::RingChange => Kind::RingChange,
        }
    }
}

impl World {
    /// Records an occurrence in the schedule.
    pub(crate) fn record(&mut self, name: OccurrenceId, description: impl FnOnce(&World) -> String) {
        let description = if self.schedule.records_descriptions { description(self) } else { String::new() };
        self.schedule.record(name, self.time, description);
    }

    /// Starts the fault phase.
    pub(crate) fn start_faults(&mut self) {
        self.faults_active = true;
        for fault in [
            Fault::Crash,
            Fault::Blackout,
            Fault::Pause,
            Fault::LongPause,
            Fault::Clock,
            Fault::Cut,
            Fault::Disaster,
            Fault::Uptime,
            Fault::RingChange,
        ] {
            self.schedule(fault);
        }
        self.start_disk_faults();
        self.start_outages();
    }

    /// Ends the fault phase and heals all active faults.
    pub(crate) fn stop_faults(&mut self) {
        self.faults_active = false;
        self.idle_until = self.time;
        self.slow_jobs = self.jobs;
        self.plan.network = self.plan.network.fault_free();
        self.plan.process = ProcessPlan::fault_free();
        self.plan.disk.tail = 0.0;
        self.network.heal();
        self.resend_lost_heartbeats();
        self.stop_disk_faults();
        self.end_lone_fault();
        self.latest_wall();
        for n in 0..self.nodes.len() {
            self.speed_up(n);
            self.resume(n);
            self.nodes[n].stays_down = false;
            self.nodes[n].clock.set_rate(self.time, TRUE_RATE);
            self.nodes[n].clock.freeze(self.time, false);
            if self.plan.needs_correct_clocks() {
                self.nodes[n].clock.set_wall_offset(self.time, 0);
            }
            if self.nodes[n].restart_delay.is_some() {
                self.stop(n);
            }
            self.reschedule_timer(n);
            self.after(0, Event::Start { node: n });
        }
        for (a, b) in self.network.pairs() {
            if !self.network.link(a, b).is_up {
                self.dial_after(1_000, a, b);
            }
        }
    }

    /// Resumes a paused peer and delivers its deferred events.
    pub(crate) fn resume(&mut self, n: usize) {
        let until = self.nodes[n].paused_until;
        if until > self.time {
            self.nodes[n].paused_until = self.time;
            let deferred = self.queue.extract_if((until, 0)..(until + 1, 0), |_, event| event.node() == Some(n));
            let deferred: Vec<Event> = deferred.map(|(_, event)| event).collect();
            deferred.into_iter().for_each(|event| self.after(0, event));
        }
    }

    pub(super) fn schedule(&mut self, fault: Fault) {
        let plan = &self.plan.process;
        let interval = match fault {
            Fault::Crash => plan.crash_interval,
            Fault::Blackout => plan.blackout_interval,
            Fault::Pause => plan.pause_interval,
            Fault::LongPause => plan.long_pause.map(|_| self.plan.fault_phase / 3),
            Fault::Clock => plan.clock_interval,
            Fault::Cut => self.plan.network.cut_interval,
            Fault::Disaster => self.plan.disasters.interval,
            Fault::Uptime => plan.uptime_interval,
            Fault::RingChange => self.plan.ring.as_ref().and_then(|ring| ring.interval),
        };
        if let Some(interval) = interval {
            let delay = (-(1.0 - self.schedule.rng(fault.kind()).unit()).ln() * interval as f64) as u64;
            self.after(delay, Event::Fault(fault));
            if matches!(fault, Fault::Pause | Fault::Cut) {
                self.send_writes_before_fault(delay);
            }
        }
    }

    pub(super) fn on_fault(&mut self, fault: Fault) {
        if !self.faults_active {
            return;
        }
        if fault == Fault::Disaster {
            return self.on_disaster();
        }
        self.schedule(fault);
        let injection = self.schedule.next_injection(fault.kind());
        if self.time < self.idle_until {
            return;
        }
        let Some(Injection { name, mut rng }) = injection else { return };
        let n = rng.below(self.nodes.len() as u64) as usize;
        if !matches!(fault, Fault::Crash | Fault::RingChange) {
            self.stats.count_fault(&format!("{fault:?}"));
        }
        match fault {
            Fault::Crash => self.crash(n, name, rng),
            Fault::Blackout => {
                self.record(name, |_| "all peers lose power".to_string());
                self.observe_blackout();
                (0..self.nodes.len()).for_each(|n| self.go_down(n, Down::PowerCut));
            }
            Fault::Pause => {
                let length = rng.log_uniform(10_000, 3_000_000);
                // The events of a paused peer have been deferred already, so a second pause cannot shorten the first.
                self.nodes[n].paused_until = self.nodes[n].paused_until.max(self.time + length);
                self.record(name, |world| format!("{} is paused for {} ms", world.nodes[n].name, length / 1_000));
                self.trace.event(self.time, format_args!("pause {n} {length}"), || {
                    format!("{} is paused for {} ms", self.nodes[n].name, length / 1_000)
                });
                self.send_writes_into_fault(length);
            }
            Fault::LongPause => {
                let Some(length) = self.plan.process.long_pause.take() else { return };
                self.idle_until = self.time + length;
                self.record(name, |world| format!("{} is unresponsive for {} s", world.nodes[n].name, length / 1_000_000));
                if self.is_power_outage(length) {
                    self.go_down_for(n, Down::PowerCut, length);
                    return;
                }
                self.nodes[n].paused_until = self.time + length;
                self.trace.event(self.time, format_args!("pause {n} {length}"), || {
                    format!("{} is paused for {} s", self.nodes[n].name, length / 1_000_000)
                });
            }
            Fault::Clock => self.disturb_clock(n, name, rng),
            Fault::Cut => self.cut(name, rng),
            Fault::Uptime => self.age(n, name, rng),
            Fault::RingChange => self.operate(name, rng),
            Fault::Disaster => {}
        }
    }

    /// Whether a long absence is a power cut instead of a pause. True in half of the seeds that allow crashes.
    fn is_power_outage(&self, length: u64) -> bool {
        let is_outage = self.plan.expiry.as_ref().is_some_and(|expiry| expiry.outage == Some(length));
        is_outage && self.plan.sync == SyncMode::Always && self.plan.seed.is_multiple_of(2)
    }

    pub(super) fn crash(&mut self, n: usize, name: OccurrenceId, mut rng: SimRng) {
        let process = &self.plan.process;
        let is_up = self.nodes[n].peer.is_some();
        if rng.chance(process.clean_stops) {
            if is_up {
                self.record(name, |world| format!("{} stops gracefully", world.nodes[n].name));
            }
            self.stop(n);
        } else {
            let how = if rng.chance(process.kills) { Down::Kill } else { Down::PowerCut };
            if is_up {
                self.record(name, |world| match how {
                    Down::PowerCut => format!("{} loses power", world.nodes[n].name),
                    _ => format!("{} is killed", world.nodes[n].name),
                });
            }
            self.go_down(n, how);
        }
    }

    fn disturb_clock(&mut self, n: usize, name: OccurrenceId, mut rng: SimRng) {
        self.clocks_jumped = true;
        self.note_wrong_clock(n);
        self.latest_wall();
        let fault = *rng.pick(&self.plan.process.clock_faults);
        let (time, clock) = (self.time, &mut self.nodes[n].clock);
        let what = match fault {
            ClockFault::Jump => {
                let years = 10 * 365 * 24 * 3_600 * 1_000;
                let offset_ms = *rng.pick(&[0, 1_000, -1_000, JUMP_MS, -JUMP_MS, years, -years]);
                clock.set_wall_offset(time, offset_ms);
                format!("wall clock is off by {offset_ms} ms")
            }
            ClockFault::Rate => {
                let rate = *rng.pick(&[500, 900, TRUE_RATE, 1_100, 2_000]);
                clock.set_rate(time, rate);
                format!("clocks run at {rate} thousandths")
            }
            ClockFault::Freeze => {
                let is_frozen = rng.chance(0.7);
                clock.freeze(time, is_frozen);
                format!("wall clock {}", if is_frozen { "stands still" } else { "runs" })
            }
        };
        self.record(name, |world| format!("{}'s {what}", world.nodes[n].name));
        self.trace.event(time, format_args!("clock {n} {what}"), || format!("{}'s {what}", self.nodes[n].name));
        self.reschedule_timer(n);
    }

    /// Reschedules a peer's timer after its clocks have changed.
    fn reschedule_timer(&mut self, n: usize) {
        self.nodes[n].wake_at = None;
        self.flush(n);
    }

    pub(super) fn cut(&mut self, name: OccurrenceId, mut rng: SimRng) {
        let shape = *rng.pick(&self.plan.network.cut_shapes);
        let directions = self.network.draw_cut(shape, self.plan.network.one_way, &mut rng);
        let flaps = if rng.chance(self.plan.network.flapping) { rng.between(2, 8) } else { 1 };
        let length = rng.log_uniform(20_000, 3_000_000) / flaps;
        let length = if flaps == 1 { self.outlast_timeouts(length, &mut rng) } else { length };
        if !directions.is_empty() {
            self.record(name, |world| {
                let times = if flaps > 1 { format!(", {flaps} times") } else { String::new() };
                format!("links cut for {} ms{times}: {}", length / 1_000, format_directions(&world.nodes, &directions))
            });
        }
        self.cut_links(directions, length, flaps - 1, rng);
    }

    /// Cuts `directions` for `length` microseconds, and repeats the cut `repeats` more times.
    pub(crate) fn cut_links(&mut self, directions: Vec<(usize, usize)>, length: u64, repeats: u64, mut rng: SimRng) {
        if !self.faults_active {
            return;
        }
        self.trace.event(self.time, format_args!("cut {directions:?} {length}"), || {
            format!("cut for {} ms: {}", length / 1_000, format_directions(&self.nodes, &directions))
        });
        let is_noticed = rng.chance(0.7);
        for (from, to) in &directions {
            self.network.set_cut(*from, *to, true);
            if is_noticed && self.network.link(*from, *to).is_up {
                self.break_link(*from, *to, 1_000_000);
            }
        }
        if repeats > 0 {
            let gap = rng.log_uniform(1_000, length.max(1_001));
            let event = Event::CutAgain { directions: directions.clone(), length, repeats: repeats - 1, rng: Box::new(rng) };
            self.after(length + gap, event);
        }
        self.after(length, Event::Heal { directions });
        self.send_writes_into_fault(length);
    }
}

/// Formats directions as `A→B`, or `A↔B` for both.
pub(super) fn format_directions(nodes: &[Node], directions: &[(usize, usize)]) -> String {
    let name = |n: usize| &nodes[n].name;
    let arrows = directions.iter().filter_map(|(from, to)| match directions.contains(&(*to, *from)) {
        true => (from < to).then(|| format!("{}↔{}", name(*from), name(*to))),
        false => Some(format!("{}→{}", name(*from), name(*to))),
    });
    arrows.collect::<Vec<_>>().join(" ")
}
