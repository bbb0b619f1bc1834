//! Decodes entries in the general (multi-leaf) form, fully or for one path.

mod leaf_path;
mod string;
mod validate;

pub(crate) use string::live_bytes;
pub(crate) use validate::Unpacker;
pub(super) use validate::unpack_general;

use super::{BLOCK_LEAVES, Columns, EXPIRY, KIND, LOGICAL, PackError, Previous, ROW_FOLLOWS, ROW_SHIFT, VersionRef, kind_of};
use crate::limits::DOCUMENT_PATH_BYTES_MAX;
use crate::vclock::dot_set_codec::each_interval;
use crate::vclock::path::check_encoded;
use crate::vclock::short_bytes::INLINE_BYTES_MAX;
use crate::vclock::varint::{take, take_array, take_bytes, take_count};
use crate::vclock::version::{Life, Version, Versions};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, Whole};
use bytes::Bytes;
use leaf_path::LeafPath;
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::ops::Range;

/// Minimum encoded size of a leaf: path, flags, sequence number, time and value length.
pub(super) const LEAF_BYTES_MIN: usize = 5;
/// Minimum encoded size of an actor: id, count, one generation and its lowest sequence number.
const ACTOR_BYTES_MIN: usize = 11;
/// Minimum encoded size of a generation.
const GENERATION_BYTES_MIN: usize = 2;
/// Memory limit for an entry's decoded paths, against input crafted to exhaust memory. Allows four concurrent documents of maximum
/// size.
const PATHS_BYTES_MAX: usize = 4 * DOCUMENT_PATH_BYTES_MAX;

/// A list that needs no allocation for a small entry.
type Short<T> = SmallVec<T, 4>;
type AuthorRows = Short<AuthorRow>;

/// A row of the author table.
struct AuthorRow {
    actor: Actor,
    generation: Generation,
    min_sequence: u32,
}

/// The decoded header.
struct Header<'a> {
    count: usize,
    columns: Columns,
    context: DotSet,
    /// All that follows the context.
    after_context: &'a [u8],
    rows: AuthorRows,
    min_time_ms: u64,
    /// Offsets of all blocks except the first.
    table: &'a [[u8; 4]],
    /// The leaf blocks, up to the end of the input.
    body: &'a [u8],
}

/// A decoded leaf. Its path is in `Cursor::path`.
struct Leaf {
    dot: Dot,
    row: usize,
    n: u32,
    kind: Kind,
    time: Timestamp,
    expires_at: ExpiresAt,
    life: Life,
    whole: Whole,
    /// Range within `Header::body`.
    value: Range<usize>,
}

#[inline(always)]
fn header(packed: &[u8]) -> Result<Header<'_>, PackError> {
    let mut rest = packed;
    let [tag] = take_array(&mut rest)?;
    let columns = Columns::of_tag(tag).ok_or(PackError::Form(tag))?;
    let count = take_count(&mut rest, LEAF_BYTES_MIN)?;
    let mut context = DotSet::new();
    each_interval(&mut rest, |interval| context.append(interval))?;
    let after_context = rest;
    let mut rows = AuthorRows::new();
    take_rows(&mut rest, &mut rows)?;
    if count == 0 {
        return Ok(Header { count, columns, context, after_context, rows, min_time_ms: 0, table: &[], body: rest });
    }

    let min_time_ms = take(&mut rest)?;
    let table = take_bytes(&mut rest, 4 * (count.div_ceil(BLOCK_LEAVES) - 1))?;
    Ok(Header { count, columns, context, after_context, rows, min_time_ms, table: table.as_chunks().0, body: rest })
}

#[inline]
fn take_rows(rest: &mut &[u8], rows: &mut AuthorRows) -> Result<(), PackError> {
    for _ in 0..take_count(rest, ACTOR_BYTES_MIN)? {
        let actor = Actor(u64::from_be_bytes(take_array(rest)?));
        let generations = take_count(rest, GENERATION_BYTES_MIN)?;
        if generations == 0 || rows.last().is_some_and(|previous| previous.actor >= actor) {
            return Err(PackError::Order);
        }

        let mut previous: Option<u64> = None;
        for _ in 0..generations {
            let base = previous.map_or(0, |previous| previous + 1);
            let generation = take(rest)?.checked_add(base).ok_or(PackError::Number)?;
            let generation = u32::try_from(generation).map_err(|_| PackError::Number)?;
            let min_sequence = u32::try_from(take(rest)?).map_err(|_| PackError::Number)?;
            rows.push(AuthorRow { actor, generation: Generation(generation), min_sequence });
            previous = Some(u64::from(generation));
        }
    }
    Ok(())
}

impl<'a> Header<'a> {
    fn blocks(&self) -> usize {
        self.count.div_ceil(BLOCK_LEAVES)
    }

    /// A block's offset in `body`.
    fn block_offset(&self, block: usize) -> Result<usize, PackError> {
        let start = block.checked_sub(1).map_or(0, |row| u32::from_le_bytes(self.table[row]) as usize);
        if start <= self.body.len() { Ok(start) } else { Err(PackError::Truncated) }
    }

    /// A block's first path, which is stored uncompressed.
    fn first_path(&self, block: usize) -> Result<&'a [u8], PackError> {
        let mut rest = &self.body[self.block_offset(block)?..];
        let length = take_count(&mut rest, 1)?;
        take_bytes(&mut rest, length)
    }

    /// A cursor at the start of a block.
    fn cursor(&self, block: usize) -> Result<Cursor<'_, 'a>, PackError> {
        Ok(Cursor {
            header: self,
            rest: &self.body[self.block_offset(block)?..],
            index: block * BLOCK_LEAVES,
            path: LeafPath::Borrowed(&[]),
            previous: Previous::default(),
        })
    }

    /// A cursor at the last block boundary that precedes all leaves at or after `path`.
    fn seek(&self, path: &[u8]) -> Result<Cursor<'_, 'a>, PackError> {
        self.cursor(self.block_before(path)?)
    }

    fn block_before(&self, path: &[u8]) -> Result<usize, PackError> {
        // Find the first block that starts at or after `path`. The previous block may also contain that path.
        let mut low = 0;
        let mut high = self.blocks();
        while low < high {
            let middle = low + (high - low) / 2;
            if self.first_path(middle)? < path {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low.saturating_sub(1))
    }
}

/// A cursor over the leaves.
struct Cursor<'h, 'a> {
    header: &'h Header<'a>,
    rest: &'a [u8],
    /// Index of the next leaf.
    index: usize,
    path: LeafPath<'a>,
    previous: Previous,
}

impl Cursor<'_, '_> {
    fn offset(&self) -> usize {
        self.header.body.len() - self.rest.len()
    }

    /// Decodes the next leaf and compares its path with the previous one (initially the root). `None` at the end.
    #[inline(always)]
    fn next(&mut self) -> Result<Option<(Leaf, Ordering)>, PackError> {
        if self.index >= self.header.count {
            return Ok(None);
        }

        let order = if self.index.is_multiple_of(BLOCK_LEAVES) { self.begin_block()? } else { self.next_path()? };
        self.index += 1;
        Ok(Some((self.next_leaf()?, order)))
    }

    #[inline(always)]
    fn begin_block(&mut self) -> Result<Ordering, PackError> {
        self.previous = Previous::default();
        let length = take_count(&mut self.rest, 1)?;
        let path = take_bytes(&mut self.rest, length)?;

        // The pointer of an empty slice dangles, and glibc's AVX-512 `memcmp` is slow on an unmapped address even for no bytes.
        let order = if self.path.is_empty() { path.len().cmp(&0) } else { path.cmp(&self.path) };
        if order != Ordering::Equal {
            check_encoded(path)?;
            self.path = LeafPath::Borrowed(path);
        }
        Ok(order)
    }

    #[inline(always)]
    fn next_path(&mut self) -> Result<Ordering, PackError> {
        let shared = usize::try_from(take(&mut self.rest)?).map_err(|_| PackError::Number)?;
        let length = take_count(&mut self.rest, 1)?;
        let suffix = take_bytes(&mut self.rest, length)?;

        let order = match (suffix.first(), self.path.get(shared)) {
            _ if shared > self.path.len() => return Err(PackError::Number),
            (None, None) => return Ok(Ordering::Equal),
            // The shared prefix is not maximal.
            (Some(byte), Some(old)) if byte == old => return Err(PackError::Spelling),
            (first, old) => first.cmp(&old),
        };

        self.path.replace_suffix(shared, suffix);
        check_encoded(&self.path)?;
        Ok(order)
    }

    #[inline(always)]
    fn next_leaf(&mut self) -> Result<Leaf, PackError> {
        let rest = &mut self.rest;
        let [flags] = take_array(rest)?;
        let kind = kind_of(flags & KIND)?;

        let mut row = usize::from(flags >> ROW_SHIFT);
        if row == ROW_FOLLOWS {
            row = usize::try_from(take(rest)?).ok().and_then(|more| more.checked_add(row)).ok_or(PackError::Number)?;
        }
        let author = self.header.rows.get(row).ok_or(PackError::Number)?;
        let offset = u32::try_from(take(rest)?).map_err(|_| PackError::Number)?;
        let n = author.min_sequence.checked_add(offset).ok_or(PackError::Number)?;

        let wall_ms = take(rest)?.checked_add(self.header.min_time_ms).filter(|ms| ms >> 48 == 0).ok_or(PackError::Number)?;
        let logical = if flags & LOGICAL == 0 { 0 } else { take_nonzero(rest)? };
        if logical > 0xffff {
            return Err(PackError::Number);
        }
        let expires_at = if flags & EXPIRY == 0 { ExpiresAt::NEVER } else { ExpiresAt::at(take_nonzero(rest)?) };
        let Previous { life, whole } = &mut self.previous;
        if self.header.columns.lives {
            life.0.0 ^= take(rest)?;
        }
        if self.header.columns.wholes {
            *whole = Whole::from_stored(whole.to_stored() ^ take(rest)?).ok_or(PackError::Number)?;
        }

        let length = take_count(rest, 1)?;
        let start = self.header.body.len() - rest.len();
        take_bytes(rest, length)?;

        let dot = Dot { actor: author.actor, counter: author.generation.base() | u64::from(n) };
        let time = Timestamp(wall_ms << 16 | logical);
        Ok(Leaf { dot, row, n, kind, time, expires_at, life: *life, whole: *whole, value: start..start + length })
    }
}

/// Decodes an optional field whose flag is set. Zero is not canonical.
#[inline(always)]
fn take_nonzero(rest: &mut &[u8]) -> Result<u64, PackError> {
    let number = take(rest)?;
    if number == 0 { Err(PackError::Spelling) } else { Ok(number) }
}

/// Collects leaves into versions. Long paths that are not slices of the entry share one allocation, and are attached at the end.
struct Collector<'a> {
    packed: &'a Bytes,
    /// Offset of the blocks in `packed`.
    body: usize,
    /// The size of all distinct paths.
    path_bytes: usize,
    paths: Vec<u8>,
    /// The indexes of the versions with such a path, and its range in `paths`.
    path_ranges: Vec<(usize, Range<usize>)>,
    versions: Versions,
}

impl<'a> Collector<'a> {
    #[inline(always)]
    fn new(packed: &'a Bytes, header: &Header<'_>, capacity: usize) -> Collector<'a> {
        Collector {
            packed,
            body: packed.len() - header.body.len(),
            path_bytes: 0,
            paths: Vec::new(),
            path_ranges: Vec::new(),
            versions: if capacity > 1 { Vec::with_capacity(capacity).into() } else { Versions::new() },
        }
    }

    /// Makes room for this many versions in all.
    fn reserve(&mut self, count: usize) {
        self.versions.reserve(count - self.versions.len());
    }

    /// Adds the leaf that the cursor has just returned.
    #[inline(always)]
    fn push(&mut self, cursor: &Cursor<'_, '_>, is_same_path: bool, leaf: Leaf) -> Result<(), PackError> {
        if !is_same_path || self.versions.is_empty() {
            self.path_bytes += cursor.path.len();
        }
        if self.path_bytes > PATHS_BYTES_MAX {
            return Err(PackError::TooLarge);
        }

        let path = match &cursor.path {
            LeafPath::Borrowed(path) => Path::from_checked_slice(path, |long| self.packed.slice_ref(long)),
            LeafPath::Joined(path) if path.len() <= INLINE_BYTES_MAX => Path::from_checked_slice(path, Bytes::copy_from_slice),
            LeafPath::Joined(path) => {
                if !is_same_path || self.versions.is_empty() {
                    self.paths.extend_from_slice(path);
                }
                self.path_ranges.reserve(self.versions.capacity() - self.versions.len());
                self.path_ranges.push((self.versions.len(), self.paths.len() - path.len()..self.paths.len()));
                Path::ROOT
            }
        };

        let Leaf { dot, kind, time, expires_at, life, whole, value, .. } = leaf;
        let value = self.packed.slice(self.body + value.start..self.body + value.end);
        self.versions.push(Version { dot, path, kind, value, time, expires_at, life, whole });
        Ok(())
    }

    #[inline(always)]
    fn into_versions(mut self) -> Versions {
        if !self.paths.is_empty() {
            let paths = Bytes::from(self.paths);
            for (index, range) in self.path_ranges {
                self.versions[index].path = Path::from_checked(paths.slice(range));
            }
        }
        self.versions
    }
}

/// Random access to the blocks of an entry.
pub(in crate::vclock) struct Blocks<'a> {
    packed: &'a Bytes,
    header: Header<'a>,
}

/// Consecutive versions of one block.
pub(in crate::vclock) struct Run {
    /// The number of leaves in the block before the first of `versions`.
    pub skipped: usize,
    pub versions: Vec<Version>,
    /// True if the next leaf was not wanted.
    pub is_last: bool,
}

impl<'a> Blocks<'a> {
    pub fn new(packed: &'a Bytes) -> Result<Blocks<'a>, PackError> {
        Ok(Blocks { packed, header: header(packed)? })
    }

    /// The last block that no leaf at or after `path` precedes.
    pub fn find(&self, path: &Path) -> Result<usize, PackError> {
        self.header.block_before(path.as_bytes())
    }

    /// The lowest timestamp of all leaves, in Unix milliseconds.
    pub fn min_time_ms(&self) -> u64 {
        self.header.min_time_ms
    }

    /// The number of leaves.
    pub fn count(&self) -> usize {
        self.header.count
    }

    /// Passes each leaf to `visit`, in order.
    #[inline]
    pub fn for_each_leaf(&self, mut visit: impl FnMut(VersionRef<'_>)) -> Result<(), PackError> {
        self.all_leaves(|leaf| {
            visit(leaf);
            true
        })?;
        Ok(())
    }

    /// True if `accepts` holds for all leaves. It gets them in order, up to the first for which it does not.
    #[inline]
    pub fn all_leaves(&self, mut accepts: impl FnMut(VersionRef<'_>) -> bool) -> Result<bool, PackError> {
        let mut cursor = self.header.cursor(0)?;
        while let Some((Leaf { dot, kind, time, expires_at, life, whole, value, .. }, _)) = cursor.next()? {
            let value = &self.header.body[value];
            if !accepts(VersionRef { dot, path: &cursor.path, kind, value, time, expires_at, life, whole }) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The versions of a block, which must exist, from the path `from` on, up to the first that is not wanted.
    pub fn decode_run(&self, block: usize, from: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Run, PackError> {
        let mut cursor = self.header.cursor(block)?;
        let mut collector = Collector::new(self.packed, &self.header, 0);
        let mut skipped = 0;
        let mut is_last = false;

        while skipped + collector.versions.len() < BLOCK_LEAVES
            && let Some((leaf, order)) = cursor.next()?
        {
            if collector.versions.is_empty() && cursor.path[..] < *from {
                skipped += 1;
            } else if is_wanted(&cursor.path) {
                collector.reserve(BLOCK_LEAVES - skipped);
                collector.push(&cursor, order == Ordering::Equal, leaf)?;
            } else {
                is_last = true;
                break;
            }
        }

        Ok(Run { skipped, versions: collector.into_versions().into_vec(), is_last })
    }
}

/// Decodes only the blocks that hold the ancestors and subtree of `path`.
pub(super) fn select_general(packed: &Bytes, path: &Path) -> Result<Entry, PackError> {
    let header = header(packed)?;
    let mut collector = Collector::new(packed, &header, 0);

    for ancestor in path.ancestors() {
        let target = ancestor.as_bytes();
        collect_run(&header, target, |path| path == target, &mut collector)?;
    }

    let target = path.as_bytes();
    collect_run(&header, target, |path| path.starts_with(target), &mut collector)?;

    Ok(Entry::new(collector.into_versions(), header.context))
}

/// Collects the contiguous run of selected leaves that starts at or after `from`.
fn collect_run(
    header: &Header<'_>,
    from: &[u8],
    is_selected: impl Fn(&[u8]) -> bool,
    collector: &mut Collector<'_>,
) -> Result<(), PackError> {
    let mut cursor = header.seek(from)?;
    let mut first = true;
    while let Some((leaf, order)) = cursor.next()? {
        if is_selected(&cursor.path) {
            collector.push(&cursor, order == Ordering::Equal && !first, leaf)?;
            first = false;
        } else if cursor.path[..] >= *from {
            break;
        }
    }
    Ok(())
}
