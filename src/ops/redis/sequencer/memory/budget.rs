//! Divides a peer's memory between its two ports, and finds the limit of the serial databases.
//!
//! A peer cannot refuse an entry that another has committed. So each reports its own limit, and every writer obeys the lowest.

use super::room::{Limit, Shortage};
use crate::broken::mutant;
use crate::ops::redis::sequencer::SerialSettings;
use crate::ops::redis::sequencer::notice::LimitReport;
use std::collections::BTreeMap;

/// Entries and parts are in memory several times on their way to the disk. As much as the data takes is kept for them, up to this.
const TRANSIT_BYTES_MAX: usize = 40 << 20;
/// Databases that share the peer's memory keep at least 1/n of it, so that the sharded port cannot shut a queue out.
const FLOOR_SHARE: usize = 16;
/// A peer's limit is forgotten once it has missed this many reports.
const MISSED_REPORTS_MAX: u32 = 10;
/// A peer that has just linked has this many intervals for its first report. It may be frozen, and send none.
const FIRST_REPORT_INTERVALS: u32 = 3;
/// Until then, a writer adds at most 1/n of its own limit, and no more than the smallest peer can spare.
const UNCHECKED_SHARE: usize = 16;
const UNCHECKED_BYTES_MAX: usize = 16 << 20;

/// All sizes are in bytes.
#[derive(Debug)]
pub(in crate::ops::redis::sequencer) struct Budget {
    /// The limit while the databases do not share the peer's memory.
    fixed_bytes: usize,
    shared_peer_bytes: Option<usize>,
    /// The memory that the rest of the peer leaves to the databases.
    room: usize,
    /// True once the peer keeps the floor for the databases, however little they use.
    is_floor_set_aside: bool,
    /// The size from which the overdraft of workers counts. It follows a falling limit only as the keys shrink, so that the workers
    /// can drain a queue that has been admitted under a higher one.
    overdraft_base: usize,
    /// See [`MeasuredMemory::key_bytes_max`].
    measured_limit: Option<usize>,
    /// A peer also receives its own reports.
    own_id: Option<u64>,
    /// By the random id of the sender's process.
    reports: BTreeMap<u64, ReportedLimit>,
    /// The number of linked peers that have the serial port.
    expected_reports: usize,
    /// The intervals that the newest of those has left for its first report.
    remaining_intervals: u32,
    /// The memory that this peer's writes have added while such a report was missing.
    unchecked_bytes: usize,
}

#[derive(Debug)]
struct ReportedLimit {
    limit: Limit,
    missed_reports: u32,
}

/// The memory of all databases of a peer, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(in crate::ops::redis::sequencer) struct Demand {
    pub keys: usize,
    /// Held pops, unfinished records, and the replaced values that snapshots have yet to write.
    pub temporary: usize,
    /// The buffers of the peer's connections, which compete with temporary data.
    pub buffers: usize,
    /// True if any database has ever been written.
    pub is_in_use: bool,
}

/// The part of `--memory` that a peer keeps for its serial databases, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Reservation {
    /// The keys of the sharded port must leave this much.
    pub lasting: usize,
    /// The part of `lasting` that holds no data.
    pub unused: usize,
    /// The temporary data beyond `lasting`. Only caches give way to it.
    pub overflow: usize,
}

/// The consequences of a peer's resident size for its serial databases, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MeasuredMemory {
    /// The resident memory that no account explains, or zero while that is tolerable.
    pub waste: usize,
    /// Set while the peer is over its budget: the size of the keys at which it would not be.
    pub key_bytes_max: Option<usize>,
}

/// The part of `--memory` that keys of this size need. A quarter more is for snapshots, and for the overdraft of workers.
pub(crate) fn bytes_to_reserve(key_bytes: usize) -> usize {
    key_bytes.saturating_add(key_bytes / 4 + transit_bytes(key_bytes))
}

fn transit_bytes(key_bytes: usize) -> usize {
    key_bytes.min(TRANSIT_BYTES_MAX)
}

/// The inverse of [`bytes_to_reserve`].
fn key_bytes_within(room: usize) -> usize {
    (room / 9 * 4).max(room.saturating_sub(TRANSIT_BYTES_MAX) / 5 * 4)
}

impl Budget {
    pub fn new(settings: &SerialSettings) -> Budget {
        Budget {
            fixed_bytes: settings.memory_bytes_max,
            shared_peer_bytes: settings.shared_peer_bytes,
            room: bytes_to_reserve(settings.memory_bytes_max),
            is_floor_set_aside: false,
            overdraft_base: 0,
            measured_limit: None,
            own_id: None,
            reports: BTreeMap::new(),
            expected_reports: 0,
            remaining_intervals: 0,
            unchecked_bytes: 0,
        }
    }

    fn is_shared(&self) -> bool {
        self.shared_peer_bytes.is_some()
    }

    fn floor(&self) -> usize {
        self.shared_peer_bytes.map_or(self.fixed_bytes, |peer_bytes| peer_bytes / FLOOR_SHARE)
    }

    fn set_aside(&self) -> usize {
        if self.is_floor_set_aside { self.floor() } else { 0 }
    }

    /// `room` is the memory that the rest of the peer leaves to the databases.
    pub fn reserve(&mut self, demand: Demand, room: usize) -> Reservation {
        self.room = room;

        // Otherwise the first push would stop a sharded port that is nearly full.
        let leaves_room = self.room.saturating_sub(self.floor()) >= self.floor() / 8;
        self.is_floor_set_aside |= demand.is_in_use && leaves_room;
        self.room = self.room.max(self.set_aside());
        self.overdraft_base = self.overdraft_base.min(demand.keys).max(self.lowest_limit().bytes);

        // Keys above the limit use their own margin. A little more than the room stops clients, and leaves repair its headroom.
        let with_margin = if self.is_shared() { bytes_to_reserve(demand.keys).min(self.room + self.floor() / 4) } else { 0 };
        let lasting = demand.keys.max(with_margin).max(self.set_aside());

        let used = demand.keys + demand.temporary;
        let overflow = (used + transit_bytes(used)).saturating_sub(lasting).min(demand.temporary);
        Reservation { lasting, unused: lasting + overflow - used, overflow }
    }

    /// True if temporary data has used up the memory that the keys and the peer's buffers leave.
    pub fn is_overdrawn(&self, demand: Demand) -> bool {
        let used = demand.keys + demand.temporary;
        used + transit_bytes(used) + demand.buffers > self.room && demand.temporary > demand.keys / 16
    }

    pub fn set_measured_limit(&mut self, bytes: Option<usize>) {
        self.measured_limit = bytes;
    }

    fn own_limit(&self) -> Limit {
        let limit = self.accounted_limit();
        mutant!(MeasuredSizeIgnored, return limit);
        match self.measured_limit {
            // The overdraft stays, so that the workers can drain their queues.
            Some(bytes) if bytes < limit.bytes => Limit::new(bytes, limit.overdraft, Shortage::PeerMemory),
            _ => limit,
        }
    }

    fn accounted_limit(&self) -> Limit {
        if self.is_shared() {
            let bytes = key_bytes_within(self.room).max(self.set_aside() / 5 * 4);
            return Limit::new(bytes, bytes.max(self.floor()) / 4, Shortage::PeerMemory);
        }

        let shortage = if self.room < self.fixed_bytes { Shortage::PeerMemory } else { Shortage::SerialMemory };
        Limit::new(self.fixed_bytes.min(self.room), self.fixed_bytes / 4, shortage)
    }

    /// The limit that writers obey.
    pub fn limit(&self) -> Limit {
        let limit = self.lowest_limit();
        Limit { overdraft_base: self.overdraft_base.max(limit.bytes), ..limit }
    }

    /// The lowest limit of the live peers.
    fn lowest_limit(&self) -> Limit {
        let own = self.own_limit();
        mutant!(SmallerPeerIgnored, return own);
        let Some(lowest) = self.reports.values().map(|report| report.limit).min_by_key(|limit| limit.bytes) else { return own };

        // Peers of one size never have quite the same limit, and the advice for this one then holds for all.
        if lowest.bytes >= own.bytes - own.bytes / 16 { Limit { bytes: lowest.bytes.min(own.bytes), ..own } } else { lowest }
    }

    /// The report of this peer's limit. `id` must be the same in all reports of a process.
    pub fn report(&mut self, id: u64) -> LimitReport {
        self.own_id = Some(id);
        let Limit { bytes, overdraft, .. } = self.own_limit();
        LimitReport { sender: id, bytes, overdraft }
    }

    pub fn on_report(&mut self, LimitReport { sender, bytes, overdraft }: LimitReport) {
        if Some(sender) != self.own_id {
            let limit = Limit::new(bytes, overdraft, Shortage::OtherPeer);
            self.reports.insert(sender, ReportedLimit { limit, missed_reports: 0 });
        }
    }

    pub fn expect_reports(&mut self, count: usize) {
        if count > self.expected_reports {
            self.remaining_intervals = FIRST_REPORT_INTERVALS;
        }
        self.expected_reports = count;
    }

    fn lacks_report(&self) -> bool {
        self.remaining_intervals > 0 && self.reports.len() < self.expected_reports
    }

    /// Notes the memory that a record of this peer has added.
    pub fn on_growth(&mut self, bytes: usize) {
        self.unchecked_bytes = if self.lacks_report() { self.unchecked_bytes + bytes } else { 0 };
    }

    /// True if writes must wait for a peer's first report, since they may already have filled that peer.
    pub fn awaits_report(&self) -> bool {
        mutant!(FirstReportNotAwaited, return false);
        self.lacks_report() && self.unchecked_bytes > UNCHECKED_BYTES_MAX.min(self.own_limit().bytes / UNCHECKED_SHARE)
    }

    /// Notes that the interval between two reports has passed.
    pub fn age_reports(&mut self) {
        self.remaining_intervals = self.remaining_intervals.saturating_sub(1);
        self.reports.retain(|_, report| {
            report.missed_reports += 1;
            report.missed_reports <= MISSED_REPORTS_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn shared_budget() -> Budget {
        Budget::new(&SerialSettings { shared_peer_bytes: Some(256 * MIB), ..SerialSettings::with_memory(64 * MIB) })
    }

    fn explicit_budget() -> Budget {
        Budget::new(&SerialSettings::with_memory(64 * MIB))
    }

    fn demand(keys_mib: usize, temporary_mib: usize) -> Demand {
        Demand { keys: keys_mib * MIB, temporary: temporary_mib * MIB, buffers: 0, is_in_use: true }
    }

    fn report_of(sender: u64, mib: usize) -> LimitReport {
        LimitReport { sender, bytes: mib * MIB, overdraft: mib * MIB / 4 }
    }

    fn limit_of(budget: &Budget) -> (usize, Shortage) {
        (budget.limit().bytes, budget.limit().shortage)
    }

    #[test]
    fn keys_at_the_limit_reserve_all_of_the_room_and_no_more() {
        for room in (0..100).chain((0..1_000 * MIB).step_by(999_983)) {
            let reserved = bytes_to_reserve(key_bytes_within(room));
            assert!(reserved <= room && room - reserved < 9, "{reserved} of {room}");
        }
    }

    #[test]
    fn a_shared_reservation_follows_the_keys_down_to_its_floor() {
        let mut budget = shared_budget();
        assert_eq!(budget.reserve(Demand::default(), 190 * MIB).lasting, 0);

        for (keys_mib, lasting_mib) in [(1, 16), (16, 36), (120, 190), (40, 90), (0, 16)] {
            let reservation = budget.reserve(demand(keys_mib, 0), 190 * MIB);
            assert_eq!(reservation.lasting, lasting_mib * MIB);
            assert_eq!(limit_of(&budget), (120 * MIB, Shortage::PeerMemory));
        }
    }

    #[test]
    fn an_explicit_limit_both_limits_and_reserves() {
        let mut budget = explicit_budget();
        assert_eq!(budget.reserve(demand(1, 0), 10 * MIB).lasting, MIB);
        assert_eq!(limit_of(&budget), (10 * MIB, Shortage::PeerMemory));

        assert_eq!(budget.reserve(demand(1, 0), 190 * MIB).lasting, 64 * MIB);
        assert_eq!(limit_of(&budget), (64 * MIB, Shortage::SerialMemory));
    }

    #[test]
    fn the_floor_is_set_aside_only_once_it_fits_and_then_stays() {
        let mut budget = shared_budget();
        for (room_mib, lasting_mib) in [(17, 0), (18, 16), (0, 16)] {
            assert_eq!(budget.reserve(demand(0, 0), room_mib * MIB).lasting, lasting_mib * MIB);
        }
        assert_eq!(budget.limit().bytes, 16 * MIB / 5 * 4);
    }

    #[test]
    fn workers_can_drain_the_keys_above_a_limit_that_has_fallen() {
        let mut budget = shared_budget();
        budget.reserve(demand(100, 0), 190 * MIB);
        for (keys_mib, base_mib) in [(100, 100), (105, 100), (60, 60), (10, 16)] {
            let reservation = budget.reserve(demand(keys_mib, 0), 36 * MIB);
            assert_eq!((budget.limit().bytes, budget.limit().overdraft_base), (16 * MIB, base_mib * MIB));
            assert!(reservation.lasting <= keys_mib.max(40) * MIB);
        }
    }

    #[test]
    fn a_reservation_covers_any_demand() {
        let sizes_mib = [0, 1, 16, 33, 64, 500];
        for demand in sizes_mib.into_iter().flat_map(|keys| sizes_mib.map(|temporary| demand(keys, temporary))) {
            for mut budget in [shared_budget(), explicit_budget()] {
                for room_mib in sizes_mib {
                    let Reservation { lasting, unused, overflow } = budget.reserve(demand, room_mib * MIB);
                    assert!(lasting >= demand.keys + unused && overflow <= demand.temporary, "{demand:?}, {budget:?}");
                    assert_eq!(lasting + overflow - unused, demand.keys + demand.temporary);
                }
            }
        }
    }

    #[test]
    fn temporary_data_may_take_the_spare_room_or_else_a_sixteenth_of_the_keys() {
        let mut budget = shared_budget();
        for (keys_mib, spare_mib) in [(10, 140), (120, 30), (160, 10)] {
            budget.reserve(demand(keys_mib, 0), 190 * MIB);
            assert!(!budget.is_overdrawn(demand(keys_mib, spare_mib)));
            assert!(budget.is_overdrawn(demand(keys_mib, spare_mib + 1)));
        }
        assert!(budget.is_overdrawn(Demand { buffers: MIB, ..demand(120, 30) }));
    }

    #[test]
    fn the_lowest_limit_holds_until_its_peer_falls_silent() {
        let mut budget = explicit_budget();
        budget.on_report(report_of(1, 20));
        for _ in 0..=MISSED_REPORTS_MAX {
            budget.on_report(report_of(2, 40));
            assert_eq!(limit_of(&budget), (20 * MIB, Shortage::OtherPeer));
            assert_eq!(budget.limit().overdraft, 5 * MIB);
            budget.age_reports();
        }
        assert_eq!(limit_of(&budget), (40 * MIB, Shortage::OtherPeer));
    }

    #[test]
    fn only_a_clearly_smaller_peer_is_named_as_the_shortage() {
        let mut budget = explicit_budget();
        for (mib, shortage) in [(59, Shortage::OtherPeer), (60, Shortage::SerialMemory), (100, Shortage::SerialMemory)] {
            budget.on_report(report_of(1, mib));
            assert_eq!(limit_of(&budget), (mib.min(64) * MIB, shortage));
        }
    }

    #[test]
    fn much_growth_waits_for_the_first_report_of_a_new_peer_but_not_forever() {
        for has_reported in [true, false] {
            let mut budget = explicit_budget();
            budget.expect_reports(1);
            budget.on_growth(4 * MIB);
            assert!(!budget.awaits_report());
            budget.on_growth(1);
            assert!(budget.awaits_report());

            if has_reported {
                budget.on_report(report_of(1, 20));
            } else {
                (0..FIRST_REPORT_INTERVALS).for_each(|_| budget.age_reports());
            }
            assert!(!budget.awaits_report());
        }
    }

    /// Otherwise a low limit would circulate after its cause has gone.
    #[test]
    fn a_peer_neither_repeats_the_reports_of_others_nor_obeys_its_own() {
        let mut budget = explicit_budget();
        budget.on_report(report_of(2, 40));
        assert_eq!(budget.report(1), report_of(1, 64));

        budget.on_report(report_of(1, 20));
        assert_eq!(budget.limit().bytes, 40 * MIB);
    }
}
