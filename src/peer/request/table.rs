//! A coordinator's table of in-flight operations, keyed by id.

use super::operation::ActiveOperation;
use crate::base::prefetch::prefetch;
use crate::message::OperationId;
use std::collections::{BTreeMap, VecDeque};

/// Ids are sequential, and most operations finish quickly and roughly in order. Each is looked up about a dozen times, so recent
/// ones are indexed directly by id in a sliding window (`window`). Long-running ones move to a map (`overflow`).
#[derive(Debug)]
pub(in crate::peer) struct OperationTable<T = ActiveOperation> {
    /// The id at the front of the window. It never decreases; lower ids are looked up in the map.
    first: u64,
    window: VecDeque<Option<Slot>>,
    overflow: BTreeMap<OperationId, Slot>,
    /// The operations themselves.
    slots: Vec<Option<T>>,
    /// Free slots, reused in LIFO order because the most recently freed one is still in the CPU cache.
    free: Vec<Slot>,
}

/// An index into `slots`.
type Slot = u32;

/// Maximum window length. A few thousand operations can start during a typical one.
const WINDOW_MAX: usize = 4_096;
/// Maximum number of slots retained when no operation is in flight.
const SLOTS_KEPT_MAX: usize = 1_024;

impl<T> OperationTable<T> {
    pub fn new() -> OperationTable<T> {
        OperationTable { first: 0, window: VecDeque::new(), overflow: BTreeMap::new(), slots: Vec::new(), free: Vec::new() }
    }

    /// The offset of an id in the window, or `None` if it precedes the window.
    #[inline]
    fn offset(&self, id: OperationId) -> Option<usize> {
        id.0.checked_sub(self.first).and_then(|offset| usize::try_from(offset).ok())
    }

    #[inline]
    fn slot(&self, id: &OperationId) -> Option<Slot> {
        match self.offset(*id) {
            Some(offset) => *self.window.get(offset)?,
            None => self.overflow.get(id).copied(),
        }
    }

    #[inline]
    pub fn get(&self, id: &OperationId) -> Option<&T> {
        self.slots[self.slot(id)? as usize].as_ref()
    }

    #[inline]
    pub fn get_mut(&mut self, id: &OperationId) -> Option<&mut T> {
        let slot = self.slot(id)?;
        self.slots[slot as usize].as_mut()
    }

    /// Requires: `id` is not in the table.
    pub fn insert(&mut self, id: OperationId, operation: T) {
        if self.window.is_empty() {
            // Ids can arrive out of order: a read is inserted late if it first waited for a partition digest.
            self.first = self.first.max(id.0);
        }

        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(operation);
                // Operations begin in batches, and their slots were freed a round trip ago.
                if let Some(next) = self.free.last() {
                    prefetch(&self.slots[*next as usize]);
                }
                slot
            }
            None => {
                self.slots.push(Some(operation));
                self.slots.len() as Slot - 1
            }
        };

        let Some(offset) = self.offset(id) else {
            self.overflow.insert(id, slot);
            return;
        };
        if offset >= self.window.len() + WINDOW_MAX {
            // More than a window of ids was skipped, so restart the window at this one.
            let window = (self.first..).zip(self.window.drain(..));
            self.overflow.extend(window.filter_map(|(id, slot)| Some((OperationId(id), slot?))));
            self.first = id.0;
        }

        let offset = (id.0 - self.first) as usize;
        while self.window.len() <= offset {
            self.window.push_back(None);
        }
        self.window[offset] = Some(slot);

        while self.window.len() > WINDOW_MAX {
            if let Some(slot) = self.window.pop_front().flatten() {
                self.overflow.insert(OperationId(self.first), slot);
            }
            self.first += 1;
        }
    }

    /// Removes an operation and returns it.
    pub fn remove(&mut self, id: &OperationId) -> Option<T> {
        let slot = self.unmap(id)?;
        let operation = self.slots[slot as usize].take();
        self.free_slot(slot);
        operation
    }

    /// Drops an operation in place, which avoids the move in `remove`.
    pub fn end(&mut self, id: &OperationId) {
        if let Some(slot) = self.unmap(id) {
            self.slots[slot as usize] = None;
            self.free_slot(slot);
        }
    }

    /// Unmaps an id and returns its slot.
    fn unmap(&mut self, id: &OperationId) -> Option<Slot> {
        let slot = match self.offset(*id) {
            Some(offset) => self.window.get_mut(offset)?.take(),
            None => self.overflow.remove(id),
        };
        while let Some(None) = self.window.front() {
            self.window.pop_front();
            self.first += 1;
        }
        slot
    }

    fn free_slot(&mut self, slot: Slot) {
        self.free.push(slot);
        if self.free.len() == self.slots.len() && self.slots.len() > SLOTS_KEPT_MAX {
            self.slots = Vec::new();
            self.free = Vec::new();
        }
    }

    pub fn contains_key(&self, id: &OperationId) -> bool {
        self.slot(id).is_some()
    }

    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Iterates in id order.
    pub fn iter(&self) -> impl Iterator<Item = (OperationId, &T)> {
        let window = (self.first..).zip(&self.window).filter_map(|(id, slot)| Some((OperationId(id), (*slot)?)));
        let all = self.overflow.iter().map(|(id, slot)| (*id, *slot)).chain(window);
        all.filter_map(|(id, slot)| Some((id, self.slots[slot as usize].as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn behaves_like_a_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let (mut operations, mut map) = (OperationTable::new(), BTreeMap::new());
        let mut next = 5 << 32;
        for _ in 0..60_000 {
            // Occasionally skip some ids.
            next += if rng.random_bool(0.0005) {
                50_000
            } else if rng.random_bool(0.02) {
                3
            } else {
                1
            };
            operations.insert(OperationId(next), next * 7);
            map.insert(OperationId(next), next * 7);
            while map.len() > 40 {
                // Most end soon, some never.
                let behind = if rng.random_bool(0.01) { rng.random_range(0..9_000) } else { rng.random_range(0..60) };
                let id = OperationId(next - behind);
                assert_eq!(operations.remove(&id), map.remove(&id));
                assert_eq!(operations.get(&id), None);
            }
            let probe = OperationId(next - rng.random_range(0..6_000));
            assert_eq!(operations.get(&probe), map.get(&probe));
            assert_eq!(operations.get_mut(&probe).copied(), map.get(&probe).copied());
            assert_eq!((operations.len(), operations.contains_key(&OperationId(0))), (map.len(), false));
        }
        assert!(!operations.overflow.is_empty() && operations.window.len() <= WINDOW_MAX);
        assert!(operations.iter().map(|(id, operation)| (id, *operation)).eq(map));
    }

    #[test]
    fn out_of_order_ids_are_found_after_the_window_empties() {
        let mut operations = OperationTable::new();
        operations.insert(OperationId(7), 7);
        operations.insert(OperationId(5), 5);
        operations.remove(&OperationId(7));
        operations.insert(OperationId(3), 3);
        assert_eq!([3, 5, 7].map(|id| operations.get(&OperationId(id)).copied()), [Some(3), Some(5), None]);
    }
}
