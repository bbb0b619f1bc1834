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

use super::response_bytes_max;
use super::walk::{self, Differences};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    CONTEXT_PAGE_BYTES, FETCH_KEYS_MAX, FETCH_RESPONSE_BYTES, PULL_TIMEOUT_MS, PULL_TRIES_MAX, WALK_DIFFERENCES_BYTES,
    WALK_PREFIXES_MAX, WALK_PREFIXES_OPEN_MAX,
};
use crate::message::{Compare, Compared, Entries, ExchangeMessage, FetchEntries, KeyContext, Lsn, OperationId, Walk, Walked};
use crate::ring::{MemberId, PartitionId};
use crate::storage::trie::Nibbles;
use crate::storage::{LateArrivals, Store, clock_digest};
use crate::vclock::{DotSet, Generation, PackError, pack, unpack};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Transfer metrics of a pull.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PullMetrics {
    /// Keys whose entries were fetched.
    pub fetched: u64,
    /// Approximate request bytes.
    pub sent_bytes: u64,
    /// Approximate response bytes.
    pub received_bytes: u64,
}

/// Why a partner's response ends the pull.
#[derive(Debug, thiserror::Error)]
enum BadResponse {
    #[error("requested {requested} prefixes, received {answered}")]
    PrefixCount { requested: usize, answered: usize },
    #[error(transparent)]
    Walk(#[from] walk::InvalidResponse),
    #[error("the received clock does not match its digest")]
    ClockMismatch,
    #[error("received entries without their partition clock")]
    NoClock,
    #[error("the response contains none of the requested keys")]
    NoKeys,
    #[error("received an unrequested entry")]
    UnrequestedEntry,
    #[error("cannot decode a received entry: {0}")]
    Entry(#[from] PackError),
}

impl PullMetrics {
    /// Adds `other` to these totals.
    pub fn add(&mut self, other: PullMetrics) {
        self.fetched += other.fetched;
        self.sent_bytes += other.sent_bytes;
        self.received_bytes += other.received_bytes;
    }
}

/// Pulled data to apply to the store, in order with other operations on its key.
#[derive(Clone, PartialEq, Debug)]
pub enum PulledItem {
    /// A context to merge if the key's live state still matches.
    Context {
        /// The key.
        key: Bytes,
        /// Expected hash of the live state.
        hash: u64,
        /// The context.
        context: DotSet,
    },
    /// The partner's packed entry, with its context filled from the partner's clock.
    Entry {
        /// The key.
        key: Bytes,
        /// The entry.
        packed: Bytes,
    },
}

impl PulledItem {
    /// The key.
    pub fn key(&self) -> &Bytes {
        match self {
            PulledItem::Context { key, .. } | PulledItem::Entry { key, .. } => key,
        }
    }
}

/// The next action of a pull.
#[derive(Clone, PartialEq, Debug)]
pub enum PullAction {
    /// Send this request. The number counts its keys or prefixes, for throttling.
    Ask(ExchangeMessage, u64),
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
    generation: Generation,
    known_digest: u64,
    /// How many times the usual number of keys it requests at once.
    window_factor: usize,
    /// True if even the usual number of keys did not fit the last response, so that more would be requested in vain.
    has_large_entries: bool,
    first: Option<FirstResponse>,
    /// Digest and value of the latest clock received from the partner.
    partner_clock: Option<(u64, DotSet)>,
    /// Snapshot id and page number of the next contexts to request.
    page: Option<(u64, u32)>,
    pending_prefixes: Vec<Nibbles>,
    /// The most prefixes in the next walk request. Fewer if the last response has shown more differences than fit in memory.
    prefixes_max: usize,
    pending_keys: BTreeSet<Bytes>,
    request: Option<PendingRequest>,
    request_count: u32,
    pending_applies: usize,
    failure: Option<String>,
    metrics: PullMetrics,
}

/// The partner's first response.
#[derive(Debug)]
struct FirstResponse {
    /// `None` if this clock has already been merged.
    clock: Option<DotSet>,
    digest: u64,
    complete: bool,
    was_equal: bool,
}

/// The outstanding request.
#[derive(Debug)]
struct PendingRequest {
    request_id: u32,
    message: ExchangeMessage,
    /// The requested prefixes, for a walk request.
    prefixes: Vec<Nibbles>,
    sent_ms: u64,
    attempts: u32,
    /// The number of keys or prefixes.
    items: u64,
}

impl Pull {
    /// Creates a pull from this generation of `partner`. `known_digest` is the digest of its last merged clock, or 0.
    pub fn new(id: OperationId, partition: PartitionId, partner: MemberId, generation: Generation, known_digest: u64) -> Pull {
        Pull {
            id,
            partition,
            partner,
            generation,
            known_digest,
            window_factor: 1,
            has_large_entries: false,
            first: None,
            partner_clock: None,
            page: Some((0, 0)),
            pending_prefixes: Vec::new(),
            prefixes_max: WALK_PREFIXES_MAX,
            pending_keys: BTreeSet::new(),
            request: None,
            request_count: 0,
            pending_applies: 0,
            failure: None,
            metrics: PullMetrics::default(),
        }
    }

    /// Adapts the pull to a partner whose round trip has this window factor.
    pub(crate) fn with_window_factor(self, window_factor: usize) -> Pull {
        Pull { window_factor, ..self }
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
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Transfer metrics so far.
    pub fn metrics(&self) -> PullMetrics {
        self.metrics
    }

    /// The share of the window that the outstanding request takes, in bytes. More small requests would only crowd a nearby partner.
    pub(super) fn window_bytes(&self) -> usize {
        match self.request.as_ref().map(|request| &request.message) {
            None => 0,
            Some(ExchangeMessage::FetchEntries(fetch)) => response_bytes_max(fetch.keys.len()),
            Some(_) => (FETCH_RESPONSE_BYTES / self.window_factor).max(CONTEXT_PAGE_BYTES),
        }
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
    pub fn next(&mut self, now_ms: u64, store: &mut Store) -> PullAction {
        if self.request.is_some() || self.pending_applies > 0 {
            return PullAction::Wait;
        }
        if let Some((snapshot, page)) = self.page {
            let pull = self.id;
            let partition = self.partition.0;
            let known_digest = self.known_digest;
            let compare = Compare { pull, partition, known: known_digest, snapshot, page };
            return self.send(now_ms, ExchangeMessage::Compare(compare), Vec::new(), 1);
        }
        if self.pending_prefixes.len() > WALK_PREFIXES_OPEN_MAX {
            return PullAction::Fail("the remote peer reported an impossible number of differences".into());
        }
        let keys_max = FETCH_KEYS_MAX * if self.has_large_entries { 1 } else { self.window_factor };
        // Skip the tracked keys after a failure: a key that cannot be read or applied would be refetched forever.
        if self.pending_keys.is_empty() && self.pending_prefixes.is_empty() && self.failure.is_none() {
            match unless_mutant!(LateTakeover, store.late_arrivals(self.id.0), None) {
                Some(LateArrivals::TooMany) => {
                    store.clear_late_arrivals(self.id.0);
                    self.pending_prefixes.push(Nibbles::default());
                }
                Some(LateArrivals::Keys(keys)) => self.pending_keys.extend(keys.iter().take(keys_max).cloned()),
                None => {}
            }
        }
        if self.pending_keys.len() >= keys_max || self.pending_prefixes.is_empty() && !self.pending_keys.is_empty() {
            let mut keys: Vec<Bytes> = (0..keys_max).map_while(|_| self.pending_keys.pop_first()).collect();
            // Applying the response reads the local records all at once, even if the partner has none of these keys.
            let fitting = store.count_fitting(self.partition, &keys, FETCH_RESPONSE_BYTES).max(1);
            self.pending_keys.extend(keys.drain(fitting..));

            let pull = self.id;
            let request_id = self.request_count + 1;
            let partition = self.partition.0;
            let known_digest = self.partner_clock.as_ref().map_or(0, |partner_clock| partner_clock.0);
            let count = keys.len() as u64;
            let fetch = FetchEntries { pull, ask: request_id, partition, known: known_digest, keys };
            return self.send(now_ms, ExchangeMessage::FetchEntries(fetch), Vec::new(), count);
        }
        if !self.pending_prefixes.is_empty() {
            let mut prefixes = self.pending_prefixes.split_off(self.pending_prefixes.len().saturating_sub(self.prefixes_max));
            prefixes.sort_unstable();
            prefixes.dedup();
            let pull = self.id;
            let request_id = self.request_count + 1;
            let partition = self.partition.0;
            let count = prefixes.len() as u64;
            let walk = Walk { pull, ask: request_id, partition, prefixes: prefixes.iter().map(walk::to_wire_prefix).collect() };
            return self.send(now_ms, ExchangeMessage::Walk(walk), prefixes, count);
        }
        match self.failure.take() {
            Some(reason) => PullAction::Fail(reason),
            None => PullAction::Finish,
        }
    }

    fn send(&mut self, now_ms: u64, message: ExchangeMessage, prefixes: Vec<Nibbles>, count: u64) -> PullAction {
        self.request_count += 1;
        self.metrics.sent_bytes += message.approx_bytes();
        self.request = Some(PendingRequest {
            request_id: self.request_count,
            message: message.clone(),
            prefixes,
            sent_ms: now_ms,
            attempts: 1,
            items: count,
        });
        PullAction::Ask(message, count)
    }

    /// When the outstanding request was sent (monotonic milliseconds), and its number of keys or prefixes.
    pub(super) fn outstanding(&self) -> Option<(u64, u64)> {
        self.request.as_ref().map(|request| (request.sent_ms, request.items))
    }

    /// When the outstanding request times out (monotonic milliseconds).
    pub fn due_ms(&self) -> Option<u64> {
        self.request.as_ref().map(|request| request.sent_ms + (PULL_TIMEOUT_MS << (request.attempts - 1)))
    }

    /// Resends the request if it has timed out. Fails after `PULL_TRIES_MAX` attempts.
    pub fn resend_if_due(&mut self, now_ms: u64) -> PullAction {
        match (self.due_ms(), &mut self.request) {
            (Some(due_ms), Some(request)) if now_ms >= due_ms => {
                if request.attempts >= PULL_TRIES_MAX {
                    return PullAction::Fail("the request timed out".into());
                }
                request.attempts += 1;
                request.sent_ms = now_ms;
                self.metrics.sent_bytes += request.message.approx_bytes();
                PullAction::Ask(request.message.clone(), 0)
            }
            _ => PullAction::Wait,
        }
    }

    /// Handles a response and returns the data to apply. An error message ends the pull.
    pub fn on_response(&mut self, response: ExchangeMessage, store: &mut Store) -> Result<Vec<PulledItem>, String> {
        self.metrics.received_bytes += response.approx_bytes();
        let Some(request) = self.request.take() else { return Ok(Vec::new()) };
        let items = match (response, &request.message) {
            (ExchangeMessage::Declined(declined), _) => return Err(declined.reason),
            (ExchangeMessage::Compared(compared), ExchangeMessage::Compare(compare)) if compared.page == compare.page => {
                Ok(self.on_root_response(compared, store))
            }
            (ExchangeMessage::Walked(walked), ExchangeMessage::Walk(_)) if walked.ask == request.request_id => {
                self.on_walk_response(walked, request.prefixes, store).map(|()| Vec::new())
            }
            (ExchangeMessage::Entries(entries), ExchangeMessage::FetchEntries(fetch)) if entries.ask == request.request_id => {
                self.on_entries(entries, &fetch.keys)
            }
            _ => {
                // A late or duplicate response. Keep waiting.
                self.request = Some(request);
                Ok(Vec::new())
            }
        };
        items.map_err(|error| error.to_string())
    }

    fn on_root_response(&mut self, compared: Compared, store: &mut Store) -> Vec<PulledItem> {
        let Compared { page, count, sum, digest, clock, contexts, snapshot, complete, .. } = compared;
        self.page = (snapshot != 0).then_some((snapshot, page + 1));
        if page == 0 {
            let root = store.root(self.partition);
            let is_equal = unless_mutant!(CountsAlone, root.count == count && root.sum == sum, root.count == count);
            let was_equal = is_equal && clock_digest(store.clock(self.partition)) == digest;
            if let Some(clock) = &clock {
                store.watch(self.id.0, self.partition, clock);
                mutant!(EarlyTakeover, store.merge_clock(self.partition, clock));
            }
            if !is_equal {
                self.pending_prefixes.push(Nibbles::default());
            }
            self.partner_clock = clock.clone().map(|clock| (digest, clock));
            self.first = Some(FirstResponse { clock, digest, complete, was_equal });
        }
        let items: Vec<PulledItem> = contexts.into_iter().filter_map(|context| self.on_context(context, store)).collect();
        self.pending_applies += items.len();
        items
    }

    fn on_context(&mut self, context: KeyContext, store: &Store) -> Option<PulledItem> {
        let KeyContext { key, hash, context } = context;
        if store.state_hash(self.partition, &key) != hash {
            self.pending_keys.insert(key);
            return None;
        }
        mutant!(SkipContexts, return None);
        if store.has_seen_dots(self.partition, &key, &context) {
            return None;
        }
        Some(PulledItem::Context { key, hash, context })
    }

    fn on_walk_response(&mut self, walked: Walked, prefixes: Vec<Nibbles>, store: &Store) -> Result<(), BadResponse> {
        let answered = walked.steps.len();
        if answered == 0 || answered > prefixes.len() {
            return Err(BadResponse::PrefixCount { requested: prefixes.len(), answered });
        }

        let mut subtrees = Vec::new();
        let mut bytes = 0;
        let mut compared = 0;
        while compared < answered && bytes < WALK_DIFFERENCES_BYTES {
            let mut diff = Differences::default();
            walk::compare(store, self.partition, &prefixes[compared], &walked.steps[compared], &mut diff)?;

            compared += 1;
            bytes += diff.bytes();
            subtrees.extend(diff.subtrees);
            self.pending_keys.extend(diff.keys);
        }

        self.prefixes_max = if compared < answered { compared } else { WALK_PREFIXES_MAX.min(2 * self.prefixes_max) };
        self.pending_prefixes.extend(prefixes.into_iter().skip(compared));
        self.pending_prefixes.extend(subtrees);
        Ok(())
    }

    fn on_entries(&mut self, entries: Entries, keys: &[Bytes]) -> Result<Vec<PulledItem>, BadResponse> {
        let Entries { digest, clock, entries, unreadable, .. } = entries;
        if let Some(clock) = clock {
            if clock_digest(&clock) != digest {
                return Err(BadResponse::ClockMismatch);
            }
            self.partner_clock = Some((digest, clock));
        }
        let Some((_, clock)) = self.partner_clock.as_ref().filter(|partner_clock| partner_clock.0 == digest) else {
            return Err(BadResponse::NoClock);
        };
        if entries.is_empty() && unreadable.is_empty() {
            return Err(BadResponse::NoKeys);
        }
        let mut missing: BTreeSet<&Bytes> = keys.iter().collect();
        let mut items = Vec::with_capacity(entries.len());
        for (index, packed) in entries {
            let Some(key) = keys.get(usize::from(index)) else { return Err(BadResponse::UnrequestedEntry) };
            let mut entry = unpack(&packed)?;
            entry.fill(clock);
            mutant!(EntriesUnfilled, entry = unpack(&packed).expect("decoded above"));
            if missing.remove(key) {
                items.push(PulledItem::Entry { key: key.clone(), packed: pack(&entry) });
            }
        }
        for index in unreadable {
            if let Some(key) = keys.get(usize::from(index)) {
                missing.remove(key);
                self.failure = Some("the remote peer cannot read some of its keys".into());
            }
        }
        self.has_large_entries = !missing.is_empty() && items.len() < FETCH_KEYS_MAX;
        self.pending_keys.extend(missing.into_iter().cloned());
        self.pending_applies += items.len();
        Ok(items)
    }

    /// Records that pulled data was applied.
    pub fn on_applied(&mut self, item: &PulledItem, store: &mut Store) {
        self.pending_applies = self.pending_applies.saturating_sub(1);
        if let PulledItem::Entry { key, .. } = item {
            self.metrics.fetched += 1;
            store.clear_late_arrival(self.id.0, key);
        }
    }

    /// Fetches a key whose live state changed before its context could be merged.
    pub fn on_changed(&mut self, key: Bytes) {
        self.pending_applies = self.pending_applies.saturating_sub(1);
        self.pending_keys.insert(key);
    }

    /// Records that pulled data could not be applied. The pull continues with the other keys, then fails.
    pub fn on_apply_failed(&mut self, reason: String) {
        self.pending_applies = self.pending_applies.saturating_sub(1);
        self.failure = Some(reason);
    }

    /// Merges the partner's clock. Returns the LSN that must be durable before the pull is relied on. Call only after `next`
    /// returned `PullAction::Finish`.
    pub fn finish(&self, store: &mut Store) -> Lsn {
        store.unwatch(self.id.0);
        match self.first.as_ref().and_then(|first| first.clock.as_ref()) {
            Some(clock) => store.merge_clock(self.partition, clock),
            None => store.appended(),
        }
    }
}
