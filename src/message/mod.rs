//! Client requests, responses and peer-to-peer messages, as plain data.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod arguments;
pub(crate) mod bare_failure;
pub(crate) mod browse;
pub(crate) mod bucket_key;
pub(crate) mod changes;
pub(crate) mod channel;
mod client_transaction;
mod etag;
mod exchange;
pub(crate) mod expiry_limit;
mod extent;
pub(crate) mod failure;
mod fence;
pub(crate) mod folders;
pub(crate) mod forwarding;
pub(crate) mod glob;
mod gossip;
pub(crate) mod heartbeat;
#[cfg(feature = "server")]
mod journal_append;
pub(crate) mod journal_key;
pub(crate) mod key_group;
pub(crate) mod library_key;
pub(crate) mod lock;
mod manifest;
pub(crate) mod operation;
mod part_text;
mod peer;
mod plain_read;
pub(crate) mod plain_write;
mod reply;
mod request;
pub(crate) mod reserved_channels;
pub(crate) mod snapshot;
mod transaction;
pub(crate) mod transaction_request;
mod ttl;
pub(crate) mod update;
pub(crate) mod values;
mod why;
pub(crate) mod writes;

pub(crate) use crate::ring::database::{DatabaseId, database_suffix, key_name, prefix_covers};
pub use arguments::{Expire, Get, PatchBody, Put, Remove, Update};
pub use etag::{ETag, ParseETagError};
#[doc(hidden)]
pub use exchange::{
    Compare, Compared, Declined, Entries, ExchangeMessage, FetchEntries, KeyContext, Prefix, Step, Walk, Walked,
    dot_set_approx_bytes,
};
pub(crate) use extent::{Chunk, Extent, Verifier};
pub(crate) use failure::FailureReason;
pub use failure::{Failure, FailureKind};
#[doc(hidden)]
pub use fence::{ActorAsk, ActorDenial, FenceAsk, FencePromise};
#[doc(hidden)]
pub use gossip::{Gossip, MemberRecord, MemberSummary, MemberUpdate, Probe, Rank, RetiredActor};
#[doc(hidden)]
pub use manifest::{INTERNAL_PREFIX, InternalKey, is_internal_key};
pub use manifest::{Manifest, ObjectId};
pub(crate) use manifest::{
    behind_reserved_names, check_no_manifest, check_unreserved, is_chunk_key, is_record_key, is_reserved_name, may_use_reserve,
};
#[doc(hidden)]
pub use peer::{
    Agreed, Applied, Apply, Confirm, Confirmed, DotFilter, DotReport, Fetch, FetchMode, Fetched, Lsn, OperationId, OperationOwner,
    PartialFetch, Recipients, ScanAsk, ScanItem, ScanPage, Scope,
};
pub(crate) use plain_read::{Part, PlainRead};
pub(crate) use plain_write::{Change, KeyRead, PlainWrite, WriteExpiry, patch_of};
pub(crate) use reply::FoundMembers;
pub use reply::{
    Ack, Acks, Conflict, Description, ExchangeStatus, FallbackAck, Found, GossipStatus, HintStatus, LinkStatus, Listed,
    MemberStatus, MemberView, Members, Missing, Receipt, Reply, RequestCounts, RingTable, Status, SyncMode, Typed, TypedError,
    Value, ViewState,
};
pub use request::{Attempt, Body, Form, List, Quorum, Request, Retry};
#[doc(hidden)]
pub use snapshot::{KeySnapshot, SnapshotError};
pub use snapshot::{RestoreMode, Restored};
pub use transaction::{Condition, Expiry, KeyOperation, KeyResult, Mutation, Transaction, TransactionOutcome, ValueType};
pub(crate) use transaction_request::{Detail, KeyStep, StepWrite, TransactionRequest, TransactionResult};
pub use ttl::TTL_ABSOLUTE;
pub(crate) use ttl::TTL_INHERITED;
pub use why::{
    Choice, Explained, Held, QuorumOutcomes, ReadOutcome, Replica, ReplicaDiagnostics, VersionReport, VersionStatus, Why,
};
