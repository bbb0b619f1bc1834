//! A per-trie slab allocator: chunks of equal-sized slots, addressed by handles.
//!
//! Nodes are unaligned little-endian bytes, so a checkpoint can write chunks as is. There is no per-node allocation, and a chunk is
//! deallocated as soon as its last slot is freed.

use super::expiry::Times;
use super::handle::{CHUNK_BYTES, CHUNKS_MAX, Handle, KINDS, Kind};
use crate::base::prefetch::prefetch;
use bytes::BytesMut;
use std::collections::BTreeMap;
use std::ops::Range;

/// Null chunk index; terminates a list.
const NONE: u32 = u32::MAX;
/// Approximate initial size of a kind's first chunk, which grows by doubling. Keeps thousands of small tries cheap.
const FIRST_CHUNK_BYTES: usize = 512;

/// Chunks of all kinds share one table, so a lookup touches only that table.
#[derive(Clone)]
pub(super) struct Slabs {
    chunks: Vec<Box<[u8]>>,
    /// Metadata, parallel to `chunks`.
    metadata: Vec<ChunkMeta>,
    pools: [Pool; KINDS],
    /// Head of the list of vacant table entries, linked by `ChunkMeta::next`.
    vacant: u32,
    /// Number of table entries in use.
    occupied: u32,
    /// Bytes of all chunks.
    chunk_bytes: usize,
    snapshot: Option<Box<Snapshot>>,
    /// Not part of the chunks, nor of their snapshot.
    pub times: Times,
}

/// A copy-on-write snapshot of the chunks.
#[derive(Clone)]
struct Snapshot {
    /// The chunks that have not been serialized yet; never empty.
    remaining: Range<usize>,
    /// The serialized former contents of those that have changed.
    preserved: BTreeMap<usize, BytesMut>,
}

/// Per-chunk metadata.
#[derive(Clone, Copy)]
struct ChunkMeta {
    /// Links in the pool's list of non-full chunks.
    previous: u32,
    next: u32,
    /// Slots in use.
    live: u16,
    /// High-water mark: slots from this index on have never been used.
    high_water: u16,
    /// Head of the free list as slot index + 1, or 0 if empty. A free slot's first two bytes link to the next.
    free_head: u16,
    kind: Kind,
}

/// The fields that precede a chunk's slots in a checkpoint. See [`ChunkMeta`] for the counts.
#[derive(Clone, Copy)]
pub(super) struct ChunkHeader {
    pub kind: Kind,
    /// The chunk's capacity.
    pub slots: u16,
    pub live: u16,
    pub high_water: u16,
    pub free_head: u16,
}

/// The chunks of one kind.
#[derive(Clone, Copy)]
struct Pool {
    /// Head of the list of non-full chunks.
    non_full: u32,
    /// The pool's first chunk, while it can still grow.
    growable: u32,
    chunks: u32,
    /// Slots in use.
    live: u32,
}

impl Slabs {
    pub(super) const fn new() -> Slabs {
        let pool = Pool { non_full: NONE, growable: NONE, chunks: 0, live: 0 };
        Slabs {
            chunks: Vec::new(),
            metadata: Vec::new(),
            pools: [pool; KINDS],
            vacant: NONE,
            occupied: 0,
            chunk_bytes: 0,
            snapshot: None,
            times: Times::new(),
        }
    }

    /// The bytes of a slot. The handle must be a live handle of this trie.
    #[inline]
    pub(super) fn get(&self, handle: Handle) -> &[u8] {
        let bytes = handle.kind().bytes();
        let at = handle.slot() * bytes;
        &self.chunks[handle.chunk()][at..at + bytes]
    }

    /// Prefetches the chunk table pointer.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(&self.chunks);
    }

    /// Prefetches the handle's chunk table entry. Same precondition as `get`.
    #[inline]
    pub(super) fn prefetch_chunk_entry(&self, handle: Handle) {
        prefetch(&self.chunks[handle.chunk()]);
    }

    /// Mutable version of `get`.
    #[inline]
    pub(super) fn get_mut(&mut self, handle: Handle) -> &mut [u8] {
        self.before_change(handle.chunk());
        let bytes = handle.kind().bytes();
        let at = handle.slot() * bytes;
        &mut self.chunks[handle.chunk()][at..at + bytes]
    }

    /// Allocates a zeroed slot.
    pub(super) fn allocate(&mut self, kind: Kind) -> Handle {
        if self.pools[kind.index()].non_full == NONE {
            self.grow(kind);
        }

        let chunk = self.pools[kind.index()].non_full as usize;
        self.before_change(chunk);
        let slots = self.chunks[chunk].len() / kind.bytes();
        let meta = &mut self.metadata[chunk];

        let slot = if meta.free_head != 0 { meta.free_head - 1 } else { meta.high_water };
        let handle = Handle::new(kind, chunk, slot as usize);
        if meta.free_head != 0 {
            let at = handle.slot() * kind.bytes();
            let bytes = &mut self.chunks[chunk][at..at + kind.bytes()];
            meta.free_head = u16::from_le_bytes([bytes[0], bytes[1]]);
            bytes.fill(0);
        } else {
            meta.high_water += 1;
        }

        self.pools[kind.index()].live += 1;
        meta.live += 1;
        if meta.live as usize == slots {
            self.unlink(kind, chunk);
        }
        handle
    }

    /// Frees a slot, which must be unreferenced.
    pub(super) fn free(&mut self, handle: Handle) {
        self.times.set(handle, None);

        let kind = handle.kind();
        let chunk = handle.chunk();
        let was_full = self.metadata[chunk].live as usize == self.chunks[chunk].len() / kind.bytes();

        let free_head = self.metadata[chunk].free_head;
        // `get_mut` preserves the chunk for a running snapshot, so it must come before any change to the metadata.
        self.get_mut(handle)[..2].copy_from_slice(&free_head.to_le_bytes());
        let meta = &mut self.metadata[chunk];
        meta.free_head = handle.slot() as u16 + 1;
        meta.live -= 1;
        self.pools[kind.index()].live -= 1;
        let empty = meta.live == 0;

        if was_full {
            self.link(kind, chunk);
        }
        if empty {
            self.release(kind, chunk);
        }
    }

    /// Heap use in bytes, including unused slots but excluding allocator overhead.
    pub(super) fn bytes(&self) -> usize {
        let tables = self.chunks.capacity() * size_of::<Box<[u8]>>() + self.metadata.capacity() * size_of::<ChunkMeta>();
        self.chunk_bytes + tables + self.times.bytes()
    }

    /// Slots in use of each kind.
    pub(super) fn live(&self) -> [u64; KINDS] {
        self.pools.map(|pool| u64::from(pool.live))
    }

    /// The size of the chunks beyond the fewest that would hold all slots in use.
    pub(super) fn reclaimable_bytes(&self) -> usize {
        let surplus = |kind: Kind| {
            let pool = self.pools[kind.index()];
            pool.chunks as usize - (pool.live as usize).div_ceil(kind.slots())
        };
        (0..KINDS as u8).filter_map(Kind::from_code).map(surplus).sum::<usize>() * CHUNK_BYTES
    }

    /// True if the slot's chunk has gaps, and the next allocation goes to another.
    pub(super) fn is_in_sparse_chunk(&self, handle: Handle) -> bool {
        let chunk = handle.chunk();
        let has_gaps = usize::from(self.metadata[chunk].live) * handle.kind().bytes() < self.chunks[chunk].len();
        has_gaps && self.pools[handle.kind().index()].non_full as usize != chunk
    }

    pub(super) fn begin_snapshot(&mut self) {
        let snapshot = Snapshot { remaining: 0..self.chunks.len(), preserved: BTreeMap::new() };
        self.snapshot = (!snapshot.remaining.is_empty()).then(|| Box::new(snapshot));
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Serializes the snapshot's next chunk, and ends it after the last.
    pub(super) fn put_snapshot_chunk(&mut self, out: &mut BytesMut) {
        let Some(mut snapshot) = self.snapshot.take() else { return };
        let chunk = snapshot.remaining.start;
        match snapshot.preserved.remove(&chunk) {
            Some(former) => out.extend_from_slice(&former),
            None => self.encode_chunk(chunk, out),
        }

        snapshot.remaining.start += 1;
        self.snapshot = Some(snapshot).filter(|snapshot| !snapshot.remaining.is_empty());
    }

    #[inline(always)]
    fn before_change(&mut self, chunk: usize) {
        if self.snapshot.is_some() {
            self.preserve(chunk);
        }
    }

    #[cold]
    fn preserve(&mut self, chunk: usize) {
        let Some(mut snapshot) = self.snapshot.take() else { return };
        if snapshot.remaining.contains(&chunk) {
            snapshot.preserved.entry(chunk).or_insert_with(|| {
                let mut former = BytesMut::new();
                self.encode_chunk(chunk, &mut former);
                former
            });
        }
        self.snapshot = Some(snapshot);
    }

    /// A chunk's kind; `None` if the entry is vacant or out of range.
    pub(super) fn kind(&self, chunk: usize) -> Option<Kind> {
        self.chunks.get(chunk).filter(|bytes| !bytes.is_empty()).map(|_| self.metadata[chunk].kind)
    }

    /// A chunk's header and bytes; `None` if the entry is vacant or out of range.
    pub(super) fn chunk(&self, chunk: usize) -> Option<(ChunkHeader, &[u8])> {
        let bytes: &[u8] = self.chunks.get(chunk)?;
        let ChunkMeta { kind, live, high_water, free_head, .. } = *self.metadata.get(chunk)?;
        let slots = (bytes.len() / kind.bytes().max(1)) as u16;
        (!bytes.is_empty()).then_some((ChunkHeader { kind, slots, live, high_water, free_head }, bytes))
    }

    /// Appends a chunk from a checkpoint; the counts must be consistent. Returns false for a second undersized chunk of one kind.
    pub(super) fn put_chunk(&mut self, header: ChunkHeader, used: &[u8]) -> bool {
        let ChunkHeader { kind, slots, live, high_water, free_head } = header;
        let is_growable = usize::from(slots) < kind.slots();
        let pool = &mut self.pools[kind.index()];
        let chunk = self.chunks.len();
        if is_growable && pool.growable != NONE {
            return false;
        }

        pool.chunks += 1;
        pool.live += u32::from(live);
        if is_growable {
            pool.growable = chunk as u32;
        }

        let size = usize::from(slots) * kind.bytes();
        let mut bytes = Vec::with_capacity(size);
        bytes.extend_from_slice(used);
        bytes.resize(size, 0);

        self.chunk_bytes += size;
        self.chunks.push(bytes.into_boxed_slice());
        self.metadata.push(ChunkMeta { previous: NONE, next: NONE, live, high_water, free_head, kind });
        self.occupied += 1;
        if live < slots {
            self.link(kind, chunk);
        }
        true
    }

    /// Appends a vacant table entry.
    pub(super) fn put_vacant(&mut self) {
        self.metadata.push(ChunkMeta {
            previous: NONE,
            next: self.vacant,
            live: 0,
            high_water: 0,
            free_head: 0,
            kind: Kind::OVERFLOW,
        });
        self.vacant = self.chunks.len() as u32;
        self.chunks.push(Box::default());
    }

    /// Adds free slots for `kind` by growing its first chunk or allocating another.
    fn grow(&mut self, kind: Kind) {
        let pool = self.pools[kind.index()];
        let full = kind.slots() * kind.bytes();
        if pool.growable != NONE {
            let chunk = pool.growable as usize;
            self.before_change(chunk);
            let bytes = (self.chunks[chunk].len() * 2).min(full);
            let mut grown = std::mem::take(&mut self.chunks[chunk]).into_vec();
            self.chunk_bytes += bytes - grown.len();
            grown.reserve_exact(bytes - grown.len());
            grown.resize(bytes, 0);
            self.chunks[chunk] = grown.into_boxed_slice();

            if bytes == full {
                self.pools[kind.index()].growable = NONE;
            }
            self.link(kind, chunk);
            return;
        }

        let first = pool.chunks == 0;
        let slots = if first { (FIRST_CHUNK_BYTES / kind.bytes()).max(1) } else { kind.slots() };
        let chunk = self.insert_chunk(vec![0; slots * kind.bytes()].into_boxed_slice(), kind);

        let pool = &mut self.pools[kind.index()];
        pool.chunks += 1;
        if slots < kind.slots() {
            pool.growable = chunk as u32;
        }
        self.link(kind, chunk);
    }

    /// Puts a new chunk into the table.
    fn insert_chunk(&mut self, bytes: Box<[u8]>, kind: Kind) -> usize {
        let meta = ChunkMeta { previous: NONE, next: NONE, live: 0, high_water: 0, free_head: 0, kind };
        self.occupied += 1;
        self.chunk_bytes += bytes.len();

        if self.vacant != NONE {
            let chunk = self.vacant as usize;
            self.before_change(chunk);
            self.vacant = self.metadata[chunk].next;
            self.metadata[chunk] = meta;
            self.chunks[chunk] = bytes;
            return chunk;
        }

        assert!(self.chunks.len() < CHUNKS_MAX, "a partition's trie has reached 8 GiB; the cluster needs more partitions");
        self.chunks.push(bytes);
        self.metadata.push(meta);
        self.chunks.len() - 1
    }

    /// Deallocates an empty chunk, and the table too if it was the last.
    fn release(&mut self, kind: Kind, chunk: usize) {
        self.unlink(kind, chunk);
        let pool = &mut self.pools[kind.index()];
        pool.chunks -= 1;
        if pool.growable == chunk as u32 {
            pool.growable = NONE;
        }

        self.chunk_bytes -= std::mem::take(&mut self.chunks[chunk]).len();
        self.metadata[chunk].next = self.vacant;
        self.vacant = chunk as u32;
        self.occupied -= 1;
        if self.occupied == 0 {
            *self = Slabs { snapshot: self.snapshot.take(), ..Slabs::new() };
        }
    }

    /// Pushes a chunk onto its pool's non-full list.
    fn link(&mut self, kind: Kind, chunk: usize) {
        let head = std::mem::replace(&mut self.pools[kind.index()].non_full, chunk as u32);
        self.metadata[chunk].previous = NONE;
        self.metadata[chunk].next = head;
        if head != NONE {
            self.metadata[head as usize].previous = chunk as u32;
        }
    }

    /// Removes a chunk from its pool's non-full list.
    fn unlink(&mut self, kind: Kind, chunk: usize) {
        let ChunkMeta { previous, next, .. } = self.metadata[chunk];
        if next != NONE {
            self.metadata[next as usize].previous = previous;
        }
        if previous != NONE {
            self.metadata[previous as usize].next = next;
        } else {
            self.pools[kind.index()].non_full = next;
        }
    }
}

/// Reads `N` bytes at offset `at` without per-byte bounds checks.
#[inline(always)]
pub(super) fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("a field lies within its slot")
}

#[inline(always)]
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes_at(bytes, at))
}

#[inline(always)]
pub(super) fn put_u32(bytes: &mut [u8], at: usize, number: u32) {
    bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
}

#[inline(always)]
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes_at(bytes, at))
}

#[inline(always)]
pub(super) fn put_u64(bytes: &mut [u8], at: usize, number: u64) {
    bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
}
