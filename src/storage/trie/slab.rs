//! A per-trie slab allocator: chunks of equal-sized slots, addressed by handles.
//!
//! Nodes are unaligned little-endian bytes, so a checkpoint can write chunks as is. There is no per-node allocation, and a chunk is
//! deallocated as soon as its last slot is freed.

use super::handle::{CHUNKS_MAX, Handle, KINDS, Kind};
use crate::fetch::fetch;

/// Null chunk index; terminates a list.
const NONE: u32 = u32::MAX;
/// Approximate initial size of a kind's first chunk, which grows by doubling. Keeps thousands of small tries cheap.
const FIRST_CHUNK_BYTES: usize = 512;

/// Chunks of all kinds share one table, so a lookup touches only that table.
#[derive(Clone)]
pub(super) struct Slabs {
    chunks: Vec<Box<[u8]>>,
    /// Metadata, parallel to `chunks`.
    notes: Vec<Note>,
    pools: [Pool; KINDS],
    /// Head of the list of vacant table entries, linked by `Note::next`.
    vacant: u32,
    /// Number of table entries in use.
    occupied: u32,
    /// Bytes of all chunks.
    chunk_bytes: usize,
}

/// Per-chunk metadata.
#[derive(Clone, Copy)]
struct Note {
    /// Links in the pool's list of non-full chunks.
    previous: u32,
    next: u32,
    /// Slots in use.
    live: u16,
    /// High-water mark: slots from this index on have never been used.
    fresh: u16,
    /// Head of the free list as slot index + 1, or 0 if empty. A free slot's first two bytes link to the next.
    freed: u16,
    kind: Kind,
}

/// The chunks of one kind.
#[derive(Clone, Copy)]
struct Pool {
    /// Head of the list of non-full chunks.
    roomy: u32,
    /// The pool's first chunk, while it can still grow.
    young: u32,
    chunks: u32,
}

impl Slabs {
    pub(super) const fn new() -> Slabs {
        let pool = Pool { roomy: NONE, young: NONE, chunks: 0 };
        Slabs { chunks: Vec::new(), notes: Vec::new(), pools: [pool; KINDS], vacant: NONE, occupied: 0, chunk_bytes: 0 }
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
    pub(super) fn fetch(&self) {
        fetch(&self.chunks);
    }

    /// Prefetches the handle's chunk table entry. Same precondition as `get`.
    #[inline]
    pub(super) fn fetch_way(&self, handle: Handle) {
        fetch(&self.chunks[handle.chunk()]);
    }

    /// Mutable version of `get`.
    #[inline]
    pub(super) fn get_mut(&mut self, handle: Handle) -> &mut [u8] {
        let bytes = handle.kind().bytes();
        let at = handle.slot() * bytes;
        &mut self.chunks[handle.chunk()][at..at + bytes]
    }

    /// Allocates a zeroed slot.
    pub(super) fn take(&mut self, kind: Kind) -> Handle {
        if self.pools[kind.index()].roomy == NONE {
            self.make_room(kind);
        }
        let chunk = self.pools[kind.index()].roomy as usize;
        let slots = self.chunks[chunk].len() / kind.bytes();
        let note = &mut self.notes[chunk];
        let slot = if note.freed != 0 { note.freed - 1 } else { note.fresh };
        let handle = Handle::new(kind, chunk, slot as usize);
        if note.freed != 0 {
            let at = handle.slot() * kind.bytes();
            let bytes = &mut self.chunks[chunk][at..at + kind.bytes()];
            note.freed = u16::from_le_bytes([bytes[0], bytes[1]]);
            bytes.fill(0);
        } else {
            note.fresh += 1;
        }
        note.live += 1;
        if note.live as usize == slots {
            self.unlink(kind, chunk);
        }
        handle
    }

    /// Frees a slot, which must be unreferenced.
    pub(super) fn give(&mut self, handle: Handle) {
        let (kind, chunk) = (handle.kind(), handle.chunk());
        let was_full = self.notes[chunk].live as usize == self.chunks[chunk].len() / kind.bytes();
        let freed = self.notes[chunk].freed;
        self.get_mut(handle)[..2].copy_from_slice(&freed.to_le_bytes());
        let note = &mut self.notes[chunk];
        note.freed = handle.slot() as u16 + 1;
        note.live -= 1;
        let empty = note.live == 0;
        if was_full {
            self.link(kind, chunk);
        }
        if empty {
            self.release(kind, chunk);
        }
    }

    /// Heap use in bytes, including unused slots but excluding allocator overhead.
    pub(super) fn bytes(&self) -> usize {
        self.chunk_bytes + self.chunks.capacity() * size_of::<Box<[u8]>>() + self.notes.capacity() * size_of::<Note>()
    }

    /// Slots in use of each kind.
    pub(super) fn live(&self) -> [u64; KINDS] {
        let mut live = [0; KINDS];
        for (chunk, note) in self.chunks.iter().zip(&self.notes) {
            if !chunk.is_empty() {
                live[note.kind.index()] += u64::from(note.live);
            }
        }
        live
    }

    /// Length of the chunk table, including vacant entries.
    pub(super) fn chunks(&self) -> usize {
        self.chunks.len()
    }

    /// A chunk's kind; `None` if the entry is vacant or out of range.
    pub(super) fn kind(&self, chunk: usize) -> Option<Kind> {
        self.chunks.get(chunk).filter(|bytes| !bytes.is_empty()).map(|_| self.notes[chunk].kind)
    }

    /// A chunk's serialized fields: kind, slot capacity, `[live, fresh, freed]` and bytes.
    pub(super) fn chunk(&self, chunk: usize) -> Option<(Kind, u16, [u16; 3], &[u8])> {
        let (bytes, note) = (self.chunks.get(chunk)?, self.notes.get(chunk)?);
        let slots = (bytes.len() / note.kind.bytes().max(1)) as u16;
        (!bytes.is_empty()).then_some((note.kind, slots, [note.live, note.fresh, note.freed], bytes))
    }

    /// Appends a chunk from a checkpoint; the counts must be consistent. Returns false for a second undersized chunk of one kind.
    pub(super) fn put_chunk(&mut self, kind: Kind, slots: u16, [live, fresh, freed]: [u16; 3], used: &[u8]) -> bool {
        let is_young = usize::from(slots) < kind.slots();
        let (pool, chunk) = (&mut self.pools[kind.index()], self.chunks.len());
        if is_young && pool.young != NONE {
            return false;
        }
        pool.chunks += 1;
        if is_young {
            pool.young = chunk as u32;
        }
        let size = usize::from(slots) * kind.bytes();
        let mut bytes = Vec::with_capacity(size);
        bytes.extend_from_slice(used);
        bytes.resize(size, 0);
        self.chunk_bytes += size;
        self.chunks.push(bytes.into_boxed_slice());
        self.notes.push(Note { previous: NONE, next: NONE, live, fresh, freed, kind });
        self.occupied += 1;
        if live < slots {
            self.link(kind, chunk);
        }
        true
    }

    /// Appends a vacant table entry.
    pub(super) fn put_vacant(&mut self) {
        self.notes.push(Note { previous: NONE, next: self.vacant, live: 0, fresh: 0, freed: 0, kind: Kind::PIECE });
        self.vacant = self.chunks.len() as u32;
        self.chunks.push(Box::default());
    }

    /// Adds free slots for `kind` by growing its first chunk or allocating another.
    fn make_room(&mut self, kind: Kind) {
        let pool = self.pools[kind.index()];
        let full = kind.slots() * kind.bytes();
        if pool.young != NONE {
            let chunk = pool.young as usize;
            let bytes = (self.chunks[chunk].len() * 2).min(full);
            let mut grown = std::mem::take(&mut self.chunks[chunk]).into_vec();
            self.chunk_bytes += bytes - grown.len();
            grown.reserve_exact(bytes - grown.len());
            grown.resize(bytes, 0);
            self.chunks[chunk] = grown.into_boxed_slice();
            if bytes == full {
                self.pools[kind.index()].young = NONE;
            }
            self.link(kind, chunk);
            return;
        }
        let first = pool.chunks == 0;
        let slots = if first { (FIRST_CHUNK_BYTES / kind.bytes()).max(1) } else { kind.slots() };
        let chunk = self.place(vec![0; slots * kind.bytes()].into_boxed_slice(), kind);
        let pool = &mut self.pools[kind.index()];
        pool.chunks += 1;
        if slots < kind.slots() {
            pool.young = chunk as u32;
        }
        self.link(kind, chunk);
    }

    /// Puts a new chunk into the table.
    fn place(&mut self, bytes: Box<[u8]>, kind: Kind) -> usize {
        let note = Note { previous: NONE, next: NONE, live: 0, fresh: 0, freed: 0, kind };
        self.occupied += 1;
        self.chunk_bytes += bytes.len();
        if self.vacant != NONE {
            let chunk = self.vacant as usize;
            self.vacant = self.notes[chunk].next;
            self.notes[chunk] = note;
            self.chunks[chunk] = bytes;
            return chunk;
        }
        assert!(self.chunks.len() < CHUNKS_MAX, "a partition's trie has reached 8 GiB; the cluster needs more partitions");
        self.chunks.push(bytes);
        self.notes.push(note);
        self.chunks.len() - 1
    }

    /// Deallocates an empty chunk, and the table too if it was the last.
    fn release(&mut self, kind: Kind, chunk: usize) {
        self.unlink(kind, chunk);
        let pool = &mut self.pools[kind.index()];
        pool.chunks -= 1;
        if pool.young == chunk as u32 {
            pool.young = NONE;
        }
        self.chunk_bytes -= std::mem::take(&mut self.chunks[chunk]).len();
        self.notes[chunk].next = self.vacant;
        self.vacant = chunk as u32;
        self.occupied -= 1;
        if self.occupied == 0 {
            *self = Slabs::new();
        }
    }

    /// Pushes a chunk onto its pool's non-full list.
    fn link(&mut self, kind: Kind, chunk: usize) {
        let head = std::mem::replace(&mut self.pools[kind.index()].roomy, chunk as u32);
        self.notes[chunk].previous = NONE;
        self.notes[chunk].next = head;
        if head != NONE {
            self.notes[head as usize].previous = chunk as u32;
        }
    }

    /// Removes a chunk from its pool's non-full list.
    fn unlink(&mut self, kind: Kind, chunk: usize) {
        let Note { previous, next, .. } = self.notes[chunk];
        if next != NONE {
            self.notes[next as usize].previous = previous;
        }
        if previous != NONE {
            self.notes[previous as usize].next = next;
        } else {
            self.pools[kind.index()].roomy = next;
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
