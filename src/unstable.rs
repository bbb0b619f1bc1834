//! The internals that henge's own binary, simulator, tests and benchmarks use, by layer. They may change in any release.
//!
//! Only what those name is listed, so that the compiler finds what nothing uses.

#![allow(missing_docs, reason = "each module has the name of its layer")]

pub use crate::ops::redis;

pub mod limits {
    pub use crate::limits::{
        BATCH_RESPONSE_BYTES_MAX, CLIENT_IN_FLIGHT_MAX, CLOCK_AHEAD_MS_MAX, COLLECTION_BYTES_MIN, DEDUP_ENTRIES_MAX,
        DEDUP_SESSION_ENTRIES_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_PATH_BYTES_MAX, EXPIRY_GRACE_MS, FRAME_BYTES_BEFORE_HELLO_MAX,
        FRAME_BYTES_MAX, FRONT_CODED_BYTES_MAX, HEDGE_MS_UNKNOWN, HINT_BYTES_MAX, HINTS_MAX, HTTP_CONTEXT_CHARS_MAX, KEY_BYTES_MAX,
        MEMBER_ADDRESS_BYTES_MAX, MEMORY_BYTES_BASELINE, MEMORY_BYTES_MIN, OBJECT_BYTES_MAX, OBJECT_CHUNK_BYTES, PULL_REQUESTS_MAX,
        PULLS_AWAITING_SYNC_MAX, PULLS_MAX, RECORD_BYTES_MAX, REQUEST_DEADLINE_MS, REQUEST_DEADLINE_MS_MAX, REQUESTS_IN_FLIGHT_MAX,
        RESP_COMMAND_BYTES_MAX, SLOW_MS_MAX, SYNC_INTERVAL_MS_MAX, TLS_HANDSHAKE_BYTES_MAX, VALUE_BYTES_MAX,
    };
}

pub mod broken {
    #[cfg(henge_broken)]
    pub use crate::broken::break_rule;
    pub use crate::broken::{Rule, Suite, is_broken};
}

pub mod abandonment {
    pub use crate::abandonment::{ConnectionWatch, Interruptions, Requester, SharedRequester};
}

pub mod vclock {
    pub use crate::vclock::checked_time::CheckedTime;
    pub use crate::vclock::sorted::{Score, escape_scores, unescape_scores};
    pub use crate::vclock::{
        Actor, DocumentError, Dot, DotSet, Dots, Entry, ExpiresAt, Generation, Interval, Kind, Leaf, Path, PreparedEdit, Selection,
        SignedContext, SigningKey, SigningKeys, Timestamp, Typed, Value, Version, decode_dot_set, encode_dot_set, leaf_hash,
        leaves_from_json, merge_patch, pack, pack_without_values, plain, plain_with_context, prepare_edit, render, select, set,
        unpack,
    };
}

pub mod ring {
    pub use crate::ring::database::DatabaseId;
    pub use crate::ring::{Change, MemberIndex, PartitionId, Placement, partition_of};
}

pub mod membership {
    pub use crate::membership::{
        AdminReply, AdminRequest, Agent, Command, Consent, Control, PROTOCOL, PROTOCOL_MIN, Phase, Proposal, RingConfig,
        RingReport, RingState, Route, Snapshot, Topology,
    };

    pub mod paxos {
        pub use crate::membership::paxos::{Acceptor, Ballot};
    }
}

pub mod message {
    pub use crate::message::browse::{BrowseQuery, BrowseRequest};
    pub use crate::message::channel::{ChannelCall, ChannelMessage, ChannelReply, Delivery, Published, SubscriberId, Topic};
    pub use crate::message::exchange::ExchangeMessage;
    pub use crate::message::folders::Direction;
    pub use crate::message::forwarding::{ForwardBody, ForwardMessage};
    pub use crate::message::gossip::{Gossip, MemberRecord, Rank};
    pub use crate::message::heartbeat::{Heartbeat, Stage};
    pub use crate::message::idempotency::RecordId;
    pub use crate::message::key_group::{KeyGroup, ObjectChanges};
    pub use crate::message::lock::{LockId, LockMessage, LockNeed, LockRequest, LockedCall};
    pub use crate::message::manifest::{INTERNAL_PREFIX, InternalKey, Manifest, is_internal_key};
    pub use crate::message::operation::Operation;
    pub use crate::message::peer::{Applied, Apply, DotReport, Fetch, FetchMode, Fetched, Lsn, OperationId, PartialFetch};
    pub use crate::message::plain_write::{Change, PlainWrite};
    pub use crate::message::reply::Reply;
    pub use crate::message::request::{Form, Request};
    pub use crate::message::snapshot::KeySnapshot;
    pub use crate::message::transaction_request::{TransactionRequest, TransactionResult};
    pub use crate::message::update::{UpdateCall, UpdateReply};
    pub use crate::message::values::BriefReply;
    pub use crate::message::why::Why;

    /// The large objects among a value and its siblings.
    pub fn manifests_in(found: &crate::message::Found) -> Vec<Manifest> {
        found.manifests().collect()
    }
}

pub mod serial {
    pub use crate::serial::Dataset;
}

pub mod rdb {
    pub use crate::rdb::count_snapshot_keys;
    pub use crate::rdb::payload::survives_dump;
}

pub mod consensus {
    pub use crate::consensus::receipts::reencode_receipts;
    pub use crate::consensus::{Batch, ConsensusMessage, Delta, Proposer, Register, Stage, Votes};
}

pub mod peer_message {
    pub use crate::peer_message::PeerMessage;
}

pub mod storage {
    pub use crate::storage::{
        Batch, Call, CheckError, DedupEntry, DedupRecord, Disk, DiskDone, DiskError, DiskEvent, DiskJob, Finding, Location, Log,
        LogWrite, Mode, OpenError, OpenFiles, OpenOptions, Opened, PrepareSegment, ReadError, Reason, Record, RecoveryError,
        RecoverySummary, SegmentInfo, StoppedStore, Store, StoreBounds, StoreError, StoreOptions, check, execute, open, replace,
        segment_path, store_refusal,
    };

    pub mod codec {
        pub use crate::storage::codec::{
            decode_change, decode_identity, decode_member, decode_record, decode_segment_header, encode_change, encode_identity,
            encode_member, encode_record, encode_segment_header, recompute_checksum, recompute_record_checksum,
        };
    }

    pub mod trie {
        pub use crate::storage::trie::{Slot, Trie};
    }
}

pub mod gossip {
    pub use crate::gossip::{ClockReading, Event, GossipConfig, GossipOutput, MemberState, Swim};
}

pub mod peer {
    pub use crate::peer::eviction::EvictionPolicy;
    pub use crate::peer::interface::{Call, Effect, Event, Response};
    pub use crate::peer::{HandshakeVerdict, Load, LookupHints, Now, Origin, Peer, PeerConfig};

    /// The queue in which a driver holds effects until the WAL is durable up to their LSN.
    pub type DurabilityQueue<T> = crate::peer::DurabilityQueue<T>;

    /// The wall time of `now`, if the clocks of the peer's other members confirm it.
    pub fn checked_time(peer: &crate::peer::Peer, now: crate::peer::Now) -> Option<crate::vclock::CheckedTime> {
        peer.checked_time(now)
    }

    /// The stage of the peer's own locks.
    pub fn stage_of(peer: &crate::peer::Peer) -> super::message::Stage {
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
}

pub mod object {
    pub use crate::object::{Collector, Download, ObjectBackend, ObjectUsage, Publication, Record, Settings, Upload};
}

pub mod backup {
    pub use crate::backup::log::{Checkpoint, Listing, LogReader, LogRecord, LogStart, LogWriter, Position, Scope};
    pub use crate::backup::{BLOCK_BYTES, BlockWriter, Copies, Encoder, Losses, Origin, ReadError, Reader, Record, check_blocks};

    /// The number of keys that a backup of these copies saves of a serial database. `None` if that backup is partial or fails.
    pub fn saved_serial_keys<D: crate::storage::Disk>(
        copies: &mut crate::backup::Copies<D>,
        database: crate::message::DatabaseId,
    ) -> Option<usize> {
        let (dataset, is_whole) = copies.read_serial(database).ok()?;
        is_whole.then_some(dataset.keys().len())
    }
}

pub mod auth {
    pub use crate::auth::text_file::normalize as normalize_text_file;
    pub use crate::auth::{
        AccessReply, AccessRequest, Action, Grant, Rights, S3Secret, TokenHash, TokenRecord, TokenSync, TokenTable,
    };
}

pub mod ops {
    pub use crate::ops::claim::Claim;
    pub use crate::ops::journal::JournalSettings;
    pub use crate::ops::patch::{Patch, PatchError};
    pub use crate::ops::{
        Append, Backend, Change, Filter, FilterError, Guard, Lookup, Match, PrefixDelete, Projection, Range, Read, RenewalError,
        Runtime, Scan, Swap, Verdict, Walk, Write, WriteOptions,
    };
}

pub mod wire {
    pub use crate::wire::extension::browse::{
        decode_browse_reply, decode_browse_request, encode_browse_reply, encode_browse_request,
    };
    pub use crate::wire::extension::forwarding::{decode_forwarding, encode_forwarding};
    pub use crate::wire::extension::rounds::{decode_rounds, encode_rounds};
    pub use crate::wire::extension::writes::{decode_refusal, decode_writes, encode_refusal, encode_writes};
    pub use crate::wire::extension::{decode_slow, encode_slow};
    pub use crate::wire::{
        Authenticate, BatchRecord, DownloadRequest, ExtensionKind, Frame, Hello, Identity, Kind, OpenBatch, Reassembly,
        RefusalCode, Refused, Role, StreamReply, StreamRequest, UploadRequest, Versions, WireError, decode_access_reply,
        decode_access_request, decode_admin_reply, decode_admin_request, decode_authenticate, decode_authenticated, decode_batch,
        decode_channels, decode_control, decode_folders, decode_frontend_addresses, decode_heartbeat, decode_hello, decode_lock,
        decode_message, decode_partial_fetch, decode_query_message, decode_refused, decode_reply, decode_request, decode_retired,
        decode_reverse_list, decode_stream_data, decode_stream_reply, decode_stream_request, decode_token_sync, decode_transaction,
        decode_transaction_reply, decode_values, encode_access_reply, encode_access_request, encode_admin_reply,
        encode_admin_request, encode_authenticate, encode_authenticated, encode_channels, encode_control, encode_folders,
        encode_fragment, encode_frontend_addresses, encode_heartbeat, encode_hello, encode_lock, encode_message,
        encode_partial_fetch, encode_query_message, encode_refused, encode_reply, encode_request, encode_retired,
        encode_reverse_list, encode_stream_data, encode_stream_reply, encode_stream_request, encode_token_sync, encode_transaction,
        encode_transaction_reply, encode_values, take_frame, take_stream_data_header,
    };
}

pub mod client {
    pub use crate::client::{admin::Admin, connection::Connection};

    use crate::client::Client;
    use crate::message::{Description, Failure, Reply, Request};
    use crate::object::ObjectUsage;
    use crate::ring::Change;

    /// The private methods of a [`Client`].
    #[allow(async_fn_in_trait, reason = "its one implementation is known to its callers")]
    pub trait RawClient {
        async fn request(&self, request: Request) -> Reply;
        async fn request_at(&self, address: &str, request: Request) -> Reply;
        async fn describe_at(&self, address: &str) -> Result<Description, Failure>;
        async fn form_at(&self, address: &str, change: Change) -> Result<(), Failure>;
        async fn object_usage_at(&self, address: &str) -> Result<ObjectUsage, Failure>;
    }

    impl RawClient for Client {
        async fn request(&self, request: Request) -> Reply {
            Client::request(self, request).await
        }

        async fn request_at(&self, address: &str, request: Request) -> Reply {
            Client::request_at(self, address, request).await
        }

        async fn describe_at(&self, address: &str) -> Result<Description, Failure> {
            Client::describe_at(self, address).await
        }

        async fn form_at(&self, address: &str, change: Change) -> Result<(), Failure> {
            Client::form_at(self, address, change).await
        }

        async fn object_usage_at(&self, address: &str) -> Result<ObjectUsage, Failure> {
            Client::object_usage_at(self, address).await
        }
    }
}

pub mod server {
    pub use crate::server::deliveries::Deliveries;
    pub use crate::server::run::DRAIN_TIMEOUT;
    pub use crate::server::{Source, check_dial_address, check_http_address};

    pub mod disk {
        pub use crate::server::disk::DiskThreads;
    }

    pub mod file_disk {
        pub use crate::server::file_disk::FileDisk;
    }
}

pub mod gateway {

    pub mod http {
        pub use crate::gateway::http::AllowedHost;
    }

    pub mod resp {
        pub use crate::gateway::resp::{glob, json_path};

        pub mod framing {
            pub use crate::gateway::resp::framing::{Bounds, Frame, Framing};
        }
    }
}

#[cfg(feature = "cli")]
pub mod cli {
    pub use crate::cli::load::redis::notifications::parse_notified_key;
    pub use crate::cli::load::redis::slots::parse_cluster_nodes;
    pub use crate::cli::load::redis::url::parse_redis_url;
    pub use crate::cli::main;
    pub use crate::cli::redis_reply::count_replies;

    pub mod load_input {
        pub use crate::cli::load_input::{Content, Entry, InputError, Options, Reader, parse_record};
    }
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
    pub use crate::ops::{CopiedPage, FeedBackend, FollowedPage, Follower, PartitionCopy};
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
