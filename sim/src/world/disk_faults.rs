//! Injection of I/O errors, full disks and bit flips.
//!
//! A failed sync discards the pending writes, and the next sync succeeds. The process must therefore exit, and recovery must
//! rewrite the data that it reads before trusting it. Only unacknowledged data is lost, so these faults need no budget. A bit flip
//! can destroy acknowledged data and is scheduled by `disasters`.

use super::{Event, World};
use crate::disk::Faults;
use crate::node::{Down, Started};
use crate::oracle::Violation;
use crate::plan::Disaster;
use crate::plan::schedule::{Injection, Kind};
use henge::unstable::storage::{Call, DiskJob};

/// Failure rate multiplier for writes and syncs outside the WAL, which are rare.
const NON_WAL_FACTOR: f64 = 10.0;
/// A failing startup fails within this many disk calls.
const FIRST_CALLS: u64 = 60;
/// Retry delay after a startup fails on a full disk (microseconds).
const DISK_FULL_RETRY: u64 = 300_000;

impl World {
    pub(super) fn start_disk_faults(&mut self) {
        self.schedule_full_disk();
    }

    /// Restores free space on all disks and cancels pending power cuts.
    pub(super) fn stop_disk_faults(&mut self) {
        for n in 0..self.nodes.len() {
            self.nodes[n].cut_after_start = None;
            self.free_disk(n);
        }
    }

    fn disks_may_fail(&self) -> bool {
        self.faults_active && self.time >= self.idle_until
    }

    /// May arm an I/O error for this job. Returns whether it did.
    pub(super) fn fail_job(&mut self, n: usize, job: &DiskJob) -> bool {
        let call = match job {
            DiskJob::Read(_) | DiskJob::Survey(_) | DiskJob::Scrub(_) | DiskJob::Gather(_) | DiskJob::Load(_) => {
                self.draw_failed_read(n)
            }
            DiskJob::MeasureRoom => None,
            DiskJob::Write(write) => self.draw_failed_write(n, 1.0).or_else(|| self.draw_failed_sync(n, 1.0, write.sync)),
            DiskJob::Prepare(_)
            | DiskJob::StoreIdentity(_)
            | DiskJob::StoreImage(_)
            | DiskJob::StoreManifest(_)
            | DiskJob::Copy(_)
            | DiskJob::Drop(_) => {
                self.draw_failed_write(n, NON_WAL_FACTOR).or_else(|| self.draw_failed_sync(n, NON_WAL_FACTOR, true))
            }
        };
        if let Some(call) = call {
            self.nodes[n].disk.fail_next(Some(call));
            self.nodes[n].has_failed |= call != Call::Read;
        }
        call.is_some()
    }

    /// Draws a fault, if disk faults are active. `what` labels it in the schedule and statistics.
    fn draw_disk_fault(&mut self, kind: Kind, probability: f64, n: usize, what: &str) -> Option<Injection> {
        if !self.schedule.chance(kind, probability) || !self.disks_may_fail() {
            return None;
        }
        let injection = self.schedule.next_injection(kind)?;
        self.stats.count_fault(what);
        self.record(injection.name, |world| format!("{what} at {}", world.nodes[n].name));
        Some(injection)
    }

    /// Disarms a fault that the job never reached, for example because the disk was full or an open failed. The process then need
    /// not exit.
    pub(super) fn disarm_unused_fault(&mut self, n: usize, is_armed: bool) {
        if is_armed && self.nodes[n].disk.fail_next(None) {
            self.nodes[n].has_failed = false;
        }
    }

    /// Durability oracle: a peer must halt after a failed write or sync, since its disk state is unknown.
    pub(super) fn expect_halt(&mut self, n: usize) {
        let node = &self.nodes[n];
        if node.has_failed && !node.is_halted && node.peer.is_some() {
            let what = format!("{} did not halt after an I/O error", node.name);
            self.violations.push(Violation::new("durability", what));
        }
    }

    fn draw_failed_read(&mut self, n: usize) -> Option<Call> {
        self.draw_disk_fault(Kind::FailedRead, self.plan.disk_faults.failed_reads, n, "failed read").map(|_| Call::Read)
    }

    fn draw_failed_write(&mut self, n: usize, factor: f64) -> Option<Call> {
        self.draw_disk_fault(Kind::FailedWrite, factor * self.plan.disk_faults.failed_writes, n, "failed write")
            .map(|_| Call::Write)
    }

    /// Also draws whether a power cut follows the restart.
    fn draw_failed_sync(&mut self, n: usize, factor: f64, is_synced: bool) -> Option<Call> {
        let probability = if is_synced { factor * self.plan.disk_faults.failed_syncs } else { 0.0 };
        let mut injection = self.draw_disk_fault(Kind::FailedSync, probability, n, "failed sync")?;
        let is_cut = injection.rng.chance(self.plan.disk_faults.power_cut_after_failed_sync);
        let delay = injection.rng.log_uniform(1_000, 2_000_000);
        self.nodes[n].cut_after_start = is_cut.then_some(delay);
        Some(Call::Sync)
    }

    /// Ends a peer's process after a disk failure.
    pub(super) fn halt(&mut self, n: usize) {
        self.nodes[n].is_halted = true;
        let incarnation = self.nodes[n].incarnation;
        self.after(0, Event::Halted { node: n, incarnation });
    }

    pub(super) fn on_halted(&mut self, n: usize, incarnation: u64) {
        if self.nodes[n].incarnation == incarnation {
            self.go_down(n, Down::Kill);
        }
    }

    /// On restart, schedules the power cut that was drawn with a failed sync, if any.
    pub(super) fn cut_after_start(&mut self, n: usize) {
        if let Some(delay) = self.nodes[n].cut_after_start.take() {
            self.stats.count_fault("power cut behind a failed sync");
            let incarnation = self.nodes[n].incarnation;
            self.after(delay, Event::Down { node: n, incarnation, how: Down::PowerCut });
        }
    }

    /// May attempt a startup in which an early disk call fails, sometimes followed by a power cut. The caller then starts the peer
    /// again.
    pub(super) fn fail_starts(&mut self, n: usize) {
        if self.nodes[n].peer.is_some() || !self.violations.is_empty() {
            return;
        }
        let probability = self.plan.disk_faults.failed_starts;
        let Some(mut injection) = self.draw_disk_fault(Kind::FailedStart, probability, n, "failing start") else { return };
        let faults = Faults { fail: Some(injection.rng.below(FIRST_CALLS)), ..Faults::default() };
        let is_cut = injection.rng.chance(0.3);
        match self.nodes[n].start(self.time, self.plan.sync, faults, &mut injection.rng) {
            Ok(Started::Failed) => {
                self.stats.count_fault("failed start");
                if is_cut {
                    self.nodes[n].lose_power(&mut injection.rng);
                }
            }
            Ok(_) => {}
            Err(reason) => self.on_start_failure(n, reason),
        }
    }

    fn schedule_full_disk(&mut self) {
        if let Some(interval) = self.plan.disk_faults.full_interval {
            let delay = (-(1.0 - self.schedule.rng(Kind::FullDisk).unit()).ln() * interval as f64) as u64;
            self.after(delay, Event::FillDisk);
        }
    }

    /// Temporarily leaves a random disk with little or no free space.
    pub(super) fn fill_disk(&mut self) {
        if !self.faults_active {
            return;
        }
        self.schedule_full_disk();
        let Some(Injection { name, mut rng }) = self.schedule.next_injection(Kind::FullDisk) else { return };
        let n = rng.below(self.nodes.len() as u64) as usize;
        let free_bytes = *rng.pick(&[0, 0, 100, 5_000, 20_000]);
        let length = rng.log_uniform(200_000, 4_000_000);
        if !self.disks_may_fail() || self.nodes[n].capacity.is_some() {
            return;
        }
        self.stats.count_fault("full disk");
        self.record(name, |world| format!("the disk of {} is full for {} ms", world.nodes[n].name, length / 1_000));
        self.nodes[n].limit_free_space(free_bytes);
        self.trace
            .event(self.time, format_args!("full {n} {free_bytes}"), || format!("the disk of {} is full", self.nodes[n].name));
        self.after(length, Event::FreeDisk { node: n });
    }

    /// Ends a full-disk fault.
    pub(super) fn free_disk(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if node.capacity.take().is_some() {
            node.reset_disk_faults();
            self.trace
                .event(self.time, format_args!("room {n}"), || format!("the disk of {} has free space again", self.nodes[n].name));
        }
    }

    /// Whether all peers are up and none considers its disk full.
    pub(crate) fn has_space(&self) -> bool {
        self.members().all(|node| node.peer.as_ref().is_some_and(|peer| !peer.store().is_full()))
    }

    /// Schedules another startup after one failed on a full disk.
    pub(super) fn retry_start_later(&mut self, n: usize) {
        self.stats.count_fault("no room to start");
        self.after(DISK_FULL_RETRY, Event::Start { node: n });
    }

    pub(super) fn flip_bit(&mut self, n: usize, injection: &mut Injection) {
        match self.nodes[n].flip_bit(&mut injection.rng) {
            Some(true) => self.record_disaster(n, Disaster::Flip, Some(injection.name)),
            Some(false) => self.stats.count_fault("flipped bit that nothing uses"),
            None => {}
        }
    }
}
