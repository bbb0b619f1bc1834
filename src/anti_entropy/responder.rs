//! The responding side of a pull. Responses are independent of each other, except that explicit contexts must be read atomically
//! with the clock. Contexts that do not fit in one response are therefore paged from a snapshot.

use super::walk;
use crate::limits::{ANSWERS_MAX, CONTEXT_PAGE_BYTES, FETCH_ANSWER_BYTES, FETCH_KEYS_MAX, SNAPSHOT_KEPT_MS, SNAPSHOTS_MAX};
use crate::message::{Compare, Compared, Comparing, Declined, Entries, FetchEntries, KeyContext, OperationId, Walk, Walked};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Store, clock_digest};
use crate::vclock::{Entry, Seen, pack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// State held for peers that are pulling from this one.
#[derive(Default, Debug)]
pub struct Serving {
    snapshots: BTreeMap<u64, Snapshot>,
    snapshots_made: u64,
    answers: BTreeMap<u64, Answer>,
    answers_made: u64,
}

/// A point-in-time copy of a partition's explicit contexts.
#[derive(Debug)]
struct Snapshot {
    owner: MemberId,
    first: Compared,
    pages: Vec<Vec<KeyContext>>,
    used_ms: u64,
}

/// An `Entries` response that is being assembled.
#[derive(Debug)]
struct Answer {
    to: MemberId,
    pull: OperationId,
    ask: u32,
    clock: Seen,
    digest: u64,
    is_known: bool,
    entries: Vec<(u16, Bytes)>,
    bytes: usize,
    unreadable: Vec<u16>,
    waiting: usize,
}

impl Serving {
    /// Responds with a partition's root, clock and contexts, read atomically, or with a further page of those contexts. `complete`
    /// is true if this store has lost no data in the partition.
    pub fn compare(&mut self, now_ms: u64, from: MemberId, ask: &Compare, complete: bool, store: &mut Store) -> Comparing {
        self.snapshots.retain(|_, snapshot| snapshot.used_ms + SNAPSHOT_KEPT_MS > now_ms);
        let declined = |reason: &str| Comparing::Declined(Declined { pull: ask.pull, reason: reason.into() });
        if ask.snapshot != 0 {
            let Some(snapshot) = self.snapshots.get_mut(&ask.snapshot).filter(|snapshot| snapshot.owner == from) else {
                return declined("the contexts of this exchange are no longer available");
            };
            let page = ask.page as usize;
            let Some(contexts) = page.checked_sub(1).and_then(|at| snapshot.pages.get(at)).cloned() else {
                return declined("there is no such page of contexts");
            };
            snapshot.used_ms = now_ms;
            // Keep the snapshot after its last page, because the response may be lost.
            let next = if page == snapshot.pages.len() { 0 } else { ask.snapshot };
            let first = &snapshot.first;
            return Comparing::Compared(Compared { page: ask.page, contexts, snapshot: next, ..first.clone() });
        }
        let partition = PartitionId(ask.partition);
        let mut pages = pages(store.explicit_contexts(partition));
        for context in pages.iter_mut().flatten() {
            context.hash = store.state_hash(partition, &context.key);
        }
        let (root, clock) = (store.root(partition), store.clock(partition).clone());
        let digest = clock_digest(&clock);
        let mut first = Compared {
            pull: ask.pull,
            page: 0,
            count: root.count,
            sum: root.sum,
            digest,
            clock: None,
            contexts: Vec::new(),
            snapshot: 0,
            complete,
        };
        let mut rest = pages.split_off(pages.len().min(1));
        if !rest.is_empty() {
            if self.snapshots.len() >= SNAPSHOTS_MAX {
                return declined("too many exchanges with large context lists are in progress");
            }
            self.snapshots_made += 1;
            rest.iter_mut().for_each(Vec::shrink_to_fit);
            let kept = Snapshot { owner: from, first: first.clone(), pages: rest, used_ms: now_ms };
            self.snapshots.insert(self.snapshots_made, kept);
            first.snapshot = self.snapshots_made;
        }
        first.contexts = pages.pop().unwrap_or_default();
        first.clock = (digest != ask.known).then_some(clock);
        Comparing::Compared(first)
    }

    /// Responds with the hashes or keys under the requested prefixes.
    pub fn walk(ask: &Walk, store: &Store) -> Comparing {
        match walk::answer(store, PartitionId(ask.partition), &ask.prefixes) {
            Some(steps) => Comparing::Walked(Walked { pull: ask.pull, ask: ask.ask, steps }),
            None => Comparing::Declined(Declined { pull: ask.pull, reason: "invalid prefix".into() }),
        }
    }

    /// Starts assembling an `Entries` response. Returns its id and the keys to read, or an error message if too many are pending.
    pub fn begin_entries(&mut self, from: MemberId, ask: FetchEntries, store: &Store) -> Result<(u64, Vec<Bytes>), String> {
        if self.answers.len() >= ANSWERS_MAX {
            return Err("too many exchanges are waiting for disk I/O".into());
        }
        let clock = store.clock(PartitionId(ask.partition)).clone();
        let digest = clock_digest(&clock);
        let mut keys = ask.keys;
        keys.truncate(FETCH_KEYS_MAX);
        self.answers_made += 1;
        let answer = Answer {
            to: from,
            pull: ask.pull,
            ask: ask.ask,
            clock,
            digest,
            is_known: digest == ask.known,
            entries: Vec::new(),
            bytes: 0,
            unreadable: Vec::new(),
            waiting: keys.len(),
        };
        self.answers.insert(self.answers_made, answer);
        Ok((self.answers_made, keys))
    }

    /// The clock from which the requester will fill the contexts in this response.
    pub fn clock_of(&self, answer: u64) -> Option<&Seen> {
        self.answers.get(&answer).map(|answer| &answer.clock)
    }

    /// Adds an entry to a response. `None` marks it as unreadable.
    pub fn add_entry(&mut self, answer: u64, place: u16, entry: Option<&Entry>) {
        let Some(answer) = self.answers.get_mut(&answer) else { return };
        answer.waiting = answer.waiting.saturating_sub(1);
        let Some(entry) = entry else {
            answer.unreadable.push(place);
            return;
        };
        // Entries that do not fit are requested again. The first is always included.
        if answer.bytes < FETCH_ANSWER_BYTES {
            let packed = pack(entry);
            if answer.entries.is_empty() || answer.bytes + packed.len() <= FETCH_ANSWER_BYTES {
                answer.bytes += packed.len();
                answer.entries.push((place, packed));
            }
        }
    }

    /// Returns the recipient and the response once all entries have been read.
    pub fn take_entries(&mut self, answer: u64) -> Option<(MemberId, Comparing)> {
        if self.answers.get(&answer)?.waiting > 0 {
            return None;
        }
        let Answer { to, pull, ask, clock, digest, is_known, mut entries, unreadable, .. } = self.answers.remove(&answer)?;
        entries.sort_by_key(|entry| entry.0);
        let clock = (!is_known).then_some(clock);
        Some((to, Comparing::Entries(Entries { pull, ask, digest, clock, entries, unreadable })))
    }

    /// Drops the snapshots of a member that went down.
    pub fn forget(&mut self, member: MemberId) {
        self.snapshots.retain(|_, snapshot| snapshot.owner != member);
    }
}

/// Splits contexts into pages of one response each. The caller fills in the hashes.
fn pages(contexts: &BTreeMap<Bytes, Seen>) -> Vec<Vec<KeyContext>> {
    let mut pages: Vec<Vec<KeyContext>> = Vec::new();
    let mut bytes = usize::MAX;
    for (key, context) in contexts {
        let context = KeyContext { key: key.clone(), hash: 0, context: context.clone() };
        let size = context.bytes_about();
        if bytes.saturating_add(size) > CONTEXT_PAGE_BYTES {
            pages.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        pages.last_mut().expect("the first context starts a page").push(context);
    }
    pages
}
