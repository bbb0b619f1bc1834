//! Client requests, responses and peer-to-peer messages, as plain data.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod browse;
pub(crate) mod bucket_key;
pub(crate) mod changes;
pub(crate) mod channel;
mod etag;
mod exchange;
pub(crate) mod expiry_limit;
mod extent;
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
mod peer;
pub(crate) mod plain;
mod plain_read;
pub(crate) mod plain_write;
pub(crate) mod released;
mod reply;
mod request;
pub(crate) mod request_error;
pub(crate) mod reserved_channels;
pub(crate) mod snapshot;
mod transaction;
pub(crate) mod transaction_request;
pub(crate) mod update;
pub(crate) mod values;
mod why;
pub(crate) mod writes;

pub(crate) use crate::ring::database::{DatabaseId, database_suffix, key_name, prefix_covers};
pub(crate) use crate::vclock::PROTOCOL_ATTRIBUTES;
pub use etag::{ETag, ParseETagError};
#[doc(hidden)]
pub use exchange::{
    Compare, Compared, Declined, Entries, ExchangeMessage, FetchEntries, KeyContext, Prefix, Step, Walk, Walked,
    dot_set_approx_bytes,
};
pub(crate) use extent::{Chunk, Extent, Verifier};
#[doc(hidden)]
pub use fence::{ActorAsk, ActorDenial, FenceAsk, FencePromise};
#[doc(hidden)]
pub use gossip::{Gossip, MemberRecord, MemberSummary, MemberUpdate, Probe, Rank, RetiredActor};
#[doc(hidden)]
pub use manifest::{INTERNAL_PREFIX, InternalKey, is_internal_key};
pub use manifest::{Manifest, ObjectId};
pub(crate) use manifest::{
    PROTOCOL_SPREAD, behind_reserved_names, check_no_manifest, check_unreserved, is_chunk_key, is_record_key, is_reserved_name,
    may_use_reserve,
};
#[doc(hidden)]
pub use peer::{
    Agreed, Applied, Apply, Confirm, Confirmed, DotFilter, DotReport, Fetch, FetchMode, Fetched, Lsn, OperationId, OperationOwner,
    PartialFetch, Recipients, ScanAsk, ScanItem, ScanPage, Scope,
};
pub(crate) use plain::{FoundMembers, PlainReply, PlainRequest};
pub(crate) use plain_read::{Part, PlainRead};
pub(crate) use plain_write::{Change, KeyRead, PlainWrite, WriteExpiry};
pub use reply::{
    Ack, Acks, ComparisonStatus, Conflict, DebtStatus, Description, Failure, FailureKind, Found, GossipStatus, LinkStatus, Listed,
    MemberStatus, MemberView, Members, Missing, Receipt, Reply, RequestCounts, RingTable, Status, StoodIn, SyncMode, Typed,
    TypedError, Value, ViewState,
};
pub(crate) use request::TTL_INHERITED;
pub use request::{Attempt, Body, Expire, Form, Get, List, PatchBody, Put, Quorum, Remove, Request, Retry, TTL_ABSOLUTE, Update};
pub(crate) use request_error::{FailureReason, RequestError};
#[doc(hidden)]
pub use snapshot::{KeySnapshot, PROTOCOL_SNAPSHOTS, SnapshotError};
pub use snapshot::{RestoreMode, Restored};
pub(crate) use transaction::PROTOCOL_COLLECTION_TRANSACTIONS;
pub use transaction::{
    Condition, Expiry, KeyOperation, KeyResult, Mutation, Transaction, TransactionOutcome, TransactionReply, ValueType,
};
pub(crate) use transaction_request::{Detail, KeyStep, StepWrite, TransactionRequest, TransactionResult};
pub use why::{Choice, Explained, Fate, Held, Judged, Replica, ReplicaDiagnostics, Says, Why, Would};
