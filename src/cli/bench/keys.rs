//! Benchmark keys and their assignment to connections.

use crate::message::RingTable;
use crate::ring::partition_of;
use bytes::Bytes;

/// A key space of `bench:` followed by ten digits. Keys are formatted on demand, because a lookup in a large table would cost as
/// much as the rest of the request.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    count: u32,
}

/// The key indexes that a connection samples from.
#[derive(Clone, Debug)]
pub(super) enum Choice {
    /// All indexes below this count.
    Any(u32),
    /// The keys whose first owner is the connected peer.
    Some(std::sync::Arc<Vec<u32>>),
}

impl Keys {
    pub(super) fn new(count: u32) -> Keys {
        Keys { count }
    }

    pub(super) fn count(self) -> u32 {
        self.count
    }

    pub(super) fn key(self, number: u32) -> Bytes {
        let (mut key, mut rest) = (*b"bench:0000000000", number);
        for digit in key[6..].iter_mut().rev() {
            *digit += (rest % 10) as u8;
            rest /= 10;
        }
        Bytes::copy_from_slice(&key)
    }

    /// Groups key indexes by their first live owner. Returns `None` if the ring is malformed.
    pub(super) fn by_first_owner(self, table: &RingTable, is_up: &[bool]) -> Option<Vec<Vec<u32>>> {
        let partitions = u16::try_from(table.owners.len()).ok().filter(|count| count.is_power_of_two())?;
        let mut owned = vec![Vec::new(); table.members.len()];
        for number in 0..self.count {
            let partition = usize::from(partition_of(&self.key(number), partitions).0);
            let mut owners = table.owners.get(partition)?.iter().map(|owner| usize::from(*owner));
            if let Some(first) = owners.find(|owner| is_up.get(*owner).is_none_or(|is_up| *is_up)) {
                owned.get_mut(first)?.push(number);
            }
        }
        Some(owned)
    }
}

impl Choice {
    pub(super) fn draw(&self, dice: &mut Dice) -> u32 {
        match self {
            Choice::Any(count) => dice.below(*count),
            Choice::Some(numbers) => numbers[dice.below(numbers.len() as u32) as usize],
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Choice::Any(count) => *count as usize,
            Choice::Some(numbers) => numbers.len(),
        }
    }

    pub(super) fn at(&self, place: usize) -> u32 {
        match self {
            Choice::Any(_) => place as u32,
            Choice::Some(numbers) => numbers[place],
        }
    }
}

/// Random key indexes for one connection, sampled in batches so that cache misses on a large key list overlap.
pub(super) struct Draws {
    choice: Choice,
    dice: Dice,
    ahead: Vec<u32>,
}

/// Sampling batch size.
const DRAWN: usize = 64;

impl Draws {
    pub(super) fn new(choice: Choice, seed: u64) -> Draws {
        Draws { choice, dice: Dice(seed), ahead: Vec::with_capacity(DRAWN) }
    }

    pub(super) fn next(&mut self) -> u32 {
        self.ahead.pop().unwrap_or_else(|| {
            self.ahead.extend((1..DRAWN).map(|_| self.choice.draw(&mut self.dice)));
            self.choice.draw(&mut self.dice)
        })
    }
}

/// A cheap RNG for key selection (SplitMix64; Steele, Lea, Flood 2014).
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `0..bound`. `bound` must not be 0.
    pub(super) fn below(&mut self, bound: u32) -> u32 {
        (((self.next() >> 32) * u64::from(bound)) >> 32) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rng_is_roughly_uniform_and_bounded() {
        let mut dice = Dice(7);
        let mut seen = [0_u32; 10];
        (0..10_000).for_each(|_| seen[dice.below(10) as usize] += 1);
        assert!(seen.iter().all(|count| (850..1_150).contains(count)), "{seen:?}");
        assert_eq!(dice.below(1), 0);
    }

    #[test]
    fn keys_are_distinct_and_fixed_width() {
        assert_eq!(Keys::new(1_000).key(42), &b"bench:0000000042"[..]);
        assert_eq!(Keys::new(1_000).key(u32::MAX), &b"bench:4294967295"[..]);
    }
}
