//! Decodes all leaves of an entry, at once or in steps, and rejects any encoding that is not canonical.

use super::{Collector, Cursor, Header, LEAF_BYTES_MIN, LeafPath, PATHS_BYTES_MAX, Short, header};
use crate::vclock::packed::encode::put_prefix;
use crate::vclock::packed::{BLOCK_LEAVES, PackError};
use crate::vclock::packed::{Columns, Previous};
use crate::vclock::version::{Version, Versions};
use crate::vclock::{Dot, DotSet, Entry};
use bytes::Bytes;
use std::cmp::Ordering;

/// Decodes the whole entry, accepting only the canonical encoding.
pub(in crate::vclock::packed) fn unpack_general(packed: &Bytes) -> Result<Entry, PackError> {
    let header = header(packed)?;
    let versions = Validator::new(&header).decode(packed, &header, header.count)?;
    Ok(Entry::from_sorted(versions, header.context))
}

/// Decodes the leaves in order, and checks that their encoding is canonical.
#[derive(Debug)]
struct Validator {
    /// The offset of the next leaf in the body.
    offset: usize,
    /// The path and dot of the last leaf.
    last: (Vec<u8>, Option<Dot>),
    previous: Previous,
    /// The optional fields that the leaves so far need.
    columns: Columns,
    min_time_ms: u64,
    min_sequence: Short<Option<u32>>,
    /// The author row and sequence number of each leaf so far.
    dots: Short<u64>,
    path_bytes: usize,
}

impl Validator {
    #[inline(always)]
    fn new(header: &Header<'_>) -> Validator {
        let min_sequence = smallvec::from_elem(None, header.rows.len());
        let dots = Short::with_capacity(header.count);
        Validator {
            offset: 0,
            last: (Vec::new(), None),
            previous: Previous::default(),
            columns: Columns::default(),
            min_time_ms: u64::MAX,
            min_sequence,
            dots,
            path_bytes: 0,
        }
    }

    /// The next versions, up to `count`. With the last of them, the whole entry is checked.
    #[inline(always)]
    fn decode(&mut self, packed: &Bytes, header: &Header<'_>, count: usize) -> Result<Versions, PackError> {
        let index = self.dots.len();
        let (path, mut previous) = std::mem::take(&mut self.last);
        let path = LeafPath::copy_of(&path);
        let end = header.count.min(index + count);
        let mut cursor = Cursor { header, rest: &header.body[self.offset..], index, path, previous: self.previous };
        let mut collector = Collector::new(packed, header, end - index);

        while cursor.index < end {
            if cursor.index.is_multiple_of(BLOCK_LEAVES) && cursor.offset() != header.block_offset(cursor.index / BLOCK_LEAVES)? {
                return Err(PackError::Spelling);
            }

            let Some((leaf, order)) = cursor.next()? else { break };
            // The first leaf is compared with the root path and may equal it.
            if order.then(Some(leaf.dot).cmp(&previous)) != Ordering::Greater {
                return Err(PackError::Order);
            }

            previous = Some(leaf.dot);
            self.columns = self.columns.including(leaf.life, leaf.whole);
            self.min_time_ms = self.min_time_ms.min(leaf.time.wall_ms());
            self.min_sequence[leaf.row] = Some(self.min_sequence[leaf.row].map_or(leaf.n, |n| n.min(leaf.n)));
            self.dots.push((leaf.row as u64) << 32 | u64::from(leaf.n));
            collector.push(&cursor, order == Ordering::Equal, leaf)?;
        }

        self.path_bytes += collector.path_bytes;
        self.offset = cursor.offset();
        self.previous = cursor.previous;

        if self.path_bytes > PATHS_BYTES_MAX {
            return Err(PackError::TooLarge);
        }
        if end == header.count {
            self.check_whole(header)?;
        } else {
            self.last = (cursor.path.to_vec(), previous);
        }
        Ok(collector.into_versions())
    }

    #[inline(always)]
    fn check_whole(&mut self, header: &Header<'_>) -> Result<(), PackError> {
        if self.offset != header.body.len() {
            return Err(PackError::Trailing);
        }

        self.dots.sort_unstable();
        if self.dots.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(PackError::Duplicate);
        }

        let is_plain = header.count == 1 && self.path_bytes == 0 && !header.columns.wholes;
        let rows_are_minimal = header.rows.iter().zip(&self.min_sequence).all(|(row, lowest)| *lowest == Some(row.min_sequence));
        let has_min_time = header.count == 0 || self.min_time_ms == header.min_time_ms;
        if is_plain || !rows_are_minimal || !has_min_time || self.columns != header.columns {
            return Err(PackError::Spelling);
        }
        Ok(())
    }
}

/// Decodes an entry in the general form a few paths at a time. It is valid only if all calls succeed.
#[derive(Debug)]
pub(crate) struct Unpacker {
    packed: Bytes,
    validator: Validator,
    /// The versions at the last path decoded, which may have more.
    held_back: Vec<Version>,
    is_done: bool,
}

impl Unpacker {
    /// Returns an unpacker and the entry's context. `None` unless the entry has more than `versions` versions.
    pub fn if_larger(packed: &Bytes, versions: usize) -> Option<(Unpacker, DotSet)> {
        // An entry this short cannot have enough versions, so its header need not be decoded.
        if packed.len() <= versions * LEAF_BYTES_MIN {
            return None;
        }

        let header = header(packed).ok()?;
        if header.count <= versions {
            return None;
        }

        let validator = Validator::new(&header);
        Some((Unpacker { packed: packed.clone(), validator, held_back: Vec::new(), is_done: false }, header.context))
    }

    pub fn packed(&self) -> &Bytes {
        &self.packed
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Decodes `count` more versions, and returns those of the paths that are complete.
    pub fn next(&mut self, count: usize) -> Result<Vec<Version>, PackError> {
        let header = header(&self.packed)?;
        let mut versions = self.validator.decode(&self.packed, &header, count)?.into_vec();
        versions.splice(..0, self.held_back.drain(..));

        self.is_done = self.validator.dots.len() == header.count;
        if !self.is_done
            && let Some(last) = versions.last()
        {
            self.held_back = versions.split_off(versions.partition_point(|version| version.path < last.path));
        }
        Ok(versions)
    }

    /// The encoding of the same versions with another context.
    pub fn with_context(&self, context: &DotSet) -> Bytes {
        let header = header(&self.packed).expect("the header was decoded before");
        let mut out = Vec::new();
        put_prefix(header.count, header.columns, context, &mut out);
        [&out, header.after_context].concat().into()
    }
}
