//! What a peer holds of one partition: its trie, its clock, and the few contexts that the clock has not swallowed yet.

use super::Expiry;
use super::standing::Standing;
use super::trie::{Summary, Trie};
use crate::broken::{Rule, is_broken};
use crate::message::Position;
use crate::vclock::{Actor, Dot, Interval, Seen, Start};
use bytes::Bytes;
use std::collections::BTreeMap;

/// One partition of a store. Nothing in here is shared with another partition.
#[derive(Debug, Default)]
pub(super) struct Partition {
    /// The live keys; none while they are unloaded.
    trie: Trie,
    /// While they are in their image alone: number and sum, and the memory that stays theirs (bytes).
    unloaded: Option<(Summary, usize)>,
    /// Somebody has asked for its keys since that was last looked at.
    pub is_used: bool,
    /// Every dot that has been seen here.
    pub clock: Seen,
    /// Where the clock that was last taken over from another owner stands in the log. What an entry shows as seen and gone may come from it.
    pub clock_at: Position,
    /// Keys with an explicit context: what they have seen that the clock has not. Live keys and deleted ones alike.
    pub contexts: BTreeMap<Bytes, Seen>,
    /// What they took when they were stripped last, and all that have come since (bytes, about).
    context_bytes: usize,
    /// Keys with versions that expire. None of them is missing, and most stores have none.
    pub expiries: BTreeMap<Bytes, Expiry>,
    /// How whole it is.
    pub standing: Standing,
    /// Dots issued in this start. Never set back within it (rule `drop_counter`).
    issued: u32,
    /// How many of them were issued before this copy of the partition began.
    issued_before: u32,
}

impl Partition {
    /// The live keys. Requires: they are loaded (`Store::ensure_loaded`).
    #[inline]
    pub fn trie(&self) -> &Trie {
        self.loaded().expect(LOADED)
    }

    /// The same, to be changed.
    #[inline]
    pub fn trie_mut(&mut self) -> &mut Trie {
        assert!(self.is_loaded(), "{LOADED}");
        &mut self.trie
    }

    /// The live keys, if they are in memory.
    #[inline]
    pub fn loaded(&self) -> Option<&Trie> {
        self.is_loaded().then_some(&self.trie)
    }

    /// What there is of them in memory: nothing while they are unloaded. For who only looks ahead.
    #[inline]
    pub fn at_hand(&self) -> &Trie {
        &self.trie
    }

    /// True if its keys are in memory.
    #[inline]
    pub fn is_loaded(&self) -> bool {
        self.unloaded.is_none()
    }

    /// Number and sum of its live keys, in memory or not.
    pub fn summary(&self) -> Summary {
        self.unloaded.map_or_else(|| Summary { count: self.trie.len(), sum: self.trie.sum() }, |(summary, _)| summary)
    }

    /// Lets its keys go from memory. Requires: its image has all of them.
    pub fn unload(&mut self) {
        self.unloaded = Some((self.summary(), self.trie.bytes()));
        self.replace_trie(Trie::new());
    }

    /// Takes its keys back. False if they are others than those that went.
    pub fn load(&mut self, trie: Trie) -> bool {
        let is_same = self.unloaded.is_some() && self.summary() == trie.summary(&[]);
        if is_same {
            self.unloaded = None;
            self.replace_trie(trie);
        }
        is_same
    }

    /// Puts a trie in the place of the one that is there: no place in that holds in this one.
    pub fn replace_trie(&mut self, mut trie: Trie) {
        trie.succeed(&self.trie);
        self.trie = trie;
    }

    /// Takes the place of another one of which nothing is held.
    pub fn succeed(&mut self, before: &Partition) {
        self.trie.succeed(&before.trie);
    }

    /// Issues a run of `count` dots and returns the first; they enter the clock with their versions. Requires that many to be left.
    pub fn mint(&mut self, actor: Actor, start: Start, count: u32) -> Dot {
        if is_broken(Rule::DotsWrap) && count > self.dots_left() {
            self.issued = 0;
        }
        assert!(count <= self.dots_left(), "the coordinator checks that enough dots are left");
        let first = self.issued + 1;
        self.issued += count;
        Dot { actor, counter: start.base() | u64::from(first) }
    }

    /// Dots that this start can still issue.
    pub fn dots_left(&self) -> u32 {
        ISSUED_MAX - self.issued
    }

    /// Skips dots until at most `left` remain.
    pub fn skip_dots(&mut self, left: u32) {
        self.issued = self.issued.max(ISSUED_MAX.saturating_sub(left));
    }

    /// The last dot that was issued in this start before this copy of the partition began: what came after it this copy has seen all of.
    pub fn began_behind(&self, actor: Actor, start: Start) -> Dot {
        Dot { actor, counter: start.base() | u64::from(self.issued_before) }
    }

    /// Counters go on from where the clock says. Right only for a store that forgets nothing: this is what breaks the rule `no_start`.
    pub fn go_on(&mut self, actor: Actor, start: Start) {
        let own = self.clock.intervals(actor).iter().filter(|interval| interval.last > start.base());
        self.issued = own.map(|interval| (interval.last - start.base()) as u32).max().unwrap_or(0);
    }

    /// Forgets everything but how many dots were issued: they may live on elsewhere, and a dot names one value.
    pub fn clear(&mut self) {
        let issued = if is_broken(Rule::DropCounter) { 0 } else { self.issued };
        let mut trie = Trie::new();
        trie.succeed(&self.trie);
        *self = Partition { trie, issued, issued_before: issued, ..Partition::default() };
    }

    /// Replaces the explicit context of a key.
    pub fn set_context(&mut self, key: &Bytes, context: Seen) {
        if !context.is_empty() {
            // A copy: the key may be a slice of a large buffer.
            self.context_bytes += context_bytes(key, &context);
            self.contexts.insert(Bytes::copy_from_slice(key), context);
        } else if !self.contexts.is_empty() {
            self.contexts.remove(key);
        }
    }

    /// Drops from all contexts what the clock has seen meanwhile, and forgets the empty ones.
    pub fn strip_contexts(&mut self) {
        let (clock, mut bytes) = (&self.clock, 0);
        self.contexts.retain(|key, context| {
            context.subtract(clock);
            bytes += context_bytes(key, context);
            !context.is_empty()
        });
        self.context_bytes = bytes;
    }

    /// Memory taken by keys, versions and contexts (bytes, about). Expiries are counted in `Tables`. Unloaded keys count as well: else new ones would take
    /// their room, and they could not come back.
    pub fn bytes(&self) -> usize {
        self.unloaded.map_or_else(|| self.trie.bytes(), |(_, bytes)| bytes) + self.context_bytes
    }

    /// The same of keys and versions alone, as far as they are in memory.
    pub fn trie_bytes(&self) -> usize {
        self.trie.bytes()
    }
}

/// One below the maximum, so that the first dot of an empty run still belongs to this start.
const ISSUED_MAX: u32 = u32::MAX - 1;

const LOADED: &str = "the keys of a partition are loaded before anybody looks for one";

/// What the explicit context of a key takes, its place in the map and its allocations included.
fn context_bytes(key: &[u8], context: &Seen) -> usize {
    const PLACE_BYTES: usize = 256;
    PLACE_BYTES + key.len() + context.interval_count() * size_of::<Interval>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_run_on_within_a_start() {
        let (mut partition, actor) = (Partition::default(), Actor(7));
        let first = partition.mint(actor, Start(5), 3);
        assert_eq!(first.counter, Start(5).base() + 1);
        assert_eq!(partition.mint(actor, Start(5), 1).counter, Start(5).base() + 4);
    }

    #[test]
    fn what_is_dropped_is_forgotten_and_its_dots_are_not_issued_again() {
        let (mut partition, actor) = (Partition::default(), Actor(7));
        let first = partition.mint(actor, Start(5), 3);
        partition.clock.insert(first);
        partition.clear();
        assert!(partition.clock.is_empty());
        assert_eq!(partition.mint(actor, Start(5), 1).counter, Start(5).base() + 4);
    }
}
