//! Items held until the WAL is durable up to their LSN.

use crate::message::Lsn;
use std::collections::VecDeque;

/// A queue ordered by LSN, and FIFO among equal LSNs. Almost all pushes go to the back.
#[derive(Debug)]
pub struct DurabilityQueue<T> {
    queue: VecDeque<(Lsn, T)>,
}

impl<T> Default for DurabilityQueue<T> {
    fn default() -> DurabilityQueue<T> {
        DurabilityQueue { queue: VecDeque::new() }
    }
}

impl<T> DurabilityQueue<T> {
    /// Holds an item until the WAL is durable up to `after`.
    pub fn push(&mut self, after: Lsn, item: T) {
        match self.queue.back() {
            Some((last, _)) if *last > after => {
                let index = self.queue.partition_point(|(lsn, _)| *lsn <= after);
                self.queue.insert(index, (after, item));
            }
            _ => self.queue.push_back((after, item)),
        }
    }

    /// The number of held items.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// True if no item is held.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The held items, in the order of their release.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.queue.iter_mut().map(|(_, item)| item)
    }

    /// True if [`DurabilityQueue::pop_durable`] has an item.
    #[inline]
    pub(crate) fn has_durable(&self, durable: Lsn) -> bool {
        self.queue.front().is_some_and(|(after, _)| *after <= durable)
    }

    /// Pops the first item if its LSN is at most `durable`.
    pub fn pop_durable(&mut self, durable: Lsn) -> Option<T> {
        self.queue.pop_front_if(|(after, _)| *after <= durable).map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_released_in_lsn_order_and_never_early() {
        let mut held = DurabilityQueue::default();
        for (lsn, name) in [(3, 'a'), (5, 'b'), (3, 'c'), (4, 'd'), (9, 'e'), (5, 'f')] {
            held.push(Lsn(lsn), name);
        }
        let mut drain = |released| std::iter::from_fn(|| held.pop_durable(Lsn(released))).collect::<String>();
        assert_eq!(drain(2), "");
        assert_eq!(drain(4), "acd");
        assert_eq!(drain(8), "bf");
        assert_eq!(drain(9), "e");
    }
}
