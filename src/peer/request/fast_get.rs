//! Fast path for gets: a whole-key read at an owner while all members are live. The general path in `admit` gives the same
//! result.

use super::admit::deadline;
use super::operation::{ReadParams, ReplyTo};
use crate::coordinator::quorum_size;
use crate::limits::KEY_BYTES_MAX;
use crate::message::Get;
use crate::peer::{Now, Origin, Output, Peer};
use crate::storage::Whereabouts;
use crate::vclock::Path;

impl Peer {
    /// Starts a read. Returns false, with no effect, if it needs the general path, for example because it has a document path or a
    /// session, or a member is down. `found` is the prefetched lookup, if any.
    #[inline]
    pub(in crate::peer) fn try_fast_get(
        &mut self,
        now: Now,
        from: Origin,
        get: &mut Get,
        found: Whereabouts,
        outbox: &mut Vec<Output>,
    ) -> bool {
        let is_usual = get.path.is_empty() && get.session.is_empty() && (1..=KEY_BYTES_MAX).contains(&get.key.len());
        if !is_usual || self.is_overloaded() || !self.cluster.are_all_live() {
            return false;
        }
        let partition = found.partition.unwrap_or_else(|| self.cluster.partition_of(&get.key));
        let Ok(r) = quorum_size(get.r, self.cluster.owners_of(partition).len(), "R") else { return false };
        if !self.cluster.is_owner(partition) {
            return false;
        }
        self.stats.counts_mut().gets += 1;
        let params = ReadParams {
            id: self.next_operation_id(),
            to: ReplyTo::Client(from),
            deadline_ms: deadline(now, get.deadline_ms),
            partition,
            key: std::mem::take(&mut get.key),
            r,
            must_see: None,
            path: Path::ROOT,
            last_writer_wins: get.last_writer_wins,
            wants_context: get.wants_context,
        };
        self.read(now, params, found, outbox);
        true
    }
}
