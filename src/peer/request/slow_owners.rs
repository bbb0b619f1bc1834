//! Lets uploads run ahead of an owner that has stepped back, by a limited amount.
//!
//! A chunk usually waits for all owners, since the chunks of a large upload would otherwise pile up in the link to the slowest. That
//! would make every small upload wait for a slow owner too.

use crate::broken::mutant;
use crate::limits::{REQUEST_DEADLINE_MS, SLOW_OWNER_CHUNK_BYTES_MAX};
use crate::message::OperationId;
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// The chunks that did not wait for a slow owner, and that it has yet to acknowledge.
#[derive(Default, Debug)]
pub(in crate::peer) struct SkippedChunks {
    /// Oldest first.
    chunks: BTreeMap<(OperationId, MemberId), Chunk>,
    bytes: usize,
}

#[derive(Debug)]
struct Chunk {
    bytes: usize,
    /// Monotonic milliseconds.
    sent_ms: u64,
}

impl SkippedChunks {
    /// Records that a write does not wait for this owner. Returns false if it must, because the owner is too far behind.
    pub fn try_skip(&mut self, owner: MemberId, id: OperationId, bytes: usize, now_ms: u64) -> bool {
        mutant!(ChunkWaitsForSlowOwner, return false);
        // An ack may have been lost with its link.
        while let Some(oldest) = self.chunks.first_entry().filter(|oldest| oldest.get().sent_ms + REQUEST_DEADLINE_MS <= now_ms) {
            self.bytes -= oldest.remove().bytes;
        }

        let has_room = self.bytes + bytes <= SLOW_OWNER_CHUNK_BYTES_MAX;
        if has_room {
            self.on_applied(owner, id);
            self.chunks.insert((id, owner), Chunk { bytes, sent_ms: now_ms });
            self.bytes += bytes;
        }
        has_room
    }

    #[inline]
    pub fn on_applied(&mut self, owner: MemberId, id: OperationId) {
        if self.bytes > 0
            && let Some(chunk) = self.chunks.remove(&(id, owner))
        {
            self.bytes -= chunk.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ack_or_a_timeout_makes_room_for_another_chunk() {
        let mut skipped = SkippedChunks::default();
        let try_skip = |skipped: &mut SkippedChunks, id, now_ms| {
            skipped.try_skip(MemberId(1), OperationId(id), SLOW_OWNER_CHUNK_BYTES_MAX / 2, now_ms)
        };
        assert_eq!([1, 2, 3].map(|id| try_skip(&mut skipped, id, 0)), [true, true, false]);

        skipped.on_applied(MemberId(1), OperationId(2));
        assert_eq!([4, 5].map(|id| try_skip(&mut skipped, id, 1)), [true, false]);
        assert_eq!([6, 7].map(|id| try_skip(&mut skipped, id, REQUEST_DEADLINE_MS)), [true, false]);
    }
}
