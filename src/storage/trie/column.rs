//! An optional number for each slot, in arrays beside the chunks. A chunk whose numbers are all 0 has no array.

use super::handle::Handle;
use crate::base::prefetch::prefetch;

/// Arrays grow in powers of two from this length, which keeps small tries small.
const SLOTS_MIN: usize = 8;

#[derive(Clone)]
pub(super) struct Column {
    /// Indexed by chunk.
    arrays: Vec<Array>,
    /// The length of all arrays.
    slots: usize,
}

#[derive(Clone, Default)]
struct Array {
    numbers: Box<[u64]>,
    non_zero: usize,
}

impl Column {
    pub const fn new() -> Column {
        Column { arrays: Vec::new(), slots: 0 }
    }

    #[inline]
    fn cell(&self, handle: Handle) -> Option<&u64> {
        self.arrays.get(handle.chunk())?.numbers.get(handle.slot())
    }

    #[inline]
    pub fn get(&self, handle: Handle) -> u64 {
        self.cell(handle).copied().unwrap_or(0)
    }

    #[inline]
    pub fn prefetch(&self, handle: Handle) {
        if let Some(cell) = self.cell(handle) {
            prefetch(cell);
        }
    }

    #[inline]
    pub fn set(&mut self, handle: Handle, number: u64) {
        if self.get(handle) == number {
            return;
        }
        if self.cell(handle).is_none() {
            self.grow(handle);
        }

        let array = &mut self.arrays[handle.chunk()];
        let old = std::mem::replace(&mut array.numbers[handle.slot()], number);
        array.non_zero = array.non_zero + usize::from(old == 0) - usize::from(number == 0);
        if array.non_zero == 0 {
            self.slots -= std::mem::take(&mut array.numbers).len();
        }
    }

    #[cold]
    fn grow(&mut self, handle: Handle) {
        if self.arrays.len() <= handle.chunk() {
            self.arrays.resize_with(handle.chunk() + 1, Array::default);
        }

        let numbers = &mut self.arrays[handle.chunk()].numbers;
        let length = (handle.slot() + 1).next_power_of_two().max(SLOTS_MIN).min(handle.kind().slots());
        let mut grown = vec![0; length].into_boxed_slice();
        grown[..numbers.len()].copy_from_slice(numbers);

        self.slots += length - numbers.len();
        *numbers = grown;
    }

    /// Heap use, excluding allocator overhead.
    pub fn bytes(&self) -> usize {
        self.slots * size_of::<u64>() + self.arrays.capacity() * size_of::<Array>()
    }
}
