//! How many entries a group has read, and has yet to read. XDEL can make both unknown.

use crate::serial::stream::{Cursor, Stream, StreamId};

impl Stream {
    pub(super) fn first_id(&self) -> StreamId {
        self.entries.keys().next().unwrap_or(StreamId::MIN)
    }

    /// The cursor of a group once it has read the next entry.
    pub(super) fn advance(&self, cursor: Cursor, next: StreamId) -> Cursor {
        let counted = self.valid_count(cursor).map(|read| read.saturating_add(1));
        Cursor { last_id: next, entries_read: counted.or_else(|| self.entries_up_to(next)) }
    }

    pub(super) fn lag(&self, cursor: Cursor) -> Option<u64> {
        if self.entries.is_empty() {
            return Some(0);
        }
        let read = self.valid_count(cursor).or_else(|| self.entries_up_to(cursor.last_id))?;
        Some(self.history.entries_added.saturating_sub(read))
    }

    /// A group's count of entries, unless XTRIM or XDEL may have removed some that it has yet to count.
    fn valid_count(&self, cursor: Cursor) -> Option<u64> {
        let may_skip_entries = cursor.last_id < self.first_id() || self.has_gap_from(cursor.last_id);
        if may_skip_entries { None } else { cursor.entries_read }
    }

    /// True if XDEL has removed an entry that is neither before this id nor before the first entry.
    fn has_gap_from(&self, id: StreamId) -> bool {
        !self.entries.is_empty() && self.history.max_deleted_id >= id.max(self.first_id())
    }

    /// The number of entries ever added up to an id. It is known only at the ends of the stream.
    fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        let added = self.history.entries_added;
        if added == 0 || id == self.history.last_id || (self.entries.is_empty() && id < self.history.last_id) {
            return Some(added);
        }

        let trimmed = added.saturating_sub(self.entries.len() as u64);
        (id <= self.first_id() && !self.has_gap_from(id)).then(|| trimmed + u64::from(id == self.first_id()))
    }
}
