//! Internals for the simulator and the binary. They may change in any release.

pub use crate::abandonment::{ConnectionWatch, Interruptions, Requester, SharedRequester};
pub use crate::auth::text_file::normalize as normalize_text_file;
#[cfg(feature = "cli")]
pub use crate::cli::allocator::shorten_purge_delay;
#[cfg(feature = "cli")]
pub use crate::cli::load::redis::{notifications::parse_notified_key, slots::parse_cluster_nodes, url::parse_redis_url};
#[cfg(feature = "cli")]
pub use crate::cli::redis_reply::count_replies;
pub use crate::consensus::receipts::reencode_receipts;
pub use crate::message::Failure;
pub use crate::message::browse::{BrowseQuery, BrowseRequest};
pub use crate::message::channel::{
    ChannelCall, ChannelEnvelope, ChannelMessage, ChannelReply, Delivery, Published, SubscriberId, Topic,
};
pub use crate::message::folders::{Direction, FolderAsk};
pub use crate::message::forwarding::ForwardMessage;
pub use crate::message::heartbeat::{Cycles, Faults, Heartbeat, Pace, Stage, StageReport};
pub use crate::message::key_group::{KeyGroup, ObjectChanges};
pub use crate::message::lock::{Acquire, Grant, LockId, LockMessage, LockMode, LockName, LockNeed, LockRequest, LockedCall};
pub use crate::message::operation::{Operation, OperationError, Outcome};
pub use crate::message::transaction_request::{TransactionRequest, TransactionResult};
pub use crate::message::update::{KeyUpdate, Locking, UpdateCall, UpdateReply};
pub use crate::message::values::{BriefReply, QueryResult, ValueAnswer, ValueMessage, ValueQuery};
pub use crate::message::writes::{MergeResult, ReplicatedWrite, WriteRefusal};
pub use crate::message::{Reply, Request};
pub use crate::ops::journal::JournalSettings;
pub use crate::ops::patch::{Patch, PatchError};
pub use crate::ops::{
    Backend, Change, DeletedPage, Entries, Filter, FilterError, Guard, Lookup, Page, PrefixDelete, Range, Read, Renewal,
    RenewalError, Runtime, Scan, ScanError, Swap, Verdict, Write, WriteOptions, Written, redis,
};
pub use crate::peer::eviction::EvictionPolicy;
pub use crate::peer::interface::{Call, Effect, Event, Response};
pub use crate::peer_message::PeerMessage;
pub use crate::rdb::count_snapshot_keys;
pub use crate::rdb::payload::survives_dump;
pub use crate::ring::database::DatabaseId;
pub use crate::serial::{Dataset, FormatError};
pub use crate::server::deliveries::Deliveries;
pub use crate::server::run::DRAIN_TIMEOUT;
pub use crate::vclock::checked_time::CheckedTime;
pub use crate::vclock::sorted::{RankQuery, Score, escape_scores, unescape_scores};
pub use crate::wire::extension::browse::{decode_browse_reply, decode_browse_request, encode_browse_reply, encode_browse_request};
pub use crate::wire::extension::forwarding::{decode_forwarding, encode_forwarding};
pub use crate::wire::extension::rounds::{decode_rounds, encode_rounds};
pub use crate::wire::extension::writes::{decode_refusal, decode_writes, encode_refusal, encode_writes};
pub use crate::wire::extension::{decode_slow, encode_slow};

/// The queue in which a driver holds effects until the WAL is durable up to their LSN.
pub type DurabilityQueue<T> = crate::peer::DurabilityQueue<T>;

/// The wall time of `now`, if the clocks of the peer's other members confirm it.
pub fn checked_time(peer: &crate::peer::Peer, now: crate::peer::Now) -> Option<CheckedTime> {
    peer.checked_time(now)
}

/// The stage of the peer's own locks.
pub fn stage_of(peer: &crate::peer::Peer) -> Stage {
    peer.own_stage()
}

/// How often the peer has stepped back since its start.
pub fn step_backs(peer: &crate::peer::Peer) -> u64 {
    peer.step_backs()
}

/// The number of installed records that the peer's store has compared with its own merge.
pub fn compared_installs(peer: &crate::peer::Peer) -> u64 {
    peer.store().compared_installs()
}

/// The number of keys that a backup of these copies saves of a serial database. `None` if that backup is partial or fails.
pub fn saved_serial_keys<D: crate::storage::Disk>(copies: &mut crate::backup::Copies<D>, database: DatabaseId) -> Option<usize> {
    let (dataset, is_whole) = copies.read_serial(database).ok()?;
    is_whole.then_some(dataset.keys().len())
}

/// The parts of consensus that only append rounds use.
pub mod appends {
    use crate::consensus::{Batch, Delta, Heads, Proposer, Register};
    use crate::membership::paxos::Ballot;
    use bytes::Bytes;

    /// The journal heads that a batch carries forward.
    pub fn heads(batch: &Batch) -> &[Delta] {
        &batch.heads.0
    }

    /// The encoded receipts that a batch carries forward.
    pub fn receipts(batch: &Batch) -> &Bytes {
        &batch.receipts
    }

    /// Proposes a batch with new receipts and heads. A proposer that is still committing repeats its deltas.
    pub fn propose_with(proposer: &mut Proposer, fencing_token: u64, deltas: Vec<Delta>, receipts: Bytes, heads: Vec<Delta>) {
        proposer.propose_with(fencing_token, deltas, receipts, Heads(heads));
    }

    /// Reports that a quorum has synced this many of the chosen batch's first writes.
    pub fn on_committed_prefix(proposer: &mut Proposer, count: usize) {
        proposer.on_committed_prefix(count);
    }

    /// True if the replica has itself voted for the batch of this ballot, and has promised nothing since.
    pub fn has_just_accepted(register: &Register, ballot: Ballot) -> bool {
        register.has_just_accepted(ballot)
    }
}

/// The parts of the change feed.
pub mod changes {
    pub use crate::coordinator::feed::*;
    pub use crate::message::changes::*;
    pub use crate::ops::{FollowedPage, Follower};
    pub use crate::storage::changes::{ChangeLogs, KeyBudget};
    pub use crate::wire::extension::changes::*;
}

/// The rules of a link between two members.
pub mod link {
    pub use crate::link::*;
}

/// The S3 operations, and the parsers of their frontend.
pub mod s3 {
    pub use crate::gateway::s3::parsers::*;
    pub use crate::object::writer::ChunkWriter;
    pub use crate::ops::s3::*;
}
