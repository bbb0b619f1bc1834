//! The results of the change feed's reads, on their way from `request` to `feed`.

use crate::message::Found;
use bytes::Bytes;

/// Identifies a request for changes at its coordinator.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(in crate::peer) struct FeedId(pub u64);

#[derive(Debug)]
pub(in crate::peer) struct FeedRead {
    pub feed: FeedId,
    /// `None` if the read has failed.
    pub value: Option<FeedValue>,
}

#[derive(Debug)]
pub(in crate::peer) struct FeedValue {
    pub key: Bytes,
    pub found: Option<Found>,
    /// See `Store::hashes_of`.
    pub hashes: [u64; 2],
}
