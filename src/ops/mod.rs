//! The operations that every frontend offers: reads, writes, scans, compare-and-swap, and those of Redis and S3.
//!
//! Frontends parse their input into these, and print the results. This module alone turns them into requests and transactions, so
//! it holds the data semantics, the retries and the paging. It is `async` but has no I/O, clock or randomness except through a
//! [`Backend`], so a peer, the TCP client and the simulator run the same code.

#![forbid(clippy::disallowed_methods)]
#![allow(missing_docs, reason = "most items are public only for the simulator")]

mod append;
mod attempts;
pub(crate) mod buckets;
#[cfg(feature = "server")]
pub(crate) mod claim;
mod difference;
#[cfg(feature = "server")]
pub(crate) mod element;
mod follower;
mod increment;
#[cfg(feature = "server")]
pub(crate) mod journal;
#[cfg(feature = "server")]
pub(crate) mod libraries;
#[cfg(feature = "server")]
mod partition_copy;
#[cfg(feature = "server")]
pub(crate) mod patch;
mod prefix_delete;
mod range;
mod read;
#[cfg(feature = "server")]
pub mod redis;
mod renewal;
pub(crate) mod replace;
#[cfg(feature = "server")]
pub mod s3;
mod scan;
pub(crate) mod siblings;
pub(crate) mod snapshot;
mod swap;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod upload;
mod walk;
mod write;

pub use crate::backend::{Backend, Runtime};
pub(crate) use crate::backend::{Retry, invalid, is_transient, unexpected, unexpected_reply};
pub use crate::filter::{Comparison, Filter, FilterError, Projection};
pub(crate) use crate::message::Part;
pub use crate::message::plain_write::Change;
pub use append::Append;
pub use follower::{FeedBackend, FollowedPage, Follower};
#[cfg(feature = "server")]
pub use partition_copy::{CopiedPage, PartitionCopy};
pub use prefix_delete::{DeletedPage, PrefixDelete};
pub(crate) use range::Effort;
pub use range::{Match, Range};
pub(crate) use read::{Consistency, check_no_object, explain};
pub use read::{Lookup, Read};
pub use renewal::{Renewal, RenewalError};
pub use scan::{Page, Scan};
pub(crate) use swap::SWAP_ATTEMPTS;
pub use swap::Swap;
pub(crate) use upload::{Upload, object_meets_quorum};
pub use walk::Walk;
pub(crate) use write::Scope;
pub use write::{Guard, Verdict, Write, WriteOptions, Written};
