//! Scans that need only one key of each *folder*: the keys that are equal up to the first delimiter after the scan's prefix.
//! Also the direction of a scan.

use super::ScanAsk;
use crate::limits::KEY_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The order in which a scan lists keys. Its cursor is the last key that it has passed, or empty at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Direction {
    /// Ascending byte order.
    #[default]
    Forward,
    /// Descending byte order. Such a scan has no folders.
    Reverse,
}

impl Direction {
    /// Compares two keys or cursors. The one that a scan reaches first is less.
    pub(crate) fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        if self == Direction::Forward || one.is_empty() || other.is_empty() { one.cmp(other) } else { other.cmp(one) }
    }

    /// True if a scan at this cursor has yet to reach the key.
    pub(crate) fn is_ahead(self, key: &[u8], cursor: &[u8]) -> bool {
        self.compare(key, cursor).is_gt()
    }
}

/// Like a [`ScanAsk`], but the replica may skip the rest of a folder after a key that has not expired.
#[derive(Clone, PartialEq, Debug)]
pub struct FolderAsk {
    /// The scan.
    pub scan: ScanAsk,
    /// Ends the name of a folder.
    pub delimiter: Bytes,
    /// The coordinator's time, in Unix milliseconds. With another, a key that it takes as expired could stand for its folder.
    pub wall_ms: u64,
    /// The order of the keys, in which they follow the scan's `after`.
    pub direction: Direction,
}

/// The keys that a page may have.
#[derive(Clone, Debug)]
pub(crate) struct ScanRange {
    pub prefix: Bytes,
    /// The cursor at which the page begins.
    pub after: Bytes,
    pub direction: Direction,
    /// Empty if there are no folders.
    pub delimiter: Bytes,
}

impl ScanRange {
    /// The folder for which a key may stand. A page that starts inside a folder lists all of it: the last page has found only a
    /// deleted key there, and a replica that has missed one delete may have missed thousands.
    pub fn folder_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let rest = key.strip_prefix(&self.prefix[..]).filter(|_| !self.delimiter.is_empty())?;
        let end = self.prefix.len() + memchr::memmem::find(rest, &self.delimiter)? + self.delimiter.len();
        Some(&key[..end]).filter(|folder| !self.after.starts_with(folder))
    }

    /// The cursor that skips a live key with the rest of its folder.
    pub fn cursor_behind(&self, key: &Bytes) -> Bytes {
        self.folder_of(key).map(cursor_behind_folder).filter(|cursor| cursor > key).unwrap_or_else(|| key.clone())
    }
}

/// UTF-8 never has the byte 0xff, and other keys that continue with it are merely seen again.
pub(crate) fn cursor_behind_folder(folder: &[u8]) -> Bytes {
    folder.iter().copied().chain([0xff]).take(KEY_BYTES_MAX).collect()
}
