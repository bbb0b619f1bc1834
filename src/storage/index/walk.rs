//! Walks over keys that are too many for one step of the core.

use super::expiry::Expiry;
use super::{Index, location_of};
use crate::ring::PartitionId;
use crate::storage::log::location::Location;
use crate::storage::trie::{Slot, Trie};
use bytes::Bytes;
use std::ops::ControlFlow;

/// A position in a trie, which may change between steps. Every key that exists throughout is visited once.
#[derive(Debug, Default)]
pub(crate) struct KeyWalk {
    after: Option<Vec<u8>>,
}

impl KeyWalk {
    /// Visits the next keys, and subtracts their number from `budget`. Returns true at the end of the trie.
    pub(in crate::storage) fn advance(&mut self, trie: &Trie, budget: &mut usize, mut visit: impl FnMut(&[u8], Slot)) -> bool {
        let mut scan = trie.scan(&[], self.after.as_deref());
        while *budget > 0 {
            let Some((key, slot)) = scan.next_key() else { return true };
            visit(key, slot);
            *budget -= 1;
            if *budget == 0 {
                self.after = Some(key.to_vec());
            }
        }
        false
    }

    /// Like `advance`, but visits only the keys whose first expiry is at most `by_ms`; see [`Trie::search_expiring`].
    pub(in crate::storage) fn advance_expiring(
        &mut self,
        trie: &mut Trie,
        by_ms: u64,
        is_wanted: impl Fn(&[u8]) -> bool,
        budget: &mut usize,
        mut visit: impl FnMut(&[u8], Expiry),
    ) -> bool {
        trie.search_expiring(self.after.clone().as_deref(), by_ms, is_wanted, budget, |key, expiry| {
            key.clone_into(self.after.get_or_insert_default());
            visit(key, expiry);
            ControlFlow::Continue(())
        })
    }
}

/// A search of the whole index for the keys with records at certain locations.
#[derive(Debug, Default)]
pub(in crate::storage) struct KeySearch {
    partition: u16,
    walk: KeyWalk,
    found: Vec<(PartitionId, Bytes)>,
}

impl KeySearch {
    /// Once all partitions have been searched, returns the keys whose entry or hint matched. They must stay loaded until then.
    pub fn advance(
        &mut self,
        index: &Index,
        budget: &mut usize,
        is_match: impl Fn(Location) -> bool,
    ) -> Option<Vec<(PartitionId, Bytes)>> {
        while let Some(state) = index.partitions().get(usize::from(self.partition)) {
            let visit = |key: &[u8], slot| {
                if is_match(location_of(slot)) {
                    self.found.push((PartitionId(self.partition), Bytes::copy_from_slice(key)));
                }
            };
            if !self.walk.advance(state.trie(), budget, visit) {
                return None;
            }

            self.partition += 1;
            self.walk = KeyWalk::default();
        }

        let hints = index.hints().iter().filter(|(_, hint)| is_match(hint.location));
        Some(hints.map(|(hint_key, _)| hint_key.clone()).chain(self.found.drain(..)).collect())
    }
}
