//! The responding side of a pull. Responses are independent of each other, except that explicit contexts must be read atomically
//! with the clock. Contexts that do not fit in one response are therefore paged from a snapshot.

use super::context_page::ContextPage;
use super::response_bytes_max;
use super::walk;
use crate::limits::{
    FETCH_KEYS_MAX, FETCH_RESPONSE_BYTES, FETCHES_SERVED_MAX, SNAPSHOT_IDLE_TIMEOUT_MS, SNAPSHOTS_MAX, WINDOW_FACTOR_MAX,
};
use crate::message::{Compare, Compared, Declined, Entries, ExchangeMessage, FetchEntries, OperationId, Walk, Walked};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Store, clock_digest};
use crate::vclock::{DotSet, Entry, pack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// State held for peers that are pulling from this one.
#[derive(Default, Debug)]
pub struct PullResponder {
    snapshots: BTreeMap<u64, Snapshot>,
    last_snapshot_id: u64,
    responses: BTreeMap<u64, PendingResponse>,
    last_response_id: u64,
}

/// A point-in-time copy of a partition's explicit contexts.
#[derive(Debug)]
struct Snapshot {
    requester: MemberId,
    first: Compared,
    /// The pages after the first. Those that the requester has passed are empty.
    pages: Vec<ContextPage>,
    /// The highest page that it has requested.
    latest_page: u32,
    used_ms: u64,
}

/// An `Entries` response that is being assembled.
#[derive(Debug)]
struct PendingResponse {
    to: MemberId,
    pull: OperationId,
    request_id: u32,
    clock: DotSet,
    digest: u64,
    omit_clock: bool,
    entries: Vec<(u16, Bytes)>,
    bytes: usize,
    bytes_max: usize,
    unreadable: Vec<u16>,
    pending_reads: usize,
}

impl PullResponder {
    /// Responds with a partition's root, clock and contexts, read atomically, or with a further page of those contexts. `complete`
    /// is true if this store has lost no data in the partition.
    pub fn compare(
        &mut self,
        now_ms: u64,
        from: MemberId,
        request: &Compare,
        complete: bool,
        store: &mut Store,
    ) -> ExchangeMessage {
        self.snapshots.retain(|_, snapshot| snapshot.used_ms + SNAPSHOT_IDLE_TIMEOUT_MS > now_ms);
        let declined = |reason: &str| ExchangeMessage::Declined(Declined { pull: request.pull, reason: reason.into() });
        if request.snapshot != 0 {
            let Some(snapshot) = self.snapshots.get_mut(&request.snapshot).filter(|snapshot| snapshot.requester == from) else {
                return declined("the contexts of this exchange are no longer available");
            };
            if !(1..=snapshot.pages.len()).contains(&(request.page as usize)) {
                return declined("there is no such page of contexts");
            }
            snapshot.used_ms = now_ms;

            // A request for an earlier page is a late duplicate, to which a duplicate of the latest response is as good an answer.
            let page = request.page.max(snapshot.latest_page);
            snapshot.latest_page = page;
            let at = page as usize - 1;
            snapshot.pages[..at].fill_with(ContextPage::default);

            // Keep the snapshot after its last page, because the response may be lost.
            let next = if at + 1 == snapshot.pages.len() { 0 } else { request.snapshot };
            let contexts = snapshot.pages[at].unpack();
            return ExchangeMessage::Compared(Compared { page, contexts, snapshot: next, ..snapshot.first.clone() });
        }

        let partition = PartitionId(request.partition);
        let root = store.root(partition);
        let clock = store.clock(partition).clone();
        let digest = clock_digest(&clock);
        let mut first = Compared {
            pull: request.pull,
            page: 0,
            count: root.count,
            sum: root.sum,
            digest,
            clock: None,
            contexts: Vec::new(),
            snapshot: 0,
            complete,
        };

        let mut contexts = store.key_contexts(partition).peekable();
        let first_page = ContextPage::take(&mut contexts).unwrap_or_default();
        if contexts.peek().is_some() {
            if self.snapshots.len() >= SNAPSHOTS_MAX {
                return declined("too many exchanges with large context lists are in progress");
            }
            self.last_snapshot_id += 1;
            let pages = std::iter::from_fn(|| ContextPage::take(&mut contexts)).collect();
            let snapshot = Snapshot { requester: from, first: first.clone(), pages, latest_page: 0, used_ms: now_ms };
            self.snapshots.insert(self.last_snapshot_id, snapshot);
            first.snapshot = self.last_snapshot_id;
        }
        first.contexts = first_page.unpack();
        first.clock = (digest != request.known).then_some(clock);
        ExchangeMessage::Compared(first)
    }

    /// Responds with the hashes or keys under the requested prefixes.
    pub fn walk(request: &Walk, store: &Store) -> ExchangeMessage {
        match walk::respond(store, PartitionId(request.partition), &request.prefixes) {
            Some(steps) => ExchangeMessage::Walked(Walked { pull: request.pull, ask: request.ask, steps }),
            None => ExchangeMessage::Declined(Declined { pull: request.pull, reason: "invalid prefix".into() }),
        }
    }

    /// Starts assembling an `Entries` response. Returns its id and the keys to read, or an error message if too many are pending.
    pub fn begin_entries(&mut self, from: MemberId, request: FetchEntries, store: &Store) -> Result<(u64, Vec<Bytes>), String> {
        if self.responses.values().map(|response| response.bytes_max).sum::<usize>() >= FETCHES_SERVED_MAX * FETCH_RESPONSE_BYTES {
            return Err("too many exchanges are waiting for disk I/O".into());
        }
        let clock = store.clock(PartitionId(request.partition)).clone();
        let digest = clock_digest(&clock);
        let mut keys = request.keys;
        let bytes_max = response_bytes_max(keys.len());
        keys.truncate(WINDOW_FACTOR_MAX * FETCH_KEYS_MAX);
        // The others are requested again, so reading them now would cost memory and disk time for nothing.
        keys.truncate(store.count_fitting(PartitionId(request.partition), &keys, bytes_max).max(1));
        self.last_response_id += 1;
        let response = PendingResponse {
            to: from,
            pull: request.pull,
            request_id: request.ask,
            clock,
            digest,
            omit_clock: digest == request.known,
            entries: Vec::new(),
            bytes: 0,
            bytes_max,
            unreadable: Vec::new(),
            pending_reads: keys.len(),
        };
        self.responses.insert(self.last_response_id, response);
        Ok((self.last_response_id, keys))
    }

    /// The clock from which the requester will fill the contexts in this response.
    pub fn clock_of(&self, id: u64) -> Option<&DotSet> {
        self.responses.get(&id).map(|response| &response.clock)
    }

    /// Adds an entry to a response. `None` marks it as unreadable.
    pub fn add_entry(&mut self, id: u64, index: u16, entry: Option<&Entry>) {
        let Some(response) = self.responses.get_mut(&id) else { return };
        response.pending_reads = response.pending_reads.saturating_sub(1);
        let Some(entry) = entry else {
            response.unreadable.push(index);
            return;
        };
        // Entries that do not fit are requested again. The first is always included.
        if response.bytes < response.bytes_max {
            let packed = pack(entry);
            if response.entries.is_empty() || response.bytes + packed.len() <= response.bytes_max {
                response.bytes += packed.len();
                response.entries.push((index, packed));
            }
        }
    }

    /// Returns the recipient and the response once all entries have been read.
    pub fn take_entries(&mut self, id: u64) -> Option<(MemberId, ExchangeMessage)> {
        if self.responses.get(&id)?.pending_reads > 0 {
            return None;
        }
        let PendingResponse { to, pull, request_id, clock, digest, omit_clock, mut entries, unreadable, .. } =
            self.responses.remove(&id)?;
        entries.sort_by_key(|entry| entry.0);
        let clock = (!omit_clock).then_some(clock);
        Some((to, ExchangeMessage::Entries(Entries { pull, ask: request_id, digest, clock, entries, unreadable })))
    }

    /// Drops the snapshots of a member that went down.
    pub fn forget(&mut self, member: MemberId) {
        self.snapshots.retain(|_, snapshot| snapshot.requester != member);
    }
}
