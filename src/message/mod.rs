//! Client requests, responses and peer-to-peer messages, as plain data.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod exchange;
mod fence;
mod gossip;
mod peer;
mod reply;
mod request;
mod why;

#[doc(hidden)]
pub use exchange::{
    Compare, Compared, Comparing, Declined, Entries, FetchEntries, KeyContext, Prefix, Step, Walk, Walked, seen_bytes_about,
};
#[doc(hidden)]
pub use fence::{ActorAsk, ActorDenial, FenceAsk, FencePromise};
#[doc(hidden)]
pub use gossip::{EndedActor, Gossip, MemberRecord, News, Probe, Rank, Standing};
#[doc(hidden)]
pub use peer::{
    Agreed, Applied, Apply, Confirm, Confirmed, Fetch, FetchMode, Fetched, Forward, Forwarded, Message, Naming, OperationId,
    Position, Recipients, ScanAsk, ScanItem, ScanPage, Scope, Serves, Uncovered,
};
pub use reply::{
    Ack, Acks, ComparisonStatus, Conflict, DebtStatus, Description, Failure, FailureKind, Found, GossipStatus, LinkStatus, Listed,
    MemberStatus, MemberView, Members, Missing, Receipt, Reply, RequestCounts, RingTable, Status, StoodIn, SyncMode, Typed,
    TypedError, Value, ViewState,
};
pub use request::{Attempt, Body, Expire, Form, Get, List, PatchBody, Put, Quorum, Remove, Request, Retry, TTL_ABSOLUTE, Update};
pub use why::{Choice, Explained, Fate, Held, Holding, Judged, Replica, Says, Why, Would};
