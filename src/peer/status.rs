//! Status, load and ring reports.

use super::cluster::health::Criterion;
use super::repair::completeness::incomplete;
use super::{NodeIdentity, Now, Peer};
use crate::anti_entropy::PartnerStatus;
use crate::limits::INDEXES_PER_PREFIX_MAX;
use crate::membership::{Agent, Impairments, MemberReport, RingReport, RoundTrips, Slowness, Snapshot};
use crate::message::heartbeat::Stage;
use crate::message::{Description, ExchangeStatus, LinkStatus, MemberStatus, RingTable, Status};
use crate::ring::{Change, MemberId, MemberInfo, Placement};
use std::collections::BTreeSet;

/// A peer's in-flight work and temporary state. `limits` defines the bounds.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Load {
    /// In-flight requests, including internal reads.
    pub operations: usize,
    /// Running anti-entropy pulls.
    pub pulls: usize,
    /// Finished pulls whose results are not yet durable.
    pub settling: usize,
    /// Entries in the dedup table.
    pub retries: usize,
    /// Stored hints.
    pub hints: usize,
    /// Approximate size of the hint records, in bytes.
    pub hint_bytes: u64,
    /// Running corruption repairs.
    pub healings: usize,
}

impl Peer {
    /// The current load, for the simulator's checks of resource bounds.
    pub fn load(&self) -> Load {
        let store = self.replica.store();
        Load {
            operations: self.requests.in_flight() + self.transactions.in_flight(),
            pulls: self.repair.anti_entropy.pulls().in_flight(),
            settling: self.repair.anti_entropy.pulls().settling(),
            retries: self.requests.dedup_table().len(),
            hints: store.hints(),
            hint_bytes: store.hint_bytes(),
            healings: self.repair.records.running(),
        }
    }

    /// Builds the status report.
    pub fn status(&self, now: Now) -> Status {
        let store = self.replica.store();
        let incomplete = incomplete(&self.env.cluster, &self.replica);
        let memory = store.memory();
        let scrubbed = store.scrub_metrics();
        let owned = self.env.cluster.owned_count();
        let (shared, in_sync) = self.repair.anti_entropy.scheduler().in_sync();

        let member = MemberStatus {
            member: self.env.cluster.me(),
            name: self.env.cluster.config().name.clone(),
            address: self.env.cluster.config().address.clone(),
            cluster: self.env.cluster.placement().map(Placement::cluster),
            generation: store.generation(),
            version: env!("CARGO_PKG_VERSION").to_string(),
            sync: self.replica.store().sync_mode(),
            uptime_ms: self.env.stats.uptime_ms(now),
            partitions: owned as u32,
            keys: store.keys(),
            contexts: store.contexts(),
            log_bytes: store.log_bytes(),
            trie_bytes: store.trie_bytes() as u64,
            memory_bytes_max: memory.bytes_max as u64,
            memory_held_bytes: self.held_memory_in_use() as u64,
            memory_cache_bytes: memory.cached as u64,
            in_flight: (self.requests.in_flight() + self.transactions.in_flight()) as u32,
            requests: self.env.stats.counts(),
            repairs: self.env.stats.read_repairs(),
            hints: self.repair.hints.pending_hints(now, &self.env.cluster, &self.replica),
            hints_full: store.hints_full(),
            shared,
            in_step: in_sync,
            hedges: self.env.latency.hedges(),
            stood_in: self.env.stats.fallback_reads(),
            incomplete_partitions: incomplete.partitions,
            exchanges_done: incomplete.compared,
            exchanges_needed: incomplete.needed,
            open_gaps: self.repair.anti_entropy.open_gap_count(&self.env.cluster, &self.replica),
            alarms: self
                .env
                .stats
                .alarms()
                .iter()
                .cloned()
                .chain(self.awaited_upgrade())
                .chain(self.shortages())
                .chain(self.env.stats.frontend_alarm.clone())
                .chain(self.replica.reclaim_alarm(now))
                .chain(self.env.cluster.foreign_cluster_alarm(now))
                .collect(),
            scrub_rounds: scrubbed.rounds,
            scrubbed_bytes: scrubbed.bytes,
            scrub_damage: scrubbed.damaged,
            index_bytes: store.field_indexes().bytes() as u64,
            indexes: store.field_indexes().largest(),
        };

        let others = self.env.cluster.members().iter().filter(|known| known.member != self.env.cluster.me());
        let link = |known: &MemberInfo| LinkStatus {
            member: known.member,
            name: known.name.clone(),
            address: self.env.cluster.address_of(known.member).unwrap_or(&known.address).to_string(),
            up: self.env.cluster.links().contains_key(&known.member),
        };

        Status {
            member,
            links: others.map(link).collect(),
            exchanges: self.exchange_status(now),
            gossip: self.env.cluster.gossip_status(now),
        }
    }

    /// The memory in use apart from the record cache, in bytes.
    pub(crate) fn held_memory_in_use(&self) -> usize {
        self.replica.held_memory_in_use()
    }

    /// The memory of the requests for changes, with the pages that they are reading (bytes).
    pub(crate) fn feed_bytes(&self) -> usize {
        self.feeds.bytes()
    }

    /// Alarms for current disk and memory shortages.
    fn shortages(&self) -> impl Iterator<Item = String> {
        let store = self.replica.store();
        let disk = store.is_full().then_some("its disk is full: writes are rejected. Free disk space, or remove keys");
        let memory = if store.is_short_only_by_measure() {
            "its resident size is near --memory, so it refuses new data. Start it with a larger --memory, or remove keys"
        } else {
            "it has no memory left for new keys. Start it with a larger --memory, or remove keys"
        };
        let behind = "it has missed writes, and takes no others while it lacks the memory to catch up. If another peer fails now, \
                      writes will fail";
        let streams = "it refuses some uploads or downloads. Start it with a larger --memory, or spread them over more peers";
        let cache = "its cache is crowded out: keys that cannot be evicted take all of its room. Give it more memory or disk space, \
                     or remove keys";
        let others = [
            (store.is_short_of_memory(), memory),
            (store.lacks_memory_to_catch_up(), behind),
            (self.env.stats.is_refusing_streams, streams),
            (self.eviction.is_crowded_out(), cache),
        ];
        disk.into_iter().chain(others.into_iter().filter_map(|(is_active, text)| is_active.then_some(text))).map(str::to_string)
    }

    /// The warning for an index that has found no room. Every token may see it, so only the log names the index.
    pub(crate) fn index_warning(&self, now: Now) -> Option<String> {
        self.replica.store().field_indexes().has_refusal(now.monotonic_ms).then(|| {
            format!(
                "it has refused an index of a field, so some queries read every value. Start it with a larger --memory, or query \
                 at most {INDEXES_PER_PREFIX_MAX} paths of a prefix"
            )
        })
    }

    /// The impairments of this peer's replicas. The driver adds those of its frontends.
    pub(crate) fn impairments(&self) -> Impairments {
        let store = self.replica.store();
        let meets = |criterion| self.env.health().meets(self.env.cluster.me(), criterion);
        Impairments {
            is_disk_full: store.is_full(),
            is_disk_stalled: meets(Criterion::Responsive) && !meets(Criterion::Writable),
            is_out_of_memory: store.is_short_of_memory(),
            cannot_catch_up: store.lacks_memory_to_catch_up(),
            is_loading: false,
            is_repairing_log: !self.repair.records.is_empty() || store.is_repairing_log(),
            slowness: self.slowness(),
        }
    }

    /// Why this peer has stepped back, if it has.
    #[inline]
    pub(crate) fn slowness(&self) -> Option<Slowness> {
        self.env.cluster.slowness()
    }

    /// How often this peer has stepped back since its start.
    pub(crate) fn step_backs(&self) -> u64 {
        self.env.cluster.step_backs.count
    }

    pub(crate) fn own_stage(&self) -> Stage {
        self.env.cluster.stages.own()
    }

    /// The members that have stepped back, including this one.
    pub(crate) fn stepped_back_members(&self) -> BTreeSet<MemberId> {
        let cluster = &self.env.cluster;
        cluster.members().iter().map(|known| known.member).filter(|member| cluster.stages.of(*member).has_stepped_back()).collect()
    }

    /// The linked members that have been silent since this monotonic time or longer.
    pub(crate) fn members_silent_since(&self, since_ms: u64) -> BTreeSet<MemberId> {
        self.env.cluster.heartbeats.silent_since(since_ms)
    }

    /// Whether a member is in another zone that is not nearby. `None` while the round trip to it is unknown.
    pub(crate) fn is_in_other_site(&self, member: MemberId) -> Option<bool> {
        let cluster = &self.env.cluster;
        cluster.round_trip_ms(member).map(|_| cluster.distance(member).is_other_site())
    }

    /// Logs an alarm, and shows it in the status until the process ends.
    pub(crate) fn raise_alarm(&mut self, text: String) {
        self.env.stats.alarm(text);
    }

    /// Raises or clears the alarm for uploads and downloads that are refused for lack of memory.
    pub(crate) fn set_refusing_streams(&mut self, is_refusing: bool) {
        self.env.stats.is_refusing_streams = is_refusing;
    }

    /// Sets or clears the alarm of the frontends.
    pub(crate) fn set_frontend_alarm(&mut self, alarm: Option<String>) {
        self.env.stats.frontend_alarm = alarm;
    }

    /// Raises an alarm if the peer that has answered at a member's address keeps being one of another cluster.
    pub(crate) fn on_found_at(&mut self, address: &str, other: &NodeIdentity, now: Now) {
        self.env.cluster.on_found_at(address, other, now);
    }

    /// Raises an alarm if another cluster keeps taking this peer for one of its members.
    pub(crate) fn on_refused_link(&mut self, other: &NodeIdentity, now: Now) {
        self.env.cluster.on_refused_link(other, now);
    }

    /// How many times their usual size the windows of requests and streams need, given the round trips to other members.
    pub(crate) fn window_factor(&self) -> usize {
        self.env.cluster.widest_window_factor()
    }

    /// The number of live members that requests avoid.
    pub(crate) fn stuck_members(&self) -> usize {
        let cluster = &self.env.cluster;
        cluster
            .members()
            .iter()
            .filter(|known| cluster.is_live(known.member) && !self.env.health().meets(known.member, Criterion::Serving))
            .count()
    }

    /// The number of partitions of which this peer cannot reach a majority of the owners; `None` outside a cluster.
    pub(crate) fn partitions_without_majority(&self) -> Option<usize> {
        Some(self.topology()?.partitions_without_majority(|member| self.env.cluster.is_live(member)))
    }

    /// The measured round trips to the members that respond.
    pub(crate) fn round_trips(&self) -> RoundTrips {
        let cluster = &self.env.cluster;
        let responsive = cluster.members().iter().filter(|known| self.env.health().meets(known.member, Criterion::Responsive));
        responsive.filter_map(|known| Some((known.member, cluster.round_trip_ms(known.member)?))).collect()
    }

    /// The number of hints delivered to a member since startup.
    pub(crate) fn delivered_hints(&self, target: MemberId) -> u64 {
        self.repair.hints.delivered(target)
    }

    fn exchange_status(&self, now: Now) -> Vec<ExchangeStatus> {
        let status = |partner: PartnerStatus| ExchangeStatus {
            member: partner.member,
            partitions: partner.partitions,
            in_step: partner.in_step,
            all_within_ms: partner.all_since_ms.map(|since_ms| now.monotonic_ms.saturating_sub(since_ms)),
            pulls: partner.pulls,
            keys: partner.figures.fetched,
            sent_bytes: partner.figures.sent_bytes,
            received_bytes: partner.figures.received_bytes,
        };
        self.repair.anti_entropy.scheduler().partner_statuses().into_iter().map(status).collect()
    }

    pub(super) fn description(&self) -> Description {
        let me = MemberInfo {
            member: self.env.cluster.me(),
            name: self.env.cluster.config().name.clone(),
            address: self.env.cluster.config().address.clone(),
            zone: self.env.cluster.config().zone.clone(),
            weight: self.env.cluster.config().weight,
        };

        let cluster = &self.env.cluster;
        let generation = |known: &MemberInfo| Some((known.member, cluster.newest_generation(known.member)?));
        let starts = cluster.members().iter().filter_map(generation).collect();
        Description { info: me, changes: self.replica.store().membership().to_vec(), generations: starts }
    }

    /// This peer's view of the membership, and its own capacity.
    pub fn ring_report(&self) -> RingReport {
        let cluster = &self.env.cluster;
        let store = self.replica.store();

        // No member can finish while another lacks the configuration, so only the latter count as awaited then.
        let can_finish = self.ring.agent().is_some_and(Agent::is_known_to_all);
        let report = |member: &MemberInfo| {
            let status = self.ring.agent().and_then(|agent| agent.status_of(member.member));
            MemberReport {
                member: self.with_current_address(member),
                is_live: cluster.is_live(member.member),
                protocol: cluster.protocol_of(member.member),
                is_awaited: cluster.phase().is_some() && status.as_ref().is_none_or(|status| can_finish && !status.is_finished),
                progress: status.map(|status| status.progress).unwrap_or_default(),
            }
        };

        let mut ring = self.ring_snapshot();
        if let Some(Snapshot { formed: Change::Formed { secret, .. }, .. }) = &mut ring {
            *secret = [0; 16];
        }

        RingReport {
            me: self.description().info,
            ring,
            members: cluster.members().iter().map(report).collect(),
            resources: store.resources_with_cache(&self.requests.eviction_policy.prefixes),
            partitions: cluster.partitions().filter(|id| cluster.is_holder(*id)).map(|id| store.partition_usage(id)).collect(),
            database_keys: cluster
                .partitions()
                .filter(|id| cluster.is_holder(*id))
                .flat_map(|id| store.database_keys(id))
                .collect(),
            reported_impairments: None,
        }
    }

    /// A member's entry in the ring configuration, with its current address.
    fn with_current_address(&self, known: &MemberInfo) -> MemberInfo {
        let address = self.env.cluster.address_of(known.member).unwrap_or(&known.address).to_string();
        MemberInfo { address, ..known.clone() }
    }

    pub(super) fn ring_table(&self) -> Option<RingTable> {
        let placement = self.env.cluster.placement()?;
        let members = placement.members();
        let owners_of = |partition| placement.owners(partition).iter().map(|owner| owner.0).collect();
        Some(RingTable {
            cluster: placement.cluster(),
            replicas: placement.replicas(),
            // Clients dial these addresses, so they must be current.
            members: members.iter().map(|known| self.with_current_address(known)).collect(),
            owners: placement.partition_ids().map(owners_of).collect(),
        })
    }
}
