//! Examines the internal keys of one object in one slot, and deletes those that are garbage.
//!
//! Reads of one replica only select candidates; a transaction then decides. Any step may fail or run twice, also on two peers at
//! once, and a later pass makes up for it.

use super::ledger::{Finding, State};
use super::{Collector, Listed, PASSES_PER_LEASE, UsedChunks};
use crate::broken::{mutant, unless_mutant};
use crate::message::key_group::KeyGroup;
use crate::message::operation::Edit;
use crate::message::{
    Change, Condition, Expiry, InternalKey, KeyStep, Manifest, ObjectId, PlainWrite, Quorum, Reply, Request, TransactionRequest,
    WriteExpiry, is_chunk_key,
};
use crate::object::backend::get;
use crate::object::record::Record;
use crate::object::{ObjectBackend, Settings};
use bytes::Bytes;
use std::ops::Range;

const DELETES_IN_FLIGHT_PER_OBJECT: usize = 16;

impl<B: ObjectBackend> Collector<B> {
    /// `data` has the group's chunks and table pages. With `watches`, the peer reports the next change of the manifest.
    pub(super) async fn examine(&self, group: KeyGroup, data: Vec<Listed>, watches: bool) -> Finding {
        let id = group.id();
        let is_home = group == id.home();
        if data.is_empty() && !is_home {
            return Finding::GONE;
        }

        let bytes = chunk_bytes(&data);
        let found = match self.read(id.record_key()).await {
            Reply::Found(found) => found,
            Reply::Missing(_) if data.is_empty() || (self.confirm_absence(id).await && self.delete(&data).await) => {
                return Finding::GONE;
            }
            Reply::Missing(_) => return Finding { state: State::Retired, bytes },
            _ => return Finding { state: State::Unsure, bytes },
        };

        let record = Record::of(&found);
        let is_assembling = matches!(record, Some(Record::Assembling(_)));
        let state = match record {
            Some(Record::Published(key)) => return self.examine_published(group, key, data, watches).await,
            Some(Record::Retired) => State::Retired,
            Some(Record::Open | Record::Assembling(_)) | None => State::Uploading,
        };
        if is_home {
            self.cap_lease(id, is_assembling).await;
        }
        Finding { state, bytes }
    }

    async fn examine_published(&self, group: KeyGroup, key: Bytes, data: Vec<Listed>, watches: bool) -> Finding {
        let id = group.id();
        let is_home = group == id.home();
        // The watch comes first, or a write just after the read would be missed.
        if is_home && watches {
            self.backend.watch_manifest(key.clone(), id).await;
        }

        let cached = self.layouts.borrow().get(&id).filter(|_| !is_home).cloned();
        let used = if cached.is_some() { cached } else { self.used_chunks(id, &key).await };
        let Some(used) = unless_mutant!(SiblingObjectIgnored, used, None) else {
            let is_retired = is_home && self.retire(id, key).await;
            return Finding { state: if is_retired { State::Retired } else { State::Unsure }, bytes: chunk_bytes(&data) };
        };

        // The rest is the table, and the parts that were replaced, left out or never finished.
        let (kept, mut unused): (Vec<Listed>, Vec<Listed>) = data.into_iter().partition(|(key, _)| is_used(&used, key));
        mutant!(UnusedPartsKept, unused.retain(|(key, _)| !is_chunk_key(key)));
        Finding { state: if self.delete(&unused).await { State::Stored } else { State::Unsure }, bytes: chunk_bytes(&kept) }
    }

    /// Retires an object that no version of its key names. The transaction also makes that fact durable on a majority.
    async fn retire(&self, id: ObjectId, key: Bytes) -> bool {
        mutant!(NeverRetired, return false);
        let mut unnamed = KeyStep::new(key.clone()).when(Condition::LacksObject(id));
        mutant!(RetiredUnconfirmed, unnamed.conditions.clear());

        let retire = Record::Published(key).expect(id).then(Record::Retired.write(Expiry::After(self.backend.settings().lease_ms)));
        self.backend.transact(TransactionRequest::new([unnamed, retire])).await.is_ok_and(|outcome| outcome.succeeded())
    }

    /// Now and then, shortens a lease that a proposer granted while its clock was far ahead.
    async fn cap_lease(&self, id: ObjectId, is_assembling: bool) {
        mutant!(LeaseUncapped, return);
        if self.passes.is_multiple_of(PASSES_PER_LEASE) {
            let Settings { lease_ms, upload_lifetime_ms, .. } = self.backend.settings();
            let lease_ms = if unless_mutant!(AssemblyCapped, is_assembling, false) { upload_lifetime_ms } else { lease_ms };
            let too_long = KeyStep::new(id.record_key())
                .when(Condition::ExpiresBefore(Expiry::Never))
                .when(Condition::ExpiresAfter(Expiry::After(2 * lease_ms)));
            _ = self.backend.transact(TransactionRequest::new([too_long.then(Edit::expire(Expiry::After(lease_ms)))])).await;
        }
    }

    async fn used_chunks(&self, id: ObjectId, key: &Bytes) -> Option<UsedChunks> {
        let mut used: Vec<Range<u64>> = self.manifest(id, key.clone()).await?.chunk_ranges().collect();
        used.sort_unstable_by_key(|indexes| indexes.start);
        let used = UsedChunks::from(used);
        if used.len() > 1 {
            self.layouts.borrow_mut().insert(id, used.clone());
        }
        Some(used)
    }

    /// The object's manifest, if one replica of its key has it. All manifests with one id have the same extents.
    async fn manifest(&self, id: ObjectId, key: Bytes) -> Option<Manifest> {
        let Reply::Found(found) = self.read(key).await else { return None };
        found.manifests().find(|manifest| manifest.id == id)
    }

    /// True if the record is absent for good. A read would not prove that: one replica may have reclaimed an expired record that a
    /// proposer with a slower clock still finds at another. The write carries that replica's context to a majority.
    async fn confirm_absence(&self, id: ObjectId) -> bool {
        mutant!(AbsenceUnconfirmed, return true);
        let record = KeyStep::new(id.record_key());
        let overwrite = record.clone().when(Condition::Absent).then(Record::Retired.write(Expiry::At(1)));
        let transaction = TransactionRequest::new([overwrite, record.then(Edit::DELETE_KEY)]);
        self.backend.transact(transaction).await.is_ok_and(|outcome| outcome.succeeded())
    }

    /// Returns true if all are gone.
    async fn delete(&self, chunks: &[Listed]) -> bool {
        let remove =
            |key| Request::Write(PlainWrite { strict: true, ..PlainWrite::new(key, Change::DELETE_KEY, WriteExpiry::Unset) });

        let mut is_done = true;
        for group in chunks.chunks(DELETES_IN_FLIGHT_PER_OBJECT) {
            let calls: Vec<(B::Call, u64)> =
                group.iter().map(|(key, bytes)| (self.backend.start(remove(key.clone())), *bytes)).collect();
            for (call, bytes) in calls {
                match call.await {
                    Reply::Written(_) => self.reclaimed_bytes.update(|reclaimed| reclaimed + bytes),
                    _ => is_done = false,
                }
            }
        }
        is_done
    }

    fn read(&self, key: Bytes) -> B::Call {
        self.reads.update(|reads| reads + 1);
        self.backend.start(get(key, Quorum::Exactly(1)))
    }
}

fn chunk_bytes(data: &[Listed]) -> u64 {
    data.iter().filter(|(key, _)| is_chunk_key(key)).map(|(_, bytes)| bytes).sum()
}

/// True for a chunk within one of these sorted ranges.
fn is_used(used: &[Range<u64>], key: &[u8]) -> bool {
    let Some(InternalKey::Chunk(_, index)) = InternalKey::parse(key) else { return false };
    let index = u64::from(index);
    used.get(used.partition_point(|indexes| indexes.end <= index)).is_some_and(|next| next.start <= index)
}
