//! Dedup records, which let a coordinator recognize a client's retry after a restart.

use crate::storage::log::record::DedupRecord;
use crate::vclock::{Dot, DotSet};

/// A dedup record for a client's write. The coordinator's local replica logs it with the entry.
#[derive(Clone, PartialEq, Debug)]
pub struct DedupEntry {
    /// The client's session.
    pub session: u64,
    /// The request number within the session.
    pub number: u64,
    /// The request digest, which a retry must match.
    pub digest: u64,
    /// When the write began, in Unix milliseconds.
    pub wall_ms: u64,
    /// The first of its dots.
    pub first: Dot,
    /// The number of consecutive dots issued.
    pub count: u32,
    /// The dots it superseded, as seen by the coordinator.
    pub covered: DotSet,
}

impl DedupEntry {
    /// Converts to the log form. `superseded` is the encoding of `self.covered`.
    pub(in crate::storage) fn record<'a>(&self, superseded: &'a [u8]) -> DedupRecord<'a> {
        DedupRecord {
            session: self.session,
            number: self.number,
            digest: self.digest,
            wall_ms: self.wall_ms,
            first_counter: self.first.counter,
            count: self.count,
            covered: superseded,
        }
    }
}
