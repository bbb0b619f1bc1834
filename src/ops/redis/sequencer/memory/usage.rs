//! The size and the activity of a peer's copies, for the memory limit, INFO and metrics.

use super::budget::{Budget, Demand, MeasuredMemory, Reservation};
use super::room::Room;
use crate::activity::{KeyName, Largest};
use crate::message::DatabaseId;
use crate::ops::redis::sequencer::SerialSettings;
use crate::ops::redis::sequencer::condition::Condition;
use crate::ops::redis::sequencer::notice::LimitReport;
use crate::serial::Dataset;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The share of the limit from which a peer raises an alarm, unless it can evict.
pub(crate) const ALARM_PERCENT: u64 = 80;
/// The share of the limit that eviction keeps to. New jobs are refused only above it.
const EVICTION_PERCENT: usize = 85;

/// One database, as of its sequencer's last step.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct DatabaseUsage {
    pub keys: usize,
    pub expiring_keys: usize,
    pub memory_bytes: usize,
    /// The memory of held pops, of an unfinished record, and of the table of tracked keys.
    pub temporary_bytes: usize,
    /// An estimate, which is zero only if nothing can be evicted.
    pub evictable_bytes: usize,
    /// The size to which all databases must shrink for a request that waits in this one.
    pub awaited_total: Option<usize>,
    /// The keys that this process has evicted.
    pub evicted_keys: u64,
    /// The expired keys whose deletion this process has committed.
    pub expired_keys: u64,
    pub blocked_clients: usize,
    pub held_pops: usize,
    /// The pops that this process has undone.
    pub returned_pops: u64,
    pub position: u64,
}

#[derive(Debug)]
pub(crate) struct SerialUsage {
    state: Mutex<State>,
    /// The size of each copy that is catching up, during which its sequencer sends no report.
    pub(in crate::ops::redis::sequencer) loaded_bytes: [AtomicUsize; DatabaseId::COUNT],
    /// Where the databases put their copies, while somebody waits for them.
    wanted_copies: Mutex<Vec<Weak<Copies>>>,
    pub condition: Condition,
    /// See [`MeasuredMemory::waste`]. Each sequencer reads it in every step.
    waste: AtomicUsize,
}

#[derive(Debug)]
struct State {
    databases: [DatabaseUsage; DatabaseId::COUNT],
    /// The memory that only the running snapshot of each database keeps.
    pinned_bytes: [usize; DatabaseId::COUNT],
    /// The sums over the databases, which the core's thread reads in every step.
    demand: Demand,
    budget: Budget,
}

/// Copies of the databases. They share their memory with the originals, until those change.
#[derive(Default, Debug)]
pub(crate) struct Copies(Mutex<[Option<Dataset>; DatabaseId::COUNT]>);

impl Copies {
    /// The latest copy of a database, if it has offered one.
    pub(in crate::ops::redis::sequencer) fn take(&self, database: DatabaseId) -> Option<Dataset> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[database.index()].take()
    }

    /// Looks at every key that has been copied so far. Sizes are those of MEMORY USAGE.
    pub fn largest_keys(&self, limit: usize) -> Largest<KeyName> {
        let copies = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut largest = Largest::new(limit);

        for (database, copy) in DatabaseId::all().zip(&copies) {
            for (name, item) in copy.iter().flat_map(|copy| copy.keys().iter()) {
                let bytes = item.memory_bytes(&name) as u64;
                if largest.admits(bytes) {
                    largest.offer(KeyName::new(database, &name, true), bytes);
                }
            }
        }
        largest
    }
}

impl State {
    fn update_demand(&mut self) {
        self.demand = Demand {
            keys: self.databases.iter().map(|usage| usage.memory_bytes).sum(),
            temporary: self.databases.iter().map(|usage| usage.temporary_bytes).chain(self.pinned_bytes).sum(),
            buffers: self.demand.buffers,
            is_in_use: self.databases.iter().any(|usage| usage.position > 0),
        };
    }
}

impl SerialUsage {
    pub(in crate::ops::redis::sequencer) fn new(settings: &SerialSettings) -> SerialUsage {
        let state = State {
            databases: Default::default(),
            pinned_bytes: Default::default(),
            demand: Demand::default(),
            budget: Budget::new(settings),
        };
        SerialUsage {
            state: Mutex::new(state),
            loaded_bytes: Default::default(),
            wanted_copies: Mutex::default(),
            condition: Condition::default(),
            waste: AtomicUsize::new(0),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn databases(&self) -> [DatabaseUsage; DatabaseId::COUNT] {
        self.state().databases
    }

    pub fn memory_bytes(&self) -> usize {
        self.state().demand.keys
    }

    /// The current limit of all databases together, which is the lowest of the live peers.
    pub fn memory_bytes_max(&self) -> usize {
        self.state().budget.limit().bytes
    }

    /// See [`Budget::reserve`]. `buffers` is the memory of the peer's connections, in bytes.
    pub fn reserve(&self, room: usize, buffers: usize) -> Reservation {
        let mut state = self.state();
        state.demand.buffers = buffers;
        let demand = Demand { keys: self.key_bytes_in(&state), ..state.demand };
        state.budget.reserve(demand, room)
    }

    /// Like [`SerialUsage::memory_bytes`], with the copies that are being loaded.
    pub fn key_bytes(&self) -> usize {
        self.key_bytes_in(&self.state())
    }

    fn key_bytes_in(&self, state: &State) -> usize {
        let copies = self.loaded_bytes.iter().zip(&state.databases);
        copies.map(|(loaded, reported)| loaded.load(Ordering::Relaxed).max(reported.memory_bytes)).sum()
    }

    /// The limits of one database, given the latest reports of the others.
    pub(in crate::ops::redis::sequencer) fn room_of(&self, database: DatabaseId) -> Room {
        let state = self.state();
        Room { limit: state.budget.limit(), elsewhere: state.demand.keys - state.databases[database.index()].memory_bytes, held: 0 }
    }

    /// True if held pops and snapshots have used up the memory that the keys leave.
    pub(in crate::ops::redis::sequencer) fn is_overdrawn(&self) -> bool {
        let state = self.state();
        state.budget.is_overdrawn(state.demand)
    }

    pub fn set_measured(&self, measured: MeasuredMemory) {
        self.waste.store(measured.waste, Ordering::Relaxed);
        self.state().budget.set_measured_limit(measured.key_bytes_max);
    }

    pub(in crate::ops::redis::sequencer) fn waste(&self) -> usize {
        self.waste.load(Ordering::Relaxed)
    }

    pub(in crate::ops::redis::sequencer) fn can_evict(&self) -> bool {
        self.state().databases.iter().any(|usage| usage.evictable_bytes > 0)
    }

    /// The size of all databases above which `evictor` deletes keys, unless a request of its own needs more room.
    pub(in crate::ops::redis::sequencer) fn eviction_target(&self, evictor: DatabaseId) -> usize {
        let state = self.state();
        let usual = state.budget.limit().bytes / 100 * EVICTION_PERCENT;
        let others = DatabaseId::all().filter(|database| *database != evictor);
        others.filter_map(|database| state.databases[database.index()].awaited_total).fold(usual, usize::min)
    }

    pub fn alarm(&self) -> Option<String> {
        let limit = self.state().budget.limit();
        if self.memory_bytes() <= limit.bytes / 100 * ALARM_PERCENT as usize || self.can_evict() {
            return None;
        }
        let remedy = limit.shortage.remedy();
        Some(format!("the serial databases are full or nearly so: let the workers drain them, delete keys, or {remedy}"))
    }

    /// Call this once in each interval of reports.
    pub(in crate::ops::redis::sequencer) fn next_limit_report(&self, id: u64) -> LimitReport {
        let budget = &mut self.state().budget;
        budget.age_reports();
        budget.report(id)
    }

    /// `count` is the number of linked peers that have the serial port.
    pub fn expect_reports(&self, count: usize) {
        self.state().budget.expect_reports(count);
    }

    pub(in crate::ops::redis::sequencer) fn on_growth(&self, bytes: usize) {
        self.state().budget.on_growth(bytes);
    }

    pub(in crate::ops::redis::sequencer) fn awaits_report(&self) -> bool {
        self.state().budget.awaits_report()
    }

    pub(in crate::ops::redis::sequencer) fn on_limit_report(&self, report: LimitReport) {
        self.state().budget.on_report(report);
    }

    /// Each database that is in use adds its copy with its next report.
    pub fn request_copies(&self) -> Arc<Copies> {
        let copies = Arc::default();
        let mut wanted = self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner);
        wanted.retain(|earlier| earlier.strong_count() > 0);
        wanted.push(Arc::downgrade(&copies));
        copies
    }

    pub(in crate::ops::redis::sequencer) fn offer_copy(&self, database: DatabaseId, dataset: &Dataset) {
        for copies in self.wanted_copies.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade) {
            copies.0.lock().unwrap_or_else(PoisonError::into_inner)[database.index()] = Some(dataset.clone());
        }
    }

    pub(in crate::ops::redis::sequencer) fn report(&self, database: DatabaseId, usage: DatabaseUsage) {
        let mut state = self.state();
        state.databases[database.index()] = usage;
        self.loaded_bytes[database.index()].store(0, Ordering::Relaxed);
        state.update_demand();
    }

    pub(in crate::ops::redis::sequencer) fn report_pinned(&self, database: DatabaseId, bytes: usize) {
        let mut state = self.state();
        state.pinned_bytes[database.index()] = bytes;
        state.update_demand();
    }
}
