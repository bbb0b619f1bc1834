//! Lists the keys of several partitions in one order.

use super::{ListedKey, Store};
use crate::limits::{SCAN_PAGE_KEYS_MAX, scan_page_bytes};
use crate::message::folders::{Direction, FolderAsk, ScanRange, cursor_behind_folder};
use crate::message::{DatabaseId, INTERNAL_PREFIX, behind_reserved_names, is_reserved_name};
use crate::ring::PartitionId;
use crate::storage::trie::{ReverseScan, Scan, Slot, Trie};
use crate::vclock::ExpiresAt;
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

/// Bounds the step of a listing of large folders, each of which takes a seek in every partition.
const SEEKS_PER_PAGE_MAX: usize = 32_768;

/// Whether a listing includes chunks and control records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InternalKeys {
    Listed,
    Skipped,
}

/// The remaining keys of one partition.
enum Keys<'a> {
    Forward(Scan<'a>),
    Reverse(ReverseScan<'a>),
}

/// The next key of a partition. The greatest is the one that the scan reaches first.
#[derive(PartialEq, Eq)]
struct Head {
    key: Vec<u8>,
    hash: u64,
    /// The index of the partition in the request.
    index: usize,
    direction: Direction,
}

impl<'a> Keys<'a> {
    fn at(trie: &'a Trie, range: &ScanRange, cursor: &[u8]) -> Keys<'a> {
        let cursor = (!cursor.is_empty()).then_some(cursor);
        match range.direction {
            Direction::Forward => Keys::Forward(trie.scan(&range.prefix, cursor)),
            Direction::Reverse => Keys::Reverse(trie.scan_in_reverse(&range.prefix, cursor)),
        }
    }

    fn next(&mut self) -> Option<(Vec<u8>, Slot)> {
        match self {
            Keys::Forward(scan) => scan.next(),
            Keys::Reverse(scan) => scan.next(),
        }
    }
}

impl Ord for Head {
    fn cmp(&self, other: &Head) -> Ordering {
        self.direction.compare(&other.key, &self.key).then(other.index.cmp(&self.index))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Head) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Store {
    /// Lists up to `limit` keys with `prefix` after `after`, in order across `partitions`, and whether more follow. Includes
    /// internal keys, and expired keys that have not been dropped yet.
    pub fn list(&self, partitions: &[u16], prefix: &[u8], after: &[u8], limit: usize) -> (Vec<ListedKey>, bool) {
        let [prefix, after] = [prefix, after].map(Bytes::copy_from_slice);
        let range = ScanRange { prefix, after, direction: Direction::Forward, delimiter: Bytes::new() };
        self.list_while(partitions, &range, InternalKeys::Listed, |_| None, |listed| listed.len() < limit)
    }

    /// Like [`Store::list`], but without internal keys. Expired keys do not count towards `limit`, up to a full page. Otherwise a
    /// scan with a small limit would need a round trip for every few expired keys. Long keys end the page early.
    pub(crate) fn scan_page(&self, request: &FolderAsk) -> (Vec<ListedKey>, bool) {
        let FolderAsk { scan, delimiter, wall_ms, direction } = request;
        let range = ScanRange {
            prefix: scan.prefix.clone(),
            after: scan.after.clone(),
            direction: *direction,
            delimiter: delimiter.clone(),
        };
        let is_visible = |listed: &ListedKey| !listed.hidden_at().has_passed(*wall_ms);
        let skip_folder =
            |listed: &ListedKey| range.folder_of(&listed.key).filter(|_| is_visible(listed)).map(cursor_behind_folder);

        let mut visible = 0;
        let mut bytes = 0;
        self.list_while(&scan.partitions, &range, InternalKeys::Skipped, skip_folder, |listed| {
            visible += u32::from(listed.last().is_some_and(is_visible));
            bytes += listed.last().map_or(0, |last| last.key.len());
            visible < scan.limit.max(1) && listed.len() < SCAN_PAGE_KEYS_MAX && bytes < scan_page_bytes(scan.limit as usize)
        })
    }

    /// Merges the partitions' keys in order. `wants_more` is called once before each key, with the keys so far. `skip` is
    /// called after it, and may return a cursor at which to continue.
    fn list_while(
        &self,
        partitions: &[u16],
        range: &ScanRange,
        internal: InternalKeys,
        skip: impl Fn(&ListedKey) -> Option<Bytes>,
        mut wants_more: impl FnMut(&[ListedKey]) -> bool,
    ) -> (Vec<ListedKey>, bool) {
        let direction = range.direction;
        let partitions = partitions.iter().map(|partition| PartitionId(*partition)).filter(|partition| self.index.has(*partition));
        let partitions: Vec<PartitionId> = partitions.collect();
        let tries: Vec<&Trie> = partitions.iter().map(|partition| self.index.partition(*partition).trie()).collect();
        let mut scans: Vec<Keys<'_>> = tries.iter().map(|trie| Keys::at(trie, range, &range.after)).collect();

        // A scan stays in the database of its prefix.
        let skips_reserved = internal == InternalKeys::Skipped && DatabaseId::of(&range.prefix).is_default();

        let mut next = |index: usize, cursor: Option<&[u8]>| {
            if let Some(cursor) = cursor {
                scans[index] = Keys::at(tries[index], range, cursor);
            }

            let (mut key, mut slot) = scans[index].next()?;
            if skips_reserved && is_reserved_name(&key) {
                scans[index] = Keys::at(tries[index], range, &cursor_behind_reserved(direction));
                (key, slot) = scans[index].next()?;
            }
            Some(Head { key, hash: slot.hash, index, direction })
        };
        let mut heads: BinaryHeap<Head> = (0..tries.len()).filter_map(|index| next(index, None)).collect();

        let mut listed = Vec::new();
        let mut seeks = 0;
        while wants_more(&listed)
            && seeks < SEEKS_PER_PAGE_MAX
            && let Some(Head { key, hash, index, .. }) = heads.pop()
        {
            heads.extend(next(index, None));
            let hidden_ms =
                self.index.expiry(partitions[index], &key).map_or(ExpiresAt::NEVER, |expiry| expiry.hidden_at()).to_stored();
            let last = ListedKey { key, hash, hidden_ms };

            if let Some(cursor) = skip(&last) {
                while let Some(skipped) = heads.peek_mut().filter(|head| !direction.is_ahead(&head.key, &cursor)).map(PeekMut::pop)
                {
                    heads.extend(next(skipped.index, Some(&cursor)));
                    seeks += 1;
                }
            }
            listed.push(last);
        }
        (listed, !heads.is_empty())
    }
}

/// The cursor of a scan that has passed all reserved names.
fn cursor_behind_reserved(direction: Direction) -> Vec<u8> {
    match direction {
        Direction::Forward => behind_reserved_names(),
        Direction::Reverse => INTERNAL_PREFIX.to_vec(),
    }
}
