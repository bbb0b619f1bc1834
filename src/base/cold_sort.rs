//! Stable sorts for reports and upkeep, which share one copy of the algorithm.
//!
//! The standard library's sorts are compiled again for each closure, to about 6 kB of code. These cost an allocation, and an
//! indirect call for each comparison, so code that serves requests uses the standard ones.

use std::cmp::Ordering;

/// Like [`slice::sort_by`].
pub(crate) fn by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let sources = sorted_indexes(items.len(), &|a, b| compare(&items[a], &items[b]));
    permute(sources, &mut |a, b| items.swap(a, b));
}

/// Like [`slice::sort_by_key`].
pub(crate) fn by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    by(items, |a, b| key(a).cmp(&key(b)));
}

/// Sorts by the length of a name and then by the name, so that `peer-2` comes before `peer-10`.
pub(crate) fn by_peer_name<T>(items: &mut [T], name: impl Fn(&T) -> &str) {
    by(items, |a, b| (name(a).len(), name(a)).cmp(&(name(b).len(), name(b))));
}

fn sorted_indexes(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..count);
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the item at `sources[position]` to each `position`, by following the cycles of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut position = start;
        loop {
            // A finished position becomes its own source, so that no cycle is followed twice.
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_sequence_is_sorted_as_by_the_standard_stable_sort() {
        for length in 0..=5_u32 {
            for digits in 0..length.pow(length) {
                let mut items = Vec::from_iter((0..length).map(|index| (digits / length.pow(index) % length, index)));
                let mut expected = items.clone();

                expected.sort_by_key(|(key, _)| *key);
                by_key(&mut items, |(key, _)| *key);
                assert_eq!(items, expected);
            }
        }
    }

    #[test]
    fn peers_are_sorted_by_their_numbers() {
        let mut names = ["peer-10", "peer-2", "peer-1"];
        by_peer_name(&mut names, |name| name);
        assert_eq!(names, ["peer-1", "peer-2", "peer-10"]);
    }
}
