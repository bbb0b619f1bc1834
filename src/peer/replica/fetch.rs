//! Serves reads and scans from the store, for this peer and for other coordinators.

use super::Task;
use crate::coordinator::Own;
use crate::message::{Agreed, Fetch, FetchMode, Fetched, Holding, Message, ScanAsk, ScanItem, ScanPage};
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Listed, StoreError, Whereabouts};
use crate::vclock::{Plain, pack, pack_bare};
use bytes::Bytes;

impl Peer {
    pub(in crate::peer) fn on_fetch(&mut self, now: Now, from: MemberId, fetch: Fetch, outbox: &mut Vec<Output>) {
        // A peer that cannot serve the key sends no response, and the coordinator queries another.
        if let Ok(partition) = self.cluster.partition_to_serve(&fetch.key) {
            self.run_in_order(now, partition, Task::Fetch(from, fetch), outbox);
        }
    }

    /// True if this peer owns the key and can read it immediately.
    fn can_read_locally(&mut self, partition: PartitionId, key: &Bytes) -> bool {
        self.cluster.is_owner(partition) && self.replica.check_ready(partition, key).is_ok()
    }

    /// Reads a key locally, if it holds a plain value that is available immediately. `found` is the prefetched lookup.
    pub(in crate::peer) fn read_local_plain(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        found: Whereabouts,
    ) -> Option<(Plain, Bytes)> {
        if !self.can_read_locally(partition, key) {
            return None;
        }
        let (plain, value, position) = self.replica.store.read_plain(partition, key, found)?;
        (self.replica.read_barrier(position) <= self.released()).then_some((plain, value))
    }

    /// Reads an owned key locally, if its entry is available immediately.
    pub(in crate::peer) fn read_local(&mut self, partition: PartitionId, key: &Bytes) -> Option<Own> {
        if !self.can_read_locally(partition, key) {
            return None;
        }
        let (mut entry, position, hash) = self.replica.store.read_with_hash(partition, key).ok()?;
        if self.replica.read_barrier(position) > self.released() {
            return None;
        }
        entry.fill(self.replica.store.clock(partition));
        Some(Own { entry, hash, complete: self.replica.counts_as_complete(partition) })
    }

    /// Responds with a page of this replica's keys in the requested partitions.
    pub(in crate::peer) fn on_scan_ask(&mut self, from: MemberId, ask: &ScanAsk, outbox: &mut Vec<Output>) {
        if !self.can_scan(from, ask) {
            return;
        }
        let store = self.replica.store();
        let (items, more) = store.scan_page(ask, self.now.wall_ms);
        let item = |Listed { key, hash, hidden_ms }: Listed| ScanItem { key: key.into(), hash, hidden_ms };
        let items = items.into_iter().map(item).collect();
        let incomplete: Vec<u16> =
            ask.partitions.iter().copied().filter(|partition| !self.replica.counts_as_complete(PartitionId(*partition))).collect();
        let page = ScanPage { operation: ask.operation, items, more, complete: incomplete.is_empty(), incomplete };
        let after = store.promise(store.appended());
        self.respond(from, Message::ScanPage(page), after, outbox);
    }

    pub(in crate::peer) fn try_fetch(
        &mut self,
        partition: PartitionId,
        from: MemberId,
        fetch: &Fetch,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let is_owner = self.cluster.is_owner(partition);
        let complete = is_owner && self.replica.counts_as_complete(partition);
        if is_owner && let Some(position) = self.replica.store.agrees(partition, &fetch.key, fetch.hash) {
            let agreed = Agreed { operation: fetch.operation, complete };
            self.respond(from, Message::Agreed(agreed), self.replica.read_barrier(position), outbox);
            return Ok(());
        }
        let (mut entry, position) = match fetch.mode {
            // A fallback node serves its hint with the explicit context only, because it keeps no trace of delivered hints.
            _ if !is_owner => self.replica.store.read_hint(partition, &fetch.key)?.unwrap_or_default(),
            FetchMode::Full | FetchMode::Explain => self.replica.store.read(partition, &fetch.key)?,
            FetchMode::Dots => self.replica.store.read_dots(partition, &fetch.key)?,
        };
        let holding = (fetch.mode == FetchMode::Explain).then(|| {
            let owed = if is_owner { Vec::new() } else { self.replica.store.hint_owed(partition, &fetch.key) };
            Box::new(Holding { context_intervals: entry.context().interval_count() as u32, owed })
        });
        if is_owner {
            entry.fill(self.replica.store.clock(partition));
        }
        let after = self.replica.read_barrier(position);
        let entry = match fetch.mode {
            FetchMode::Full | FetchMode::Explain => pack(&entry),
            FetchMode::Dots => pack_bare(&entry),
        };
        let fetched = Fetched { operation: fetch.operation, entry, mode: fetch.mode, complete, holding };
        self.respond(from, Message::Fetched(fetched), after, outbox);
        Ok(())
    }
}
