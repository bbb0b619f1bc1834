//! A bounded record of the keys that clients have read lately, at any member. Eviction takes those last.
//!
//! Several peers may evict a key, but only the one that receives a read sees it. So each peer samples its reads, and sends their
//! hashes to all members. An error in either direction only changes which key is evicted.

use crate::broken::mutant;
use bytes::Bytes;
use twox_hash::XxHash3_64;

/// The shortest interval between two announcements. A new key with a short TTL is the next to go until then.
const ANNOUNCE_MS: u64 = 20;
/// A key that stays in use is announced this often, which also informs members that have restarted.
const REPEAT_MS: u64 = 1_000;
/// Bounds the cost for readers and links. Beyond this rate and burst, keys are sampled.
const SAMPLES_PER_MS: usize = 16;
const SAMPLES_MAX: usize = 16_384;
/// The bitmap of sampled keys has 2^n bits.
const SAMPLED_BITS_LOG2: u32 = 17;

/// The record has two generations. Each lasts this long, unless it fills up first.
const GENERATION_MS: u64 = 300_000;
/// A generation holds 1/n as many keys as the cache. If all keys counted as recent, none would be spared.
const CACHE_SHARE: usize = 4;
const GENERATION_KEYS_MIN: usize = 1_024;
/// A generation takes 1/n of the memory, up to a limit.
const MEMORY_SHARE: usize = 512;
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// With a byte for each key, a full filter errs for about one key in 25.
const KEYS_PER_WORD: usize = 8;

/// Times are monotonic milliseconds. The default is the record of a peer without a cache, which stays empty.
#[derive(Default, Debug)]
pub(crate) struct RecentReads {
    /// How many more keys may be sampled, as of `refilled_ms`.
    allowance: usize,
    refilled_ms: u64,
    /// A bit for each key that has been sampled since `cleared_ms`.
    sampled: Vec<u64>,
    cleared_ms: u64,
    /// The keys that the record has gained since then.
    added_keys: usize,
    /// Hashes, of four bytes each.
    unannounced: Vec<u8>,
    announced_ms: u64,
    current: Filter,
    previous: Filter,
    rotated_ms: u64,
    generation_keys: usize,
    generation_keys_min: usize,
    /// When `generation_keys` was last derived from the size of the cache.
    sized_ms: u64,
    /// The largest size of a filter.
    words_max: usize,
}

/// A Bloom filter that keeps the three bits of a key in one word.
#[derive(Default, Debug)]
struct Filter {
    words: Vec<u64>,
    keys: usize,
}

impl RecentReads {
    /// The record of a peer with this budget.
    pub fn new(memory_bytes: usize, now_ms: u64) -> RecentReads {
        let words = ((memory_bytes / MEMORY_SHARE).min(GENERATION_BYTES_MAX) / size_of::<u64>()).max(1);
        RecentReads {
            allowance: SAMPLES_MAX,
            sampled: vec![0; (1 << SAMPLED_BITS_LOG2) / 64],
            current: Filter { words: vec![0; words], keys: 0 },
            previous: Filter { words: vec![0; words], keys: 0 },
            rotated_ms: now_ms,
            generation_keys: GENERATION_KEYS_MIN,
            generation_keys_min: GENERATION_KEYS_MIN,
            words_max: words,
            ..RecentReads::default()
        }
    }

    pub fn with_generation_keys_min(self, generation_keys_min: usize) -> RecentReads {
        RecentReads { generation_keys_min, ..self }
    }

    /// Notes the use of a key that every peer sees for itself.
    pub fn on_write(&mut self, key: &[u8], now_ms: u64) {
        self.insert(&(XxHash3_64::oneshot(key) as u32).to_be_bytes(), now_ms);
    }

    /// Notes a client's read, if `is_cached` holds for its key.
    #[inline]
    pub fn on_read(&mut self, key: &[u8], is_cached: impl FnOnce(&[u8]) -> bool) {
        if self.allowance > 0 {
            self.sample(key, is_cached);
        }
    }

    fn sample(&mut self, key: &[u8], is_cached: impl FnOnce(&[u8]) -> bool) {
        let hash = XxHash3_64::oneshot(key);
        // The time varies the mapping, or one key could hide another for good.
        let bit = (hash.wrapping_mul(2 * self.cleared_ms + 1) >> (64 - SAMPLED_BITS_LOG2)) as usize;
        let word = &mut self.sampled[bit / 64];
        let mask = 1 << (bit % 64);

        if *word & mask == 0 && is_cached(key) {
            *word |= mask;
            self.allowance -= 1;
            self.unannounced.extend_from_slice(&(hash as u32).to_be_bytes());
        }
    }

    /// True if the key has probably been read lately.
    pub fn contains(&self, key: &[u8]) -> bool {
        mutant!(EvictionIgnoresUse, return false);
        let hash = XxHash3_64::oneshot(key) as u32;
        self.current.contains(hash) || self.previous.contains(hash)
    }

    pub fn next_wake(&self) -> Option<u64> {
        (!self.unannounced.is_empty()).then_some(self.announced_ms + ANNOUNCE_MS)
    }

    /// Returns the hashes to announce, if any are due. `cache_keys` estimates the keys of the whole cluster's cache.
    #[inline]
    pub fn advance(&mut self, now_ms: u64, cache_keys: impl FnOnce() -> usize) -> Option<Bytes> {
        if now_ms >= self.refilled_ms + ANNOUNCE_MS {
            self.allowance = (self.allowance + (now_ms - self.refilled_ms) as usize * SAMPLES_PER_MS).min(SAMPLES_MAX);
            self.refilled_ms = now_ms;
        }
        if now_ms >= self.sized_ms + REPEAT_MS {
            let capacity = self.words_max * KEYS_PER_WORD;
            self.generation_keys = (cache_keys() / CACHE_SHARE).min(capacity).max(self.generation_keys_min);
            self.sized_ms = now_ms;
        }
        if now_ms >= self.cleared_ms + REPEAT_MS {
            self.sample_again(now_ms);
        }
        if now_ms >= self.rotated_ms + GENERATION_MS {
            self.rotate(now_ms);
        }

        self.next_wake().filter(|due_ms| *due_ms <= now_ms)?;
        self.announced_ms = now_ms;
        let hashes = Bytes::from(std::mem::take(&mut self.unannounced));
        self.insert(&hashes, now_ms);
        Some(hashes)
    }

    /// Adds the hashes of an announcement.
    pub fn insert(&mut self, hashes: &[u8], now_ms: u64) {
        for hash in hashes.as_chunks().0 {
            // The cache may have outgrown the filter.
            let capacity = (self.current.words.len() * KEYS_PER_WORD).max(self.generation_keys_min);
            if self.current.keys >= self.generation_keys.min(capacity) {
                self.rotate(now_ms);
            }
            self.added_keys += usize::from(self.current.insert(u32::from_be_bytes(*hash)));
        }

        // The keys in use must be announced again before others have pushed them out.
        if self.added_keys >= self.generation_keys / 4 {
            self.sample_again(now_ms);
        }
    }

    fn sample_again(&mut self, now_ms: u64) {
        self.sampled.fill(0);
        self.cleared_ms = now_ms;
        self.added_keys = 0;
    }

    fn rotate(&mut self, now_ms: u64) {
        std::mem::swap(&mut self.current, &mut self.previous);

        // The generations of a small cache are short, and clearing the largest filter for each would cost more than its reads.
        self.current.words.clear();
        self.current.words.resize(self.generation_keys.min(self.words_max), 0);
        self.current.keys = 0;
        self.rotated_ms = now_ms;
    }
}

impl Filter {
    fn contains(&self, hash: u32) -> bool {
        let (index, mask) = self.position(hash);
        self.words.get(index).is_some_and(|word| word & mask == mask)
    }

    /// Returns true if the key is new.
    fn insert(&mut self, hash: u32) -> bool {
        let (index, mask) = self.position(hash);
        let Some(word) = self.words.get_mut(index).filter(|word| **word & mask != mask) else { return false };
        *word |= mask;
        self.keys += 1;
        true
    }

    /// The index of a key's word, and its bits there.
    fn position(&self, hash: u32) -> (usize, u64) {
        let index = (u64::from(hash) * self.words.len() as u64) >> 32;
        let mask = [0, 6, 12].iter().fold(0, |mask, shift| mask | 1 << ((hash >> shift) % 64));
        (index as usize, mask)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_use_outlasts_any_number_of_keys_that_are_read_once() {
        let mut reader = RecentReads::new(128 << 20, 0);
        let mut owner = RecentReads::new(128 << 20, 0);

        for now_ms in 1_000..6_000 {
            reader.on_read(b"hot", |_| true);
            (0..10).for_each(|number| reader.on_read(format!("{now_ms}:{number}").as_bytes(), |_| true));
            if let Some(hashes) = reader.advance(now_ms, || 8_000) {
                owner.insert(&hashes, now_ms);
            }
            assert_eq!(owner.advance(now_ms, || 8_000), None);
            assert!(owner.contains(b"hot"), "at {now_ms} ms");
        }

        let remembered = (1_000..6_000).filter(|ms| owner.contains(format!("{ms}:0").as_bytes())).count();
        assert!((150..450).contains(&remembered), "{remembered} of 5,000");
    }

    #[test]
    fn steady_writes_do_not_keep_the_record_from_growing_with_the_cache() {
        let mut reads = RecentReads::new(128 << 20, 0).with_generation_keys_min(16);
        reads.advance(REPEAT_MS, || 0);
        for now_ms in REPEAT_MS..4 * REPEAT_MS {
            reads.on_write(&now_ms.to_be_bytes(), now_ms);
            reads.advance(now_ms, || 8_000);
        }
        assert!((3 * REPEAT_MS..4 * REPEAT_MS).all(|ms| reads.contains(&ms.to_be_bytes())));
    }

    #[test]
    fn the_filter_follows_the_size_of_the_cache() {
        let mut reads = RecentReads::new(1 << 30, 0);
        reads.advance(GENERATION_MS, || 4 * GENERATION_KEYS_MIN);
        assert_eq!(reads.current.words.len(), GENERATION_KEYS_MIN);

        reads.advance(GENERATION_MS + REPEAT_MS, || usize::MAX);
        let hashes = (0..20_000u32).flat_map(|number| (XxHash3_64::oneshot(&number.to_be_bytes()) as u32).to_be_bytes());
        reads.insert(&Vec::from_iter(hashes), GENERATION_MS + REPEAT_MS);
        assert_eq!(reads.current.words.len(), reads.words_max);
        assert_eq!(reads.previous.keys, GENERATION_KEYS_MIN * KEYS_PER_WORD);
    }
}
