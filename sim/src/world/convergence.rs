//! The oracles that inspect peers directly: convergence, space used by deleted keys, resource bounds and membership.

use super::World;
use crate::history::crdt;
use crate::oracle::Violation;
use crate::oracle::views::{self, MemberView};
use henge::unstable::gossip::MemberState;
use henge::unstable::limits::{
    DEDUP_ENTRIES_MAX, HINT_BYTES_MAX, HINTS_MAX, PULLS_AWAITING_SYNC_MAX, PULLS_MAX, REQUESTS_IN_FLIGHT_MAX,
};
use henge::unstable::message::{FetchMode, MemberRecord, Rank};
use henge::unstable::peer::Load;
use henge::unstable::ring::PartitionId;
use henge::unstable::vclock::{Actor, DotSet};
use std::collections::BTreeMap;

/// Maximum held outputs per peer, far above what a run of this size needs.
const HELD_MAX: usize = 20_000;
/// Maximum bytes queued for one peer's WAL.
const PENDING_BYTES_MAX: usize = 16 << 20;
/// Maximum operations per peer. Each client has one request with a few retries, and a list may read every key.
const OPERATIONS_MAX: usize = 200;
/// Maximum wake-ups per millisecond of a peer's clock. More indicates a busy loop.
const WAKES_MAX: u32 = 50;
/// Maximum hint size per key: several siblings of the workload's largest value.
const HINT_BYTES_PER_KEY_MAX: u64 = 64 << 10;

impl World {
    /// The owners of a partition.
    pub(crate) fn owners_of(&self, partition: PartitionId) -> Vec<usize> {
        let Some(placement) = &self.placement else { return Vec::new() };
        placement.owners(partition).iter().filter_map(|owner| self.index_of(placement.member(*owner).member)).collect()
    }

    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        self.placement.iter().flat_map(|placement| placement.partition_ids()).collect()
    }

    /// Key count and Merkle root of a peer's copy of a partition.
    pub(super) fn summary(&self, n: usize, partition: PartitionId) -> Option<(u64, u64)> {
        let peer = self.nodes[n].peer.as_ref().filter(|peer| !peer.members().is_empty())?;
        Some(peer.store().summary(partition))
    }

    /// Whether the owners of every partition have equal Merkle roots.
    pub(crate) fn roots_are_equal(&self) -> bool {
        self.partitions().into_iter().all(|partition| {
            let owners = self.owners_of(partition);
            let first = owners.first().and_then(|owner| self.summary(*owner, partition));
            owners.iter().all(|owner| self.summary(*owner, partition) == first)
        })
    }

    /// Whether causal metadata is minimal: no explicit contexts, and one interval per actor in every partition clock.
    pub(crate) fn metadata_is_minimal(&self) -> bool {
        self.excess_metadata().next().is_none()
    }

    /// Describes the remaining clock gaps and explicit contexts. Gaps in a running generation are exempt: a dot that was issued but
    /// reached no owner is sealed only after its generation ends. Transactions get no such exemption.
    pub(crate) fn excess_metadata(&self) -> impl Iterator<Item = String> {
        self.partitions().into_iter().flat_map(move |partition| {
            let is_exact = self.accounts_for_every_dot(partition);
            self.owners_of(partition).into_iter().filter_map(move |owner| {
                let node = &self.nodes[owner];
                let Some(peer) = node.peer.as_ref().filter(|peer| !peer.members().is_empty()) else {
                    return Some(format!("{} is down", node.name));
                };
                let clock = peer.store().clock(partition);
                let base_of = |actor| if is_exact { u64::MAX } else { self.base_of(actor) };
                let has_gaps = clock
                    .runs()
                    .any(|(actor, intervals)| intervals.iter().filter(|interval| interval.first <= base_of(actor)).count() > 1);
                let has_ended_generation = |context: &DotSet| {
                    context.runs().any(|(actor, intervals)| intervals.iter().any(|interval| interval.first <= base_of(actor)))
                };
                let contexts = peer.store().contexts_of(partition).filter(|context| has_ended_generation(context)).count();
                (has_gaps || contexts > 0)
                    .then(|| format!("{} of partition {}: {contexts} contexts, clock {clock:?}", node.name, partition.0))
            })
        })
    }

    /// The base counter of the actor's current generation; `u64::MAX` for a retired actor.
    fn base_of(&self, actor: Actor) -> u64 {
        self.members().find(|node| node.actor == actor).map_or(u64::MAX, |node| node.start.base())
    }

    /// Convergence oracle: all owners have equal Merkle roots, which cross-checks the per-entry comparison. Deletion oracle:
    /// deleted keys take no space in any trie.
    pub(crate) fn check_merkle_roots(&mut self) {
        let mut live: BTreeMap<(usize, u16), u64> = BTreeMap::new();
        for key in self.all_keys() {
            let partition = self.partition_of(&key);
            for owner in self.owners_of(partition) {
                let entry = self.fetch_entry(owner, &key, FetchMode::Dots);
                let is_live = entry.is_some_and(|entry| !entry.live().is_empty());
                *live.entry((owner, partition.0)).or_default() += u64::from(is_live);
            }
        }
        for partition in self.partitions() {
            let owners = self.owners_of(partition);
            let summaries: Vec<_> = owners.iter().map(|owner| self.summary(*owner, partition)).collect();
            if summaries.windows(2).any(|pair| pair[0] != pair[1]) {
                let what = format!("the owners {owners:?} of partition {} have the roots {summaries:?}", partition.0);
                self.violations.push(Violation::new("convergence", what));
            }
            for (owner, summary) in owners.into_iter().zip(summaries) {
                let held = summary.map_or(0, |summary| summary.0);
                let alive = live.get(&(owner, partition.0)).copied().unwrap_or(0);
                if held != alive {
                    let name = &self.nodes[owner].name;
                    let what = format!("{name} keeps {held} keys of partition {}, and {alive} are live", partition.0);
                    self.violations.push(Violation::new("deletion", what));
                }
            }
        }
    }

    /// Convergence oracle: the owners of each named key hold the same versions.
    pub(super) fn check_named_keys(&mut self) {
        for key in self.named_keys.clone() {
            let owners = self.owners_of(self.partition_of(&key));
            let held: Vec<_> = owners.iter().map(|n| Some(self.fetch_entry(*n, &key, FetchMode::Full)?.split().0)).collect();
            if held.iter().any(|versions| versions.is_none() || *versions != held[0]) {
                self.violations.push(Violation::new("convergence", format!("the owners {owners:?} of {key:?} hold {held:?}")));
            }
        }
    }

    /// Whether all peers are up with no operations, pulls or hints, and with canonical hashes.
    pub(crate) fn is_idle(&self) -> bool {
        let is_idle = |load: Load| (load.operations, load.pulls, load.settling, load.hints, load.hint_bytes) == (0, 0, 0, 0, 0);
        self.members()
            .all(|node| node.peer.as_ref().is_some_and(|peer| is_idle(peer.load()) && peer.store().next_rehash().is_none()))
    }

    /// Membership oracle: a peer's membership view never goes backwards.
    pub(super) fn check_view(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(view) = node.peer.as_ref().map(|peer| peer.view()) else { return };
        for member in view.members() {
            let record = view.record(member).map_or_else(Rank::default, MemberRecord::rank);
            let rank = view.state(member).map_or_else(Rank::default, |state| state.1);
            if let Some(violation) = node.view_tracker.record(member, (record, rank)) {
                let what = format!("{}: {}", node.name, violation.what);
                self.violations.push(Violation::new("membership", what));
            }
        }
    }

    /// Membership oracle: finds the first view that disagrees with a member's own record.
    pub(crate) fn find_stale_view(&self) -> Option<Violation> {
        let peers = || self.nodes.iter().filter_map(|node| node.peer.as_ref());
        let pairs = peers().flat_map(|peer| peers().map(move |other| (peer, other.own_record())));
        let mut others = pairs.filter(|(peer, own)| peer.own_record().member != own.member);
        others.find_map(|(peer, own)| {
            let (view, member) = (peer.view(), own.member);
            let (state, rank) = view.state(member).unwrap_or((MemberState::Dead, Rank::default()));
            let member_view = MemberView { record: view.record(member).cloned(), rank, is_dead: state == MemberState::Dead };
            views::differs(own, &member_view)
        })
    }

    /// Scales with the cluster, since larger ones have more clients and keys.
    fn operations_max(&self) -> u64 {
        (OPERATIONS_MAX * (1 + self.plan.peers / 8)).min(REQUESTS_IN_FLIGHT_MAX) as u64
    }

    /// Resource oracle: detects timer busy loops.
    pub(super) fn check_wakes(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let now_ms = node.clock.now(self.time).monotonic_ms;
        let (last_ms, count) = node.woken;
        node.woken = (now_ms, if last_ms == now_ms { count + 1 } else { 1 });
        if node.woken.1 > WAKES_MAX {
            let what = format!("{} has woken {} times in one millisecond", node.name, node.woken.1);
            self.violations.push(Violation::new("resource", what));
        }
    }

    /// Resource oracle: resource use stays within what the workload justifies.
    pub(super) fn check_bounds(&mut self, n: usize) {
        self.check_view(n);
        let node = &self.nodes[n];
        let Some(peer) = node.peer.as_ref() else { return };
        let (store, load) = (peer.store(), peer.load());
        let keys = u64::from(self.plan.clients.keys) + (crdt::KEYS.len() + self.named_keys.len()) as u64;
        let writes = self.history.writes().len() + self.calls.retriable_writes;
        let measured = [
            ("held outputs", node.held.len() as u64, HELD_MAX as u64),
            ("bytes queued for the WAL", store.pending_bytes() as u64, PENDING_BYTES_MAX as u64),
            ("keys", store.keys(), keys),
            ("contexts", store.contexts(), keys),
            ("operations in flight", load.operations as u64, self.operations_max()),
            ("pulls in flight", load.pulls as u64, PULLS_MAX as u64),
            ("pulls that wait for the disk", load.settling as u64, PULLS_AWAITING_SYNC_MAX as u64),
            ("dedup table entries", load.retries as u64, writes.min(DEDUP_ENTRIES_MAX) as u64),
            ("hints", load.hints as u64, keys.min(HINTS_MAX as u64)),
            ("bytes of hints", load.hint_bytes, HINT_BYTES_MAX.min(keys * HINT_BYTES_PER_KEY_MAX)),
        ];
        let exceeded = measured.iter().find(|(_, value, bound)| value > bound);
        if let Some((what, value, bound)) = exceeded {
            let what = format!("{} has {value} {what}, above the limit of {bound}", node.name);
            self.violations.push(Violation::new("resource", what));
        }
    }
}
