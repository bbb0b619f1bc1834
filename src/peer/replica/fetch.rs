//! Serves reads and scans from the store, for this peer and for other coordinators.

use super::{Replica, Task};
use crate::broken::unless_mutant;
use crate::coordinator::LocalRead;
use crate::message::folders::FolderAsk;
use crate::message::{Agreed, Fetch, FetchMode, Fetched, Lsn, OperationId, ReplicaDiagnostics, ScanItem, ScanPage};
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::{MemberId, PartitionId};
use crate::storage::{ListedKey, LookupHint, Part, Reuse, StoreError, StoredDocument};
use crate::vclock::{MemberQuery, MemberReport, PlainHeader, Selection, live_bytes, pack, pack_without_values};
use bytes::Bytes;
use std::sync::Arc;

/// A collection, as counted at this replica.
#[derive(Debug)]
pub(in crate::peer) struct LocalCardinality {
    pub report: MemberReport,
    /// A sample with the requested page, and the digest of the whole collection.
    pub sample: LocalRead,
    /// The LSN that must be durable before responding.
    pub after: Lsn,
}

impl Replica {
    pub fn on_fetch(&mut self, cx: &mut Cx<'_>, from: MemberId, fetch: Fetch, selection: Option<Arc<Selection>>) {
        // A peer that cannot serve the key sends no response, and the coordinator queries another.
        if let Ok(partition) = cx.cluster.partition_to_serve(&fetch.key) {
            self.fetch_in_order(cx, partition, from, fetch, selection);
        }
    }

    /// True if this peer owns the key and can read it immediately.
    fn can_read_locally(&mut self, cluster: &Cluster, partition: PartitionId, key: &Bytes) -> bool {
        cluster.is_owner(partition) && self.check_ready(partition, key).is_ok()
    }

    /// Reads a key locally, if it holds a plain value that is available immediately. `lookup` is the prefetched lookup.
    pub fn read_local_plain(
        &mut self,
        cluster: &Cluster,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
    ) -> Option<(PlainHeader, Bytes)> {
        if !self.can_read_locally(cluster, partition, key) {
            return None;
        }

        let (plain, value, lsn) = self.store.read_plain(partition, key, lookup)?;
        (self.read_barrier(lsn) <= self.store().durable()).then_some((plain, value))
    }

    /// Like [`Replica::read_local_plain`], for a read that needs only the bytes of a live string.
    #[inline]
    pub fn read_local_bytes(&mut self, cx: &Cx<'_>, partition: PartitionId, key: &Bytes, lookup: LookupHint) -> Option<Bytes> {
        if !self.can_read_locally(cx.cluster, partition, key) {
            return None;
        }

        let (packed, lsn) = self.store.read_packed(partition, key, lookup)?;
        live_bytes(packed, cx.now.wall_ms).ok().filter(|_| self.read_barrier(lsn) <= self.store().durable())
    }

    /// Like [`Replica::read_local_plain`], for a document that needs no general read. `None` also if this replica is incomplete.
    pub fn read_local_document(
        &mut self,
        cx: &Cx<'_>,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
    ) -> Option<StoredDocument> {
        if !self.can_read_locally(cx.cluster, partition, key) || !self.counts_as_complete(partition) {
            return None;
        }

        let document = self.store.read_document(partition, key, lookup, cx.now.wall_ms)?;
        (self.read_barrier(document.position) <= self.store().durable()).then_some(document)
    }

    /// Reads an owned key locally, or at least a selection of it, if that is available immediately.
    pub fn read_local(
        &mut self,
        cluster: &Cluster,
        partition: PartitionId,
        key: &Bytes,
        selection: Option<&Selection>,
        lookup: LookupHint,
        reuse: Reuse,
    ) -> Option<LocalRead> {
        let (read, position) = self.read_latest(cluster, partition, key, selection, lookup, reuse)?;
        (self.read_barrier(position) <= self.store().durable()).then_some(read)
    }

    /// Like [`Replica::read_local`], but the result may not be synced yet. Also returns its position in the log.
    #[inline]
    pub fn read_latest(
        &mut self,
        cluster: &Cluster,
        partition: PartitionId,
        key: &Bytes,
        selection: Option<&Selection>,
        lookup: LookupHint,
        reuse: Reuse,
    ) -> Option<(LocalRead, Lsn)> {
        if !self.can_read_locally(cluster, partition, key) {
            return None;
        }

        let Part { mut entry, hash, position, .. } = self.store.read_part_at(partition, key, selection, lookup, reuse).ok()?;
        entry.fill(self.store.clock(partition));
        Some((LocalRead { entry, hash, complete: self.counts_as_complete(partition) }, position))
    }

    /// Counts an owned collection, if that is possible immediately and without reading all of it.
    pub fn read_cardinality(
        &mut self,
        cluster: &Cluster,
        partition: PartitionId,
        key: &Bytes,
        query: &MemberQuery,
    ) -> Option<LocalCardinality> {
        if !self.can_read_locally(cluster, partition, key) || !self.counts_as_complete(partition) {
            return None;
        }
        let (report, Part { mut entry, hash, position, .. }) = self.store.read_cardinality(partition, key, query)?;

        // The other owners also compare this digest with that of their summary, which further members would not change.
        let is_own_summary = self.store.read_part(partition, key, Some(&Selection::summary())).ok()?.omitted.leaves == 0;
        if unless_mutant!(SummaryConfirmsWhole, is_own_summary, false) {
            return None;
        }

        entry.fill(self.store.clock(partition));
        Some(LocalCardinality { report, sample: LocalRead { entry, hash, complete: true }, after: self.read_barrier(position) })
    }

    /// The hash of an owned key's state, 0 if it is absent. `None` unless this replica could serve it now, as a complete one.
    pub fn digest(&mut self, cluster: &Cluster, partition: PartitionId, key: &Bytes) -> Option<u64> {
        self.digest_at(cluster, partition, key, LookupHint::default())
    }

    /// Like [`Replica::digest`], with a prefetched lookup.
    #[inline]
    pub fn digest_at(&mut self, cluster: &Cluster, partition: PartitionId, key: &Bytes, lookup: LookupHint) -> Option<u64> {
        let (hash, after) = self.latest_digest(cluster, partition, key, lookup)?;
        (after <= self.store().durable()).then_some(hash)
    }

    /// Like [`Replica::digest_at`], also for a state that is not durable yet. Nothing may rely on it before the returned LSN is.
    #[inline]
    pub fn latest_digest(
        &mut self,
        cluster: &Cluster,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
    ) -> Option<(u64, Lsn)> {
        if !self.can_read_locally(cluster, partition, key) || !self.counts_as_complete(partition) {
            return None;
        }

        let (hash, lsn) = self.store.key_digest(partition, key, lookup);
        Some((hash, self.read_barrier(lsn)))
    }

    /// Responds with a page of this replica's keys in the requested partitions.
    pub fn on_scan_request(&mut self, cx: &mut Cx<'_>, from: MemberId, request: &FolderAsk) {
        if !self.can_scan(from, request) {
            return;
        }

        let store = self.store();
        let (items, more) = store.scan_page(request);
        let item = |ListedKey { key, hash, hidden_ms }: ListedKey| ScanItem { key: key.into(), hash, hidden_ms };
        let items = items.into_iter().map(item).collect();

        let incomplete = self.incomplete_among(cx.cluster, &request.scan.partitions);
        let page = ScanPage { operation: request.scan.operation, items, more, complete: incomplete.is_empty(), incomplete };
        let after = store.ack_barrier(store.appended());
        self.respond(cx, from, PeerMessage::ScanPage(page), after);
    }

    /// The partitions of which this peer may lack keys.
    pub(super) fn incomplete_among(&self, cluster: &Cluster, partitions: &[u16]) -> Vec<u16> {
        let is_complete = |partition| cluster.is_writer(partition) && self.counts_as_complete(partition);
        partitions.iter().copied().filter(|partition| !is_complete(PartitionId(*partition))).collect()
    }

    /// Serves a read, in order with the other tasks for its key.
    pub fn fetch_in_order(
        &mut self,
        cx: &mut Cx<'_>,
        partition: PartitionId,
        from: MemberId,
        fetch: Fetch,
        selection: Option<Arc<Selection>>,
    ) {
        let Fetch { operation, mode, .. } = fetch;
        let ready = self.check_ready(partition, &fetch.key);
        if let Err(blocked) = ready.and_then(|()| Ok(self.try_fetch(cx, partition, from, &fetch, selection.as_deref())?))
            && self.defer(cx, partition, Task::Fetch(from, fetch, selection), blocked).is_err()
        {
            self.reject_fetch(cx, from, operation, mode);
        }
    }

    fn try_fetch(
        &mut self,
        cx: &mut Cx<'_>,
        partition: PartitionId,
        from: MemberId,
        fetch: &Fetch,
        selection: Option<&Selection>,
    ) -> Result<(), StoreError> {
        let is_holder = cx.cluster.is_holder(partition);
        let complete = cx.cluster.is_writer(partition) && self.counts_as_complete(partition);
        let part = match selection {
            Some(_) if is_holder => Some(self.store.read_part(partition, &fetch.key, selection)?),
            _ => None,
        };

        let digest_match = match &part {
            // Equal collections have equal parts.
            Some(part) => {
                let is_equal = part.hash == fetch.hash || self.store.collection_digest(partition, &fetch.key) == Some(fetch.hash);
                (fetch.hash != 0 && is_equal).then_some(part.position)
            }
            None if is_holder => self.store.match_digest(partition, &fetch.key, fetch.hash),
            None => None,
        };
        if let Some(lsn) = digest_match {
            let agreed = Agreed { operation: fetch.operation, complete };
            self.respond(cx, from, PeerMessage::Agreed(agreed), self.read_barrier(lsn));
            return Ok(());
        }

        let (mut entry, lsn) = match fetch.mode {
            _ if let Some(part) = part => (part.entry, part.position),
            // A fallback node serves its hint with the explicit context only, because it keeps no trace of delivered hints.
            _ if !is_holder => self.store.read_hint(partition, &fetch.key)?.unwrap_or_default(),
            FetchMode::Full | FetchMode::Explain => self.store.read(partition, &fetch.key)?,
            FetchMode::Dots => self.store.read_dots(partition, &fetch.key)?,
        };
        let holding = (fetch.mode == FetchMode::Explain).then(|| {
            let hint_targets = if is_holder { Vec::new() } else { self.store.targets_of_hint(partition, &fetch.key) };
            Box::new(ReplicaDiagnostics { context_intervals: entry.context().interval_count() as u32, hint_targets })
        });
        if is_holder {
            entry.fill(self.store.clock(partition));
        }

        let after = self.read_barrier(lsn);
        let entry = match fetch.mode {
            FetchMode::Full | FetchMode::Explain => pack(&entry),
            FetchMode::Dots => pack_without_values(&entry),
        };
        let fetched = Fetched { operation: fetch.operation, entry, mode: fetch.mode, complete, holding };
        self.respond(cx, from, PeerMessage::Fetched(fetched), after);
        Ok(())
    }

    /// True if the scan's partitions are loaded. Otherwise defers the scan.
    fn can_scan(&mut self, from: MemberId, request: &FolderAsk) -> bool {
        let partitions = request.scan.partitions.iter().map(|partition| PartitionId(*partition));
        let is_loaded = self.store_mut().ensure_some_loaded(partitions);
        if !is_loaded {
            self.deferred_scans.push((from, request.clone()));
        }
        is_loaded
    }

    /// Responds with empty bytes, which mean that the key exists but is unreadable.
    pub fn reject_fetch(&self, cx: &mut Cx<'_>, to: MemberId, operation: OperationId, mode: FetchMode) {
        let fetched = Fetched { operation, entry: Bytes::new(), mode, complete: false, holding: None };
        self.respond(cx, to, PeerMessage::Fetched(fetched), Lsn(0));
    }
}
