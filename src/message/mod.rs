//! The arguments, results and failures of the [client](crate::client)'s methods.

// The private modules also have the requests of the frontends and the messages between peers. All are plain data.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod arguments;
pub(crate) mod bare_failure;
pub(crate) mod browse;
pub(crate) mod bucket_key;
pub(crate) mod changes;
pub(crate) mod channel;
mod client_transaction;
mod etag;
pub(crate) mod exchange;
pub(crate) mod expiry_limit;
mod extent;
pub(crate) mod failure;
mod fence;
pub(crate) mod folders;
pub(crate) mod forwarding;
pub(crate) mod glob;
pub(crate) mod gossip;
pub(crate) mod heartbeat;
pub(crate) mod idempotency;
#[cfg(feature = "server")]
mod journal_append;
pub(crate) mod journal_key;
pub(crate) mod key_group;
pub(crate) mod library_key;
pub(crate) mod lock;
pub(crate) mod manifest;
pub(crate) mod operation;
mod part_text;
pub(crate) mod peer;
mod plain_read;
pub(crate) mod plain_write;
pub(crate) mod query;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod reserved_channels;
pub(crate) mod snapshot;
mod transaction;
pub(crate) mod transaction_request;
mod ttl;
pub(crate) mod update;
pub(crate) mod values;
pub(crate) mod why;
pub(crate) mod writes;

pub(crate) use crate::ring::database::{DatabaseId, database_suffix, key_name, prefix_covers};
pub use crate::ring::{ClusterId, MemberId, MemberInfo};
pub use crate::vclock::{Actor, Dot, Dots, Generation};
pub use arguments::{Expire, Get, PatchBody, Put, Remove, Update};
pub use etag::{ETag, ParseETagError};
pub(crate) use exchange::{
    Compare, Compared, Declined, Entries, ExchangeMessage, FetchEntries, KeyContext, Prefix, Step, Walk, Walked,
    dot_set_approx_bytes,
};
pub(crate) use extent::{Chunk, Extent, Verifier};
pub(crate) use failure::FailureReason;
pub use failure::{Failure, FailureKind};
pub(crate) use fence::{ActorAsk, ActorDenial, FenceAsk, FencePromise};
pub(crate) use gossip::{Gossip, MemberRecord, MemberSummary, MemberUpdate, Probe, Rank, RetiredActor};
pub(crate) use manifest::Manifest;
pub use manifest::ObjectId;
pub(crate) use manifest::{INTERNAL_PREFIX, InternalKey, is_internal_key};
pub(crate) use manifest::{
    behind_reserved_names, check_no_manifest, check_unreserved, is_chunk_key, is_record_key, is_reserved_name, may_use_reserve,
};
pub(crate) use peer::{
    Agreed, Applied, Apply, Confirm, Confirmed, DotFilter, DotReport, Fetch, FetchMode, Fetched, Lsn, OperationId, OperationOwner,
    PartialFetch, Recipients, ScanAsk, ScanItem, ScanPage, Scope,
};
pub(crate) use plain_read::{Part, PlainRead};
pub(crate) use plain_write::{Change, KeyRead, PlainWrite, WriteExpiry, patch_of};
pub(crate) use reply::FoundMembers;
pub(crate) use reply::check_redis_read;
pub use reply::{
    Ack, Acks, Conflict, ExchangeStatus, FallbackAck, Found, GossipStatus, HintStatus, IndexStatus, LinkStatus, Listed,
    MemberStatus, MemberView, Members, Missing, Receipt, RequestCounts, RingTable, Status, SyncMode, Typed, TypedError, Value,
    ViewState,
};
pub(crate) use reply::{Description, Reply};
pub use request::{Attempt, Body, List, Quorum, Retry};
pub(crate) use request::{Form, Request};
pub use snapshot::RestoreMode;
pub(crate) use snapshot::Restored;
pub(crate) use snapshot::{KeySnapshot, SnapshotError};
pub use transaction::{Condition, Expiry, KeyOperation, KeyResult, Mutation, Transaction, TransactionOutcome, ValueType};
pub(crate) use transaction_request::{Detail, KeyStep, StepWrite, TransactionRequest, TransactionResult};
pub(crate) use ttl::TTL_INHERITED;
pub use ttl::{TTL_ABSOLUTE, TTL_NEVER};
pub(crate) use why::{
    Choice, Explained, Held, QuorumOutcomes, ReadOutcome, Replica, ReplicaDiagnostics, VersionReport, VersionStatus, Why,
};
