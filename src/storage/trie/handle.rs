//! 32-bit references between trie nodes.
//!
//! A handle is half the size of a pointer and stays valid when the trie is written to a file and read back.
//!
//! ```text
//!  31  28 27                                  8 7              0
//! +------+------------------------------------+----------------+
//! | kind |               chunk                |      slot      |
//! +------+------------------------------------+----------------+
//! ```
//!
//! All kinds share one chunk table; 2^20 chunks of 8 KiB allow 8 GiB per partition. A chunk holds slots of one kind, at most 256
//! because the smallest slot is 32 bytes. Separate chunk and slot fields avoid a division on each dereference.

/// Maximum chunk size. It is fixed in bytes: with 1,024 slots per chunk, 256 small tries would waste 600 bytes per key.
pub(super) const CHUNK_BYTES: usize = 8_192;
/// Maximum chunks per trie, limited by the width of the handle's chunk field.
pub(super) const CHUNKS_MAX: usize = 1 << 20;
/// Number of values of the kind field, including null and unused ones.
pub(super) const KINDS: usize = 16;

/// A slot's type. Inner nodes differ in child capacity, leaves in inline key length. An integer rather than an `enum`, so that
/// extracting it from a handle at each lookup step needs no branch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Kind(u8);

impl Kind {
    pub(super) const NODE4: Kind = Kind(1);
    pub(super) const NODE16: Kind = Kind(2);
    pub(super) const MAP32: Kind = Kind(3);
    pub(super) const MAP64: Kind = Kind(4);
    pub(super) const MAP128: Kind = Kind(5);
    pub(super) const NODE256: Kind = Kind(6);
    pub(super) const LEAF7: Kind = Kind(7);
    pub(super) const LEAF15: Kind = Kind(8);
    pub(super) const LEAF23: Kind = Kind(9);
    pub(super) const LEAF39: Kind = Kind(10);
    pub(super) const LEAF71: Kind = Kind(11);
    /// An overflow piece of a label too long to store inline.
    pub(super) const OVERFLOW: Kind = Kind(12);

    /// Decodes a kind from a checkpoint; `None` if the code is invalid.
    pub(super) fn from_code(code: u8) -> Option<Kind> {
        (Kind::NODE4.0..=Kind::OVERFLOW.0).contains(&code).then_some(Kind(code))
    }

    /// The kind's code in a checkpoint.
    pub(super) fn code(self) -> u8 {
        self.0
    }

    /// Index into per-kind tables.
    #[inline]
    pub(super) const fn index(self) -> usize {
        self.0 as usize & 15
    }

    /// Slot size in bytes. See node.rs, leaf.rs and label.rs for the layouts.
    #[inline]
    pub(super) const fn bytes(self) -> usize {
        const BYTES: [u16; KINDS] = [0, 48, 108, 192, 320, 576, 1052, 32, 40, 48, 64, 96, 64, 0, 0, 0];
        BYTES[self.index()] as usize
    }

    /// Number of slots in a full-size chunk.
    pub(super) const fn slots(self) -> usize {
        let slots = CHUNK_BYTES / self.bytes();
        if slots > 256 { 256 } else { slots }
    }

    #[inline]
    pub(super) fn is_inner(self) -> bool {
        Kind::NODE4 <= self && self <= Kind::NODE256
    }

    #[inline]
    pub(super) fn is_leaf(self) -> bool {
        Kind::LEAF7 <= self && self <= Kind::LEAF71
    }
}

/// A reference to one slot of a chunk. See the module documentation for the layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Handle(u32);

impl Handle {
    pub(super) const NULL: Handle = Handle(0);

    /// Requires: `chunk` below `CHUNKS_MAX`, `slot` below 256.
    pub(super) fn new(kind: Kind, chunk: usize, slot: usize) -> Handle {
        assert!(chunk < CHUNKS_MAX && slot < 256, "chunk {chunk} slot {slot} does not fit a handle");
        Handle(u32::from(kind.0) << 28 | (chunk as u32) << 8 | slot as u32)
    }

    /// Wraps the raw value stored in a node.
    #[inline]
    pub(super) fn from_bits(bits: u32) -> Handle {
        Handle(bits)
    }

    #[inline]
    pub(super) fn bits(self) -> u32 {
        self.0
    }

    #[inline]
    pub(super) fn is_null(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(super) fn kind(self) -> Kind {
        Kind((self.0 >> 28) as u8)
    }

    #[inline]
    pub(super) fn chunk(self) -> usize {
        (self.0 >> 8) as usize & (CHUNKS_MAX - 1)
    }

    #[inline]
    pub(super) fn slot(self) -> usize {
        self.0 as usize & 255
    }
}
