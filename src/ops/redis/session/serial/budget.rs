//! Divides a peer's memory between its two ports, and finds the limit of the serial databases.
//!
//! A peer cannot refuse an entry that another has committed. So each reports its own limit, and every writer obeys the lowest.

use super::SerialSettings;
use super::notice::{LimitReport, PROTOCOL_REPORTS};
use super::room::{Limit, Shortage};
use crate::broken::mutant;
use std::collections::BTreeMap;

/// Entries and parts are in memory several times on their way to the disk. As much as the data takes is kept for them, up to this.
const TRANSIT_BYTES_MAX: usize = 32 << 20;
/// Databases that share the peer's memory keep at least 1/n of it, so that the sharded port cannot shut a queue out.
const FLOOR_SHARE: usize = 16;
/// A peer's limit is forgotten once it has missed this many reports.
const MISSED_REPORTS_MAX: u32 = 10;

/// All sizes are in bytes.
#[derive(Debug)]
pub(super) struct Budget {
    /// The limit while the databases do not share the peer's memory.
    fixed_bytes: usize,
    shared_peer_bytes: Option<usize>,
    /// True once all peers report their limits.
    has_reports: bool,
    /// The memory that the rest of the peer leaves to the databases.
    room: usize,
    /// The memory that the peer has last been told to keep for them.
    reserved: usize,
    /// True once the peer keeps the floor for the databases, however little they use.
    is_floor_set_aside: bool,
    /// A peer also receives its own reports.
    own_id: Option<u64>,
    /// By the random id of the sender's process.
    reports: BTreeMap<u64, ReportedLimit>,
}

#[derive(Debug)]
struct ReportedLimit {
    limit: Limit,
    missed_reports: u32,
}

/// The memory of all databases of a peer, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Demand {
    pub keys: usize,
    /// Held pops, and the replaced values that snapshots have yet to write.
    pub temporary: usize,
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
            has_reports: false,
            room: bytes_to_reserve(settings.memory_bytes_max),
            reserved: 0,
            is_floor_set_aside: false,
            own_id: None,
            reports: BTreeMap::new(),
        }
    }

    fn is_shared(&self) -> bool {
        self.has_reports && self.shared_peer_bytes.is_some()
    }

    fn floor(&self) -> usize {
        match self.shared_peer_bytes {
            Some(peer_bytes) if self.has_reports => peer_bytes / FLOOR_SHARE,
            _ => self.fixed_bytes,
        }
    }

    /// `room_given` returns the memory that the peer could leave to the databases, given the memory that it now keeps for them.
    pub fn reserve(&mut self, demand: Demand, protocol: Option<u16>, room_given: impl FnOnce(usize) -> usize) -> Reservation {
        self.has_reports = protocol >= Some(PROTOCOL_REPORTS);
        self.room = room_given(self.reserved);

        // Otherwise the first push would stop a sharded port that is nearly full.
        let leaves_room = self.room.saturating_sub(self.floor()) >= self.floor() / 8;
        self.is_floor_set_aside |= demand.is_in_use && leaves_room;
        let set_aside = if self.is_floor_set_aside { self.floor() } else { 0 };
        self.room = self.room.max(set_aside);

        let needed = if self.is_shared() { bytes_to_reserve(demand.keys) } else { demand.keys };
        self.reserved = needed.max(set_aside);

        let used = demand.keys + demand.temporary;
        let overflow = (used + transit_bytes(demand.keys)).saturating_sub(self.reserved).min(demand.temporary);
        Reservation { lasting: self.reserved, unused: self.reserved + overflow - used, overflow }
    }

    /// True if temporary data has used up the memory that the keys leave.
    pub fn is_overdrawn(&self, demand: Demand) -> bool {
        let spare = self.room.saturating_sub(demand.keys + transit_bytes(demand.keys));
        demand.temporary > spare.max(demand.keys / 16)
    }

    fn own_limit(&self) -> Limit {
        if self.is_shared() {
            let bytes = key_bytes_within(self.room);
            return Limit { bytes, overdraft: bytes.max(self.floor()) / 4, shortage: Shortage::PeerMemory };
        }

        let shortage = match self.shared_peer_bytes {
            _ if self.room < self.fixed_bytes => Shortage::PeerMemory,
            Some(_) => Shortage::OlderProtocol,
            None => Shortage::SerialMemory,
        };
        Limit { bytes: self.fixed_bytes.min(self.room), overdraft: self.fixed_bytes / 4, shortage }
    }

    /// The lowest limit of the live peers.
    pub fn limit(&self) -> Limit {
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
            let limit = Limit { bytes, overdraft, shortage: Shortage::OtherPeer };
            self.reports.insert(sender, ReportedLimit { limit, missed_reports: 0 });
        }
    }

    /// Notes that the interval between two reports has passed.
    pub fn age_reports(&mut self) {
        self.reports.retain(|_, report| {
            report.missed_reports += 1;
            report.missed_reports <= MISSED_REPORTS_MAX
        });
    }
}
