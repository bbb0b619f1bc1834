//! A partition's explicit contexts, ordered by key.
//!
//! A replica that catches up has one for every key. The trie stores a shared prefix once, so whole copies of long keys would take
//! many times its memory. Neighbouring keys therefore form a run, and store only how they differ from its base key.

use crate::vclock::DotSet;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// A run is split when it reaches this length.
const RUN_ROWS_MAX: usize = 32;
/// A run grows by this many rows. Doubling would leave a third of the memory unused.
const GROWTH_ROWS: usize = 4;
/// Approximate memory of a row apart from its suffix and intervals, with its share of spare capacity and allocation overhead.
const ROW_BYTES: usize = 136;

#[derive(Default, Debug)]
pub(in crate::storage) struct Contexts {
    /// By base key. A run is never empty, and its keys lie between its base, inclusive, and the next.
    runs: BTreeMap<Box<[u8]>, Vec<Row>>,
    len: usize,
    bytes: usize,
    key_bytes: usize,
    /// The value of `bytes` after the last strip.
    stripped_bytes: usize,
}

#[derive(Debug)]
struct Row {
    /// The length of the prefix that the key shares with the base.
    shared: usize,
    suffix: Box<[u8]>,
    context: DotSet,
}

impl Contexts {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Approximate memory.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The total length of the whole keys.
    pub fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    /// True if enough contexts have been added since the last strip to pay for another.
    pub fn has_grown(&self) -> bool {
        self.bytes > self.stripped_bytes + self.stripped_bytes / 8
    }

    pub fn get(&self, key: &[u8]) -> Option<&DotSet> {
        let (base, rows) = self.runs.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        Some(&rows[search(base, rows, key).ok()?].context)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Vec<u8>, &DotSet)> {
        self.runs.iter().flat_map(|(base, rows)| rows.iter().map(|row| (row.key(base), &row.context)))
    }

    pub fn values(&self) -> impl Iterator<Item = &DotSet> {
        self.runs.values().flatten().map(|row| &row.context)
    }

    /// Adds or replaces the context of a key.
    pub fn insert(&mut self, key: &[u8], context: DotSet) {
        let Some((base, rows)) = self.runs.range_mut::<[u8], _>((Unbounded, Included(key))).next_back() else {
            // The key precedes all others, so it becomes the base of the first run.
            let (base, rows) = self.runs.pop_first().unwrap_or_default();
            self.bytes -= base.len();
            self.add_run(key.into(), &base, rows);
            return self.insert(key, context);
        };

        let row = Row::new(base, key, context);
        self.bytes += row.bytes();
        match search(base, rows, key) {
            Ok(at) => self.bytes -= std::mem::replace(&mut rows[at], row).bytes(),
            Err(at) => {
                if rows.len() == rows.capacity() {
                    rows.reserve_exact(GROWTH_ROWS);
                }
                rows.insert(at, row);
                self.len += 1;
                self.key_bytes += key.len();
            }
        }

        if rows.len() == RUN_ROWS_MAX {
            let upper = rows.split_off(RUN_ROWS_MAX / 2);
            shrink(rows);
            let base = base.clone();
            self.add_run(upper[0].key(&base).into(), &base, upper);
        }
    }

    /// Makes a run of rows that have had another base.
    fn add_run(&mut self, base: Box<[u8]>, former_base: &[u8], mut rows: Vec<Row>) {
        for row in &mut rows {
            self.bytes -= row.bytes();
            *row = Row::new(&base, &row.key(former_base), std::mem::take(&mut row.context));
            self.bytes += row.bytes();
        }
        self.bytes += base.len();
        self.runs.insert(base, rows);
    }

    pub fn remove(&mut self, key: &[u8]) {
        let Some((base, rows)) = self.runs.range_mut::<[u8], _>((Unbounded, Included(key))).next_back() else { return };
        let Ok(at) = search(base, rows, key) else { return };
        self.bytes -= rows.remove(at).bytes();
        self.len -= 1;
        self.key_bytes -= key.len();

        if rows.is_empty() {
            let base = base.clone();
            self.bytes -= base.len();
            self.runs.remove(&base);
        }
    }

    /// Removes the clock's dots from all contexts and drops those that become empty.
    pub fn strip(&mut self, clock: &DotSet) {
        self.runs.retain(|base, rows| {
            rows.retain_mut(|row| {
                row.context.trim(clock);
                if row.context.is_empty() {
                    self.bytes -= row.bytes();
                    self.len -= 1;
                    self.key_bytes -= row.shared + row.suffix.len();
                }
                !row.context.is_empty()
            });

            shrink(rows);
            if rows.is_empty() {
                self.bytes -= base.len();
            }
            !rows.is_empty()
        });
        self.stripped_bytes = self.bytes;
    }
}

impl Row {
    fn new(base: &[u8], key: &[u8], context: DotSet) -> Row {
        let shared = shared_prefix_len(base, key);
        Row { shared, suffix: key[shared..].into(), context }
    }

    fn key(&self, base: &[u8]) -> Vec<u8> {
        [&base[..self.shared], &self.suffix].concat()
    }

    /// Trimming the context does not change this, since it keeps its allocation.
    fn bytes(&self) -> usize {
        ROW_BYTES + self.suffix.len() + self.context.heap_bytes()
    }
}

/// The number of leading bytes that two keys have in common.
pub(crate) fn shared_prefix_len(a: &[u8], b: &[u8]) -> usize {
    const WORD: usize = 16;

    let start = WORD * a.as_chunks::<WORD>().0.iter().zip(b.as_chunks::<WORD>().0).take_while(|(a, b)| a == b).count();
    start + a[start..].iter().zip(&b[start..]).take_while(|(a, b)| a == b).count()
}

/// Of two keys that follow the base, the one that shares more with it comes first.
fn search(base: &[u8], rows: &[Row], key: &[u8]) -> Result<usize, usize> {
    let shared = shared_prefix_len(base, key);
    rows.binary_search_by_key(&(Reverse(shared), &key[shared..]), |row| (Reverse(row.shared), &row.suffix))
}

/// Frees a run's spare capacity. `shrink_to_fit` would not, since the allocator keeps a block that stays half full.
fn shrink(rows: &mut Vec<Row>) {
    if rows.capacity() > rows.len() + GROWTH_ROWS {
        let mut fitted = Vec::with_capacity(rows.len().next_multiple_of(GROWTH_ROWS));
        fitted.append(rows);
        *rows = fitted;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Dot};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    fn dots(counters: impl IntoIterator<Item = u64>) -> DotSet {
        counters.into_iter().map(|counter| Dot { actor: Actor(1), counter }).collect()
    }

    #[test]
    fn contexts_behave_like_an_ordered_map_and_give_back_all_their_memory() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut contexts = Contexts::default();
        let mut model = BTreeMap::<Vec<u8>, DotSet>::new();
        for step in 1..=20_000 {
            let key = Vec::from_iter((0..rng.random_range(1..7)).flat_map(|_| [rng.random_range(0..3u8); 7]));
            assert_eq!(contexts.get(&key), model.get(&key));
            if rng.random_ratio(2, 3) {
                let context = dots((0..rng.random_range(1..7)).map(|_| rng.random_range(1..20)));
                contexts.insert(&key, context.clone());
                model.insert(key, context);
            } else {
                contexts.remove(&key);
                model.remove(&key);
            }

            if step % 500 == 0 {
                assert!(contexts.iter().eq(model.iter().map(|(key, context)| (key.clone(), context))));
                assert_eq!((contexts.len(), contexts.key_bytes()), (model.len(), model.keys().map(Vec::len).sum()));

                let clock = dots(1..rng.random_range(10..22));
                contexts.strip(&clock);
                model.values_mut().for_each(|context| context.trim(&clock));
                model.retain(|_, context| !context.is_empty());
            }
        }

        model.keys().for_each(|key| contexts.remove(key));
        assert_eq!((contexts.len(), contexts.bytes(), contexts.runs.len()), (0, 0, 0));
    }

    #[test]
    fn a_shared_prefix_takes_little_memory_in_any_order_of_keys() {
        for stride in [1, 387, 999] {
            let mut contexts = Contexts::default();
            for number in 1..=1_000 {
                contexts.insert(format!("{:01000}", number * stride % 1_000).as_bytes(), dots([1]));
            }
            assert!(contexts.bytes() < contexts.key_bytes() / 4, "{} bytes", contexts.bytes());
        }
    }
}
