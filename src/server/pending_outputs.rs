//! Outputs held until the WAL is durable up to their LSN.

use crate::message::Position;
use std::collections::VecDeque;

/// A queue ordered by LSN, and FIFO among equal LSNs. Almost all pushes go to the back.
pub(super) struct Held<T> {
    queue: VecDeque<(Position, T)>,
}

impl<T> Held<T> {
    pub(super) fn new() -> Held<T> {
        Held { queue: VecDeque::new() }
    }

    pub(super) fn push(&mut self, after: Position, thing: T) {
        match self.queue.back() {
            Some((last, _)) if *last > after => {
                let place = self.queue.partition_point(|(position, _)| *position <= after);
                self.queue.insert(place, (after, thing));
            }
            _ => self.queue.push_back((after, thing)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Pops the first item if its LSN is at most `released`.
    pub(super) fn take(&mut self, released: Position) -> Option<T> {
        self.queue.front().filter(|(after, _)| *after <= released)?;
        self.queue.pop_front().map(|(_, thing)| thing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_released_in_lsn_order_and_never_early() {
        let mut held = Held::new();
        for (position, name) in [(3, 'a'), (5, 'b'), (3, 'c'), (4, 'd'), (9, 'e'), (5, 'f')] {
            held.push(Position(position), name);
        }
        let mut taken = |released| std::iter::from_fn(|| held.take(Position(released))).collect::<String>();
        assert_eq!(taken(2), "");
        assert_eq!(taken(4), "acd");
        assert_eq!(taken(8), "bf");
        assert_eq!(taken(9), "e");
    }
}
