//! The requesting side of a pull: fetches the partner's differing entries, then merges the clock it had when the pull started.
//!
//! Invariant at the merge: every local live dot in that clock has been compared with the partner's state *at the time of the clock
//! or later*, and all explicit contexts that accompanied the clock have been merged. Any dot in the clock that is not live locally
//! has then been superseded.
//!
//! 1. The partner sends its root, clock (T0) and explicit contexts, read atomically. From then on the store tracks keys that
//!    receive a dot in T0 by any other route (`Store::watch`).
//! 2. Each context is merged if its key's live state matches the partner's (mutant `skip_contexts`). Otherwise the key is fetched.
//! 3. If the roots differ, a Merkle walk finds the differing keys. All are fetched, whichever side holds them.
//! 4. The tracked keys are fetched too, until none remain (mutant `late_takeover`).
//! 5. T0 is merged, never the partner's current clock (mutant `early_takeover`).
//!
//! One request is in flight at a time and is resent on timeout. Responses to any other request are ignored.

use super::walk::{self, Found};
use crate::broken::mutant;
use crate::limits::{FETCH_KEYS_MAX, PULL_ANSWER_MS, PULL_TRIES_MAX, WALK_PREFIXES_MAX, WALK_PREFIXES_OPEN_MAX};
use crate::message::{Compare, Compared, Comparing, Entries, FetchEntries, KeyContext, OperationId, Position, Walk, Walked};
use crate::ring::{MemberId, PartitionId};
use crate::storage::trie::Nibbles;
use crate::storage::{Late, Store, clock_digest};
use crate::vclock::{Seen, Start, pack, unpack};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Transfer metrics of a pull.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Figures {
    /// Keys whose entries were fetched.
    pub fetched: u64,
    /// Approximate request bytes.
    pub sent_bytes: u64,
    /// Approximate response bytes.
    pub received_bytes: u64,
}

impl Figures {
    /// Adds `other` to these totals.
    pub fn add(&mut self, other: Figures) {
        self.fetched += other.fetched;
        self.sent_bytes += other.sent_bytes;
        self.received_bytes += other.received_bytes;
    }
}

/// Pulled data to apply to the store, in order with other operations on its key.
#[derive(Clone, PartialEq, Debug)]
pub enum Taking {
    /// A context to merge if the key's live state still matches.
    Context {
        /// The key.
        key: Bytes,
        /// Expected hash of the live state.
        hash: u64,
        /// The context.
        context: Seen,
    },
    /// The partner's packed entry, with its context filled from the partner's clock.
    Entry {
        /// The key.
        key: Bytes,
        /// The entry.
        packed: Bytes,
    },
}

impl Taking {
    /// The key.
    pub fn key(&self) -> &Bytes {
        match self {
            Taking::Context { key, .. } | Taking::Entry { key, .. } => key,
        }
    }
}

/// The next action of a pull.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    /// Send this request. The number counts its keys or prefixes, for throttling.
    Ask(Comparing, u64),
    /// Wait for a response or for the disk.
    Wait,
    /// Everything has been compared; merge the clock.
    Finish,
    /// Abort with this error message.
    Fail(String),
}

/// The requesting side of a pull.
#[derive(Debug)]
pub struct Pull {
    id: OperationId,
    partition: PartitionId,
    partner: MemberId,
    start: Start,
    known: u64,
    first: Option<First>,
    /// Digest and value of the latest clock received from the partner.
    base: Option<(u64, Seen)>,
    /// Snapshot id and page number of the next contexts to request.
    page: Option<(u64, u32)>,
    open: Vec<Nibbles>,
    fetch: BTreeSet<Bytes>,
    question: Option<Question>,
    asks: u32,
    taking: usize,
    failed: Option<String>,
    figures: Figures,
}

/// The partner's first response.
#[derive(Debug)]
struct First {
    /// `None` if this clock has already been merged.
    clock: Option<Seen>,
    digest: u64,
    complete: bool,
    was_equal: bool,
}

/// The outstanding request.
#[derive(Debug)]
struct Question {
    ask: u32,
    message: Comparing,
    /// The requested prefixes, for a walk request.
    prefixes: Vec<Nibbles>,
    sent_ms: u64,
    tries: u32,
}

impl Pull {
    /// Creates a pull from generation `start` of `partner`. `known` is the digest of its last merged clock, or 0.
    pub fn new(id: OperationId, partition: PartitionId, partner: MemberId, start: Start, known: u64) -> Pull {
        Pull {
            id,
            partition,
            partner,
            start,
            known,
            first: None,
            base: None,
            page: Some((0, 0)),
            open: Vec::new(),
            fetch: BTreeSet::new(),
            question: None,
            asks: 0,
            taking: 0,
            failed: None,
            figures: Figures::default(),
        }
    }

    /// The partition being pulled.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The owner being pulled from.
    pub fn partner(&self) -> MemberId {
        self.partner
    }

    /// The partner's generation. The pull is invalid for any other (mutant `stale_takeover`).
    pub fn start(&self) -> Start {
        self.start
    }

    /// Transfer metrics so far.
    pub fn figures(&self) -> Figures {
        self.figures
    }

    /// True if a request is outstanding.
    pub fn is_asking(&self) -> bool {
        self.question.is_some()
    }

    /// True if roots and clocks were equal at the beginning.
    pub fn was_equal(&self) -> bool {
        self.first.as_ref().is_some_and(|first| first.was_equal)
    }

    /// True if the partner reported no data loss.
    pub fn partner_is_complete(&self) -> bool {
        self.first.as_ref().is_some_and(|first| first.complete)
    }

    /// Digest of the clock to be merged; 0 before the first response.
    pub fn digest(&self) -> u64 {
        self.first.as_ref().map_or(0, |first| first.digest)
    }

    /// Returns the next action.
    pub fn next(&mut self, now_ms: u64, store: &mut Store) -> Next {
        if self.question.is_some() || self.taking > 0 {
            return Next::Wait;
        }
        if let Some((snapshot, page)) = self.page {
            let (pull, partition, known) = (self.id, self.partition.0, self.known);
            let compare = Compare { pull, partition, known, snapshot, page };
            return self.ask(now_ms, Comparing::Compare(compare), Vec::new(), 1);
        }
        if self.open.len() > WALK_PREFIXES_OPEN_MAX {
            return Next::Fail("the remote peer reported an impossible number of differences".into());
        }
        // Skip the tracked keys after a failure: a key that cannot be read or applied would be refetched forever.
        if self.fetch.is_empty() && self.open.is_empty() && self.failed.is_none() {
            let mut late = store.late(self.id.0);
            mutant!(LateTakeover, late = None);
            match late {
                Some(Late::TooMany) => {
                    store.settle_all_late(self.id.0);
                    self.open.push(Nibbles::default());
                }
                Some(Late::Keys(keys)) => self.fetch.extend(keys.iter().take(FETCH_KEYS_MAX).cloned()),
                None => {}
            }
        }
        if self.fetch.len() >= FETCH_KEYS_MAX || self.open.is_empty() && !self.fetch.is_empty() {
            let keys: Vec<Bytes> = (0..FETCH_KEYS_MAX).map_while(|_| self.fetch.pop_first()).collect();
            let (pull, ask, partition) = (self.id, self.asks + 1, self.partition.0);
            let known = self.base.as_ref().map_or(0, |base| base.0);
            let count = keys.len() as u64;
            let fetch = FetchEntries { pull, ask, partition, known, keys };
            return self.ask(now_ms, Comparing::FetchEntries(fetch), Vec::new(), count);
        }
        if !self.open.is_empty() {
            let mut prefixes = self.open.split_off(self.open.len().saturating_sub(WALK_PREFIXES_MAX));
            prefixes.sort_unstable();
            prefixes.dedup();
            let (pull, ask, partition, count) = (self.id, self.asks + 1, self.partition.0, prefixes.len() as u64);
            let walk = Walk { pull, ask, partition, prefixes: prefixes.iter().map(walk::prefix_of).collect() };
            return self.ask(now_ms, Comparing::Walk(walk), prefixes, count);
        }
        match self.failed.take() {
            Some(reason) => Next::Fail(reason),
            None => Next::Finish,
        }
    }

    fn ask(&mut self, now_ms: u64, message: Comparing, prefixes: Vec<Nibbles>, count: u64) -> Next {
        self.asks += 1;
        self.figures.sent_bytes += message.bytes_about();
        self.question = Some(Question { ask: self.asks, message: message.clone(), prefixes, sent_ms: now_ms, tries: 1 });
        Next::Ask(message, count)
    }

    /// When the outstanding request times out (monotonic milliseconds).
    pub fn due_ms(&self) -> Option<u64> {
        self.question.as_ref().map(|question| question.sent_ms + (PULL_ANSWER_MS << (question.tries - 1)))
    }

    /// Resends the request if it has timed out. Fails after `PULL_TRIES_MAX` attempts.
    pub fn ask_again(&mut self, now_ms: u64) -> Next {
        match (self.due_ms(), &mut self.question) {
            (Some(due_ms), Some(question)) if now_ms >= due_ms => {
                if question.tries >= PULL_TRIES_MAX {
                    return Next::Fail("the request timed out".into());
                }
                question.tries += 1;
                question.sent_ms = now_ms;
                self.figures.sent_bytes += question.message.bytes_about();
                Next::Ask(question.message.clone(), 0)
            }
            _ => Next::Wait,
        }
    }

    /// Handles a response and returns the data to apply. An error message ends the pull.
    pub fn on_answer(&mut self, answer: Comparing, store: &mut Store) -> Result<Vec<Taking>, String> {
        self.figures.received_bytes += answer.bytes_about();
        let Some(question) = self.question.take() else { return Ok(Vec::new()) };
        match (answer, &question.message) {
            (Comparing::Declined(declined), _) => Err(declined.reason),
            (Comparing::Compared(compared), Comparing::Compare(compare)) if compared.page == compare.page => {
                Ok(self.on_compared(compared, store))
            }
            (Comparing::Walked(walked), Comparing::Walk(_)) if walked.ask == question.ask => {
                self.on_walked(walked, question.prefixes, store)?;
                Ok(Vec::new())
            }
            (Comparing::Entries(entries), Comparing::FetchEntries(fetch)) if entries.ask == question.ask => {
                self.on_entries(entries, &fetch.keys)
            }
            _ => {
                // A late or duplicate response. Keep waiting.
                self.question = Some(question);
                Ok(Vec::new())
            }
        }
    }

    fn on_compared(&mut self, compared: Compared, store: &mut Store) -> Vec<Taking> {
        let Compared { page, count, sum, digest, clock, contexts, snapshot, complete, .. } = compared;
        self.page = (snapshot != 0).then_some((snapshot, page + 1));
        if page == 0 {
            let root = store.root(self.partition);
            let mut is_equal = root.count == count && root.sum == sum;
            mutant!(CountsAlone, is_equal = root.count == count);
            let was_equal = is_equal && clock_digest(store.clock(self.partition)) == digest;
            if let Some(clock) = &clock {
                store.watch(self.id.0, self.partition, clock);
                mutant!(EarlyTakeover, store.take_clock(self.partition, clock));
            }
            if !is_equal {
                self.open.push(Nibbles::default());
            }
            self.base = clock.clone().map(|clock| (digest, clock));
            self.first = Some(First { clock, digest, complete, was_equal });
        }
        let takings: Vec<Taking> = contexts.into_iter().filter_map(|context| self.on_context(context, store)).collect();
        self.taking += takings.len();
        takings
    }

    fn on_context(&mut self, context: KeyContext, store: &Store) -> Option<Taking> {
        let KeyContext { key, hash, context } = context;
        if store.state_hash(self.partition, &key) != hash {
            self.fetch.insert(key);
            return None;
        }
        mutant!(SkipContexts, return None);
        if store.has_seen_of(self.partition, &key, &context) {
            return None;
        }
        Some(Taking::Context { key, hash, context })
    }

    fn on_walked(&mut self, walked: Walked, prefixes: Vec<Nibbles>, store: &Store) -> Result<(), String> {
        let answered = walked.steps.len();
        if answered == 0 || answered > prefixes.len() {
            return Err(format!("requested {} prefixes, received {answered}", prefixes.len()));
        }
        let mut found = Found::default();
        for (prefix, step) in prefixes.iter().zip(&walked.steps) {
            walk::compare(store, self.partition, prefix, step, &mut found).map_err(|error| error.to_string())?;
        }
        self.open.extend(prefixes.into_iter().skip(answered));
        self.open.extend(found.below);
        self.fetch.extend(found.keys);
        Ok(())
    }

    fn on_entries(&mut self, entries: Entries, keys: &[Bytes]) -> Result<Vec<Taking>, String> {
        let Entries { digest, clock, entries, unreadable, .. } = entries;
        if let Some(clock) = clock {
            if clock_digest(&clock) != digest {
                return Err("the received clock does not match its digest".into());
            }
            self.base = Some((digest, clock));
        }
        let Some((_, clock)) = self.base.as_ref().filter(|base| base.0 == digest) else {
            return Err("received entries without their partition clock".into());
        };
        if entries.is_empty() && unreadable.is_empty() {
            return Err("the response contains none of the requested keys".into());
        }
        let mut missing: BTreeSet<&Bytes> = keys.iter().collect();
        let mut takings = Vec::with_capacity(entries.len());
        for (place, packed) in entries {
            let Some(key) = keys.get(usize::from(place)) else { return Err("received an unrequested entry".into()) };
            let mut entry = unpack(&packed).map_err(|error| format!("cannot decode a received entry: {error}"))?;
            entry.fill(clock);
            mutant!(EntriesUnfilled, entry = unpack(&packed).expect("decoded above"));
            if missing.remove(key) {
                takings.push(Taking::Entry { key: key.clone(), packed: pack(&entry) });
            }
        }
        for place in unreadable {
            if let Some(key) = keys.get(usize::from(place)) {
                missing.remove(key);
                self.failed = Some("the remote peer cannot read some of its keys".into());
            }
        }
        self.fetch.extend(missing.into_iter().cloned());
        self.taking += takings.len();
        Ok(takings)
    }

    /// Records that pulled data was applied.
    pub fn on_taken(&mut self, taking: &Taking, store: &mut Store) {
        self.taking = self.taking.saturating_sub(1);
        if let Taking::Entry { key, .. } = taking {
            self.figures.fetched += 1;
            store.settle_late(self.id.0, key);
        }
    }

    /// Fetches a key whose live state changed before its context could be merged.
    pub fn on_changed(&mut self, key: Bytes) {
        self.taking = self.taking.saturating_sub(1);
        self.fetch.insert(key);
    }

    /// Records that pulled data could not be applied. The pull continues with the other keys, then fails.
    pub fn on_refused(&mut self, reason: String) {
        self.taking = self.taking.saturating_sub(1);
        self.failed = Some(reason);
    }

    /// Merges the partner's clock. Returns the LSN that must be durable before the pull is relied on. Call only after `next`
    /// returned `Next::Finish`.
    pub fn finish(&self, store: &mut Store) -> Position {
        store.unwatch(self.id.0);
        match self.first.as_ref().and_then(|first| first.clock.as_ref()) {
            Some(clock) => store.take_clock(self.partition, clock),
            None => store.appended(),
        }
    }
}
