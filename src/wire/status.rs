//! The body of a `Status` response. It is one flat array because new versions add metrics and only the outermost array may grow.

use super::body_reader::sync_from_wire;
use super::body_writer::sync_to_wire;
use crate::message::{
    ExchangeStatus, GossipStatus, HintStatus, IndexStatus, LinkStatus, MemberStatus, RequestCounts, Status, SyncMode,
};
use crate::ring::{ClusterId, MemberId};
use crate::vclock::Generation;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct StatusBody {
    links: Vec<LinkStatus>,
    member: MemberId,
    name: String,
    address: String,
    cluster: Option<ClusterId>,
    generation: Generation,
    version: String,
    sync: SyncBody,
    uptime_ms: u64,
    partitions: u32,
    keys: u64,
    contexts: u64,
    log_bytes: u64,
    trie_bytes: u64,
    in_flight: u32,
    requests: RequestCounts,
    repairs: u64,
    hints: Vec<HintStatus>,
    hints_full: bool,
    shared: u32,
    in_step: u32,
    exchanges: Vec<ExchangeStatus>,
    hedges: u64,
    stood_in: u64,
    incomplete_partitions: u32,
    exchanges_done: u32,
    exchanges_needed: u32,
    open_gaps: u32,
    alarms: Vec<String>,
    gossip: GossipStatus,
    scrub_rounds: u64,
    scrubbed_bytes: u64,
    scrub_damage: u64,
    memory_bytes_max: u64,
    memory_held_bytes: u64,
    memory_cache_bytes: u64,
    /// The memory of all indexes of fields, and the largest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    indexes: Option<(u64, Vec<IndexStatus>)>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "(u8, u32)", into = "(u8, u32)")]
struct SyncBody(SyncMode);

impl From<SyncBody> for (u8, u32) {
    fn from(body: SyncBody) -> (u8, u32) {
        sync_to_wire(body.0)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("unknown sync mode {0}")]
struct UnknownSyncMode(u8);

impl TryFrom<(u8, u32)> for SyncBody {
    type Error = UnknownSyncMode;

    fn try_from((number, interval_ms): (u8, u32)) -> Result<SyncBody, UnknownSyncMode> {
        sync_from_wire(number, interval_ms).map(SyncBody).ok_or(UnknownSyncMode(number))
    }
}

impl From<Status> for StatusBody {
    fn from(Status { member, links, exchanges: comparisons, gossip }: Status) -> StatusBody {
        StatusBody {
            links,
            member: member.member,
            name: member.name,
            address: member.address,
            cluster: member.cluster,
            generation: member.generation,
            version: member.version,
            sync: SyncBody(member.sync),
            uptime_ms: member.uptime_ms,
            partitions: member.partitions,
            keys: member.keys,
            contexts: member.contexts,
            log_bytes: member.log_bytes,
            trie_bytes: member.trie_bytes,
            in_flight: member.in_flight,
            requests: member.requests,
            repairs: member.repairs,
            hints: member.hints,
            hints_full: member.hints_full,
            shared: member.shared,
            in_step: member.in_step,
            exchanges: comparisons,
            hedges: member.hedges,
            stood_in: member.stood_in,
            incomplete_partitions: member.incomplete_partitions,
            exchanges_done: member.exchanges_done,
            exchanges_needed: member.exchanges_needed,
            open_gaps: member.open_gaps,
            alarms: member.alarms,
            gossip,
            scrub_rounds: member.scrub_rounds,
            scrubbed_bytes: member.scrubbed_bytes,
            scrub_damage: member.scrub_damage,
            memory_bytes_max: member.memory_bytes_max,
            memory_held_bytes: member.memory_held_bytes,
            memory_cache_bytes: member.memory_cache_bytes,
            indexes: (member.index_bytes > 0).then_some((member.index_bytes, member.indexes)),
        }
    }
}

impl From<StatusBody> for Status {
    fn from(body: StatusBody) -> Status {
        let (index_bytes, indexes) = body.indexes.unwrap_or_default();
        Status {
            links: body.links,
            exchanges: body.exchanges,
            member: MemberStatus {
                member: body.member,
                name: body.name,
                address: body.address,
                cluster: body.cluster,
                generation: body.generation,
                version: body.version,
                sync: body.sync.0,
                uptime_ms: body.uptime_ms,
                partitions: body.partitions,
                keys: body.keys,
                contexts: body.contexts,
                log_bytes: body.log_bytes,
                trie_bytes: body.trie_bytes,
                memory_bytes_max: body.memory_bytes_max,
                memory_held_bytes: body.memory_held_bytes,
                memory_cache_bytes: body.memory_cache_bytes,
                in_flight: body.in_flight,
                requests: body.requests,
                repairs: body.repairs,
                hints: body.hints,
                hints_full: body.hints_full,
                shared: body.shared,
                in_step: body.in_step,
                hedges: body.hedges,
                stood_in: body.stood_in,
                incomplete_partitions: body.incomplete_partitions,
                exchanges_done: body.exchanges_done,
                exchanges_needed: body.exchanges_needed,
                open_gaps: body.open_gaps,
                alarms: body.alarms,
                scrub_rounds: body.scrub_rounds,
                scrubbed_bytes: body.scrubbed_bytes,
                scrub_damage: body.scrub_damage,
                index_bytes,
                indexes,
            },
            gossip: body.gossip,
        }
    }
}
