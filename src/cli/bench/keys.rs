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
pub(super) enum KeySet {
    /// All indexes below this count.
    All(u32),
    /// The keys whose first owner is the connected peer.
    Subset(std::sync::Arc<Vec<u32>>),
}

impl Keys {
    pub(super) fn new(count: u32) -> Keys {
        Keys { count }
    }

    pub(super) fn count(self) -> u32 {
        self.count
    }

    pub(super) fn key(self, number: u32) -> Bytes {
        let mut key = *b"bench:0000000000";
        let mut rest = number;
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

impl KeySet {
    pub(super) fn sample(&self, rng: &mut SplitMix64) -> u32 {
        match self {
            KeySet::All(count) => rng.below(*count),
            KeySet::Subset(numbers) => numbers[rng.below(numbers.len() as u32) as usize],
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            KeySet::All(count) => *count as usize,
            KeySet::Subset(numbers) => numbers.len(),
        }
    }

    pub(super) fn at(&self, index: usize) -> u32 {
        match self {
            KeySet::All(_) => index as u32,
            KeySet::Subset(numbers) => numbers[index],
        }
    }
}

/// Random key indexes for one connection, sampled in batches so that cache misses on a large key list overlap.
pub(super) struct KeySampler {
    key_set: KeySet,
    rng: SplitMix64,
    buffered: Vec<u32>,
}

/// Sampling batch size.
const SAMPLE_BATCH: usize = 64;

impl KeySampler {
    pub(super) fn new(key_set: KeySet, seed: u64) -> KeySampler {
        KeySampler { key_set, rng: SplitMix64(seed), buffered: Vec::with_capacity(SAMPLE_BATCH) }
    }

    pub(super) fn next(&mut self) -> u32 {
        self.buffered.pop().unwrap_or_else(|| {
            self.buffered.extend((1..SAMPLE_BATCH).map(|_| self.key_set.sample(&mut self.rng)));
            self.key_set.sample(&mut self.rng)
        })
    }
}

/// A cheap RNG for key selection (SplitMix64; Steele, Lea, Flood 2014).
pub(super) struct SplitMix64(pub(super) u64);

impl SplitMix64 {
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
        let mut rng = SplitMix64(7);
        let mut seen = [0_u32; 10];
        (0..10_000).for_each(|_| seen[rng.below(10) as usize] += 1);
        assert!(seen.iter().all(|count| (850..1_150).contains(count)), "{seen:?}");
        assert_eq!(rng.below(1), 0);
    }

    #[test]
    fn keys_are_distinct_and_fixed_width() {
        assert_eq!(Keys::new(1_000).key(42), &b"bench:0000000042"[..]);
        assert_eq!(Keys::new(1_000).key(u32::MAX), &b"bench:4294967295"[..]);
    }
}
