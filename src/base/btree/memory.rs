//! Counts memory as the allocator hands it out.

use std::iter::Sum;
use std::ops::{Add, Sub};

/// The reference count that a `Bytes` allocates when it is first cloned.
const SHARED_COUNT_BYTES: usize = 32;
/// Only the used pages of a larger allocation become resident.
const SIZE_CLASS_BYTES_MAX: usize = 64 << 10;
const PAGE_BYTES: usize = 4 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Size {
    /// The allocated memory. It depends on the shape of the tree, so even a removal can raise it a little.
    pub memory_bytes: usize,
    /// The length of the records without their expiries. It tells whether a change has added data.
    pub data_bytes: usize,
}

impl Size {
    /// Memory that holds no data.
    pub(super) fn overhead(memory_bytes: usize) -> Size {
        Size { memory_bytes, data_bytes: 0 }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { memory_bytes: self.memory_bytes + other.memory_bytes, data_bytes: self.data_bytes + other.data_bytes }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size { memory_bytes: self.memory_bytes - other.memory_bytes, data_bytes: self.data_bytes - other.data_bytes }
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), Add::add)
    }
}

/// Rounds up to a size class. Both mimalloc and jemalloc have four for each power of two.
pub(super) fn allocation_bytes(requested: usize) -> usize {
    let step = match requested {
        0..=128 => 16,
        129..=SIZE_CLASS_BYTES_MAX => requested.next_power_of_two() / 8,
        _ => PAGE_BYTES,
    };
    (requested + step - 1) & !(step - 1)
}

/// The memory behind a `Bytes` of this length.
pub(super) fn buffer_bytes(len: usize) -> usize {
    allocation_bytes(len) + SHARED_COUNT_BYTES
}
