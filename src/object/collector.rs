//! Garbage collection. The first live owner of each partition walks its internal keys in every pass, the others rarely.
//!
//! Overwrites, deletes and expiry know nothing of objects. Reads of one replica only select candidates; a transaction then decides.
//! Any step may fail or run twice, also on two peers at once, and the next pass makes up for it.

use super::Backend;
use super::backend::get;
use super::record::{ASSEMBLING, Record};
use super::{ObjectUsage, Settings};
use crate::broken::mutant;
use crate::concurrent::for_each_concurrent;
use crate::message::{
    Condition, Expiry, Found, InternalKey, KeyOperation, Manifest, Mutation, ObjectId, Quorum, Remove, Reply, Request, Transaction,
    Value,
};
use crate::ring::PartitionId;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Passes per lease, if they are quick.
const PASSES_PER_LEASE: u64 = 24;
/// The pause after a pass grows by this much for each read that it made, which bounds the cost of objects that never change.
const PAUSE_MS_PER_READ: u64 = 2;
/// The longest pause, in halves of a lease. Garbage takes two passes, however many objects there are.
const PAUSE_HALF_LEASES_MAX: u64 = 3;
/// Their reads overlap, and their transactions share rounds.
const OBJECTS_IN_FLIGHT_MAX: usize = 32;
const DELETES_IN_FLIGHT_PER_OBJECT: usize = 16;
/// The wait for an idle partition's index to load, and the number of such waits.
const LOAD_WAIT: (u64, usize) = (50, 100);

/// One peer's garbage collector.
pub struct Collector<B> {
    backend: B,
    usage: RefCell<ObjectUsage>,
    reads: Cell<u64>,
    passes: u64,
    /// The chunks of the multipart objects seen in this pass. Each stripe of one would otherwise read its long manifest again.
    layouts: RefCell<BTreeMap<ObjectId, UsedChunks>>,
}

/// The indexes of an object's chunks, sorted.
type UsedChunks = Arc<[Range<u64>]>;

/// An internal key, and its approximate size.
type Listed = (Bytes, u64);

impl<B: Backend> Collector<B> {
    /// Collects until the future is dropped, and reports after each pass.
    pub async fn run(backend: B, mut report: impl FnMut(ObjectUsage)) {
        let (usage, reads, passes, layouts) = Default::default();
        let mut collector = Collector { backend, usage, reads, passes, layouts };
        loop {
            let (pause_ms, lease_ms) = (collector.reads.take() * PAUSE_MS_PER_READ, collector.backend.settings().lease_ms);
            collector.backend.sleep(pause_ms.clamp(lease_ms / PASSES_PER_LEASE, lease_ms * PAUSE_HALF_LEASES_MAX / 2)).await;
            collector.reset_usage(ObjectUsage::default());
            for (partition, is_first_owner) in collector.backend.partitions_to_collect().await {
                if is_first_owner {
                    collector.sweep(partition).await;
                } else if (collector.passes + u64::from(partition.0)).is_multiple_of(PASSES_PER_LEASE) {
                    // A first owner with a full disk misses chunks and overwrites, and so the garbage that they leave here.
                    mutant!(OnlyFirstCollects, continue);
                    let counted = *collector.usage.get_mut();
                    collector.sweep(partition).await;
                    collector.reset_usage(counted);
                }
            }
            collector.layouts.get_mut().clear();
            collector.passes += 1;
            report(*collector.usage.get_mut());
        }
    }

    /// Keeps only the bytes reclaimed.
    fn reset_usage(&mut self, to: ObjectUsage) {
        let usage = self.usage.get_mut();
        *usage = ObjectUsage { reclaimed_bytes: usage.reclaimed_bytes, ..to };
    }

    async fn sweep(&self, partition: PartitionId) {
        let run_of = |(key, _): &Listed| match InternalKey::parse(key) {
            Some(InternalKey::Chunk(id, _)) => Some(InternalKey::Chunk(id, 0)),
            Some(InternalKey::Table(id, _)) => Some(InternalKey::Table(id, 0)),
            other => other,
        };
        let mut page = self.list(partition, Bytes::new()).await;
        while let Some((last, _)) = page.last().cloned() {
            let checks = page.chunk_by(|a, b| run_of(a) == run_of(b)).map(async |run| match run_of(&run[0]) {
                Some(InternalKey::Record(id)) => self.check_record(id).await,
                Some(InternalKey::Chunk(id, _)) => self.check_chunks(id, run).await,
                Some(InternalKey::Table(id, _)) => self.check_table(id, run).await,
                None => {}
            });
            for_each_concurrent(OBJECTS_IN_FLIGHT_MAX, checks, |_, ()| true).await;
            page = self.list(partition, last).await;
        }
    }

    async fn list(&self, partition: PartitionId, after: Bytes) -> Vec<Listed> {
        for _ in 0..LOAD_WAIT.1 {
            match self.backend.list_internal(partition, after.clone()).await {
                Some(page) => return page,
                None => self.backend.sleep(LOAD_WAIT.0).await,
            }
        }
        Vec::new()
    }

    /// Retires an object that no version of its key names. The transaction also makes that fact durable on a majority.
    async fn check_record(&self, id: ObjectId) {
        let Reply::Found(found) = self.read(id.record_key()).await else { return };
        let Some(Record::Published(key)) = Record::of(&found) else { return self.cap_lease(id, is_assembling(&found)).await };
        let mut is_named = self.manifest(id, key.clone()).await.is_some();
        let mut unnamed = KeyOperation::new(key.clone()).when(Condition::LacksObject(id));
        mutant!(RetiredUnconfirmed, unnamed.conditions.clear());
        mutant!(SiblingObjectIgnored, is_named = false);
        mutant!(NeverRetired, is_named = true);
        if is_named {
            self.usage.borrow_mut().objects += 1;
        } else {
            let retire =
                Record::Published(key).expect(id).then(Record::Retired.write(Expiry::After(self.backend.settings().lease_ms)));
            drop(self.backend.transact(Transaction::new([unnamed, retire])).await);
        }
    }

    /// Now and then, shortens a lease that a proposer granted while its clock was far ahead.
    async fn cap_lease(&self, id: ObjectId, mut is_assembling: bool) {
        mutant!(AssemblyCapped, is_assembling = false);
        mutant!(LeaseUncapped, return);
        if self.passes.is_multiple_of(PASSES_PER_LEASE) {
            let Settings { lease_ms, upload_lifetime_ms, .. } = self.backend.settings();
            let lease_ms = if is_assembling { upload_lifetime_ms } else { lease_ms };
            let too_long = KeyOperation::new(id.record_key())
                .when(Condition::ExpiresBefore(Expiry::Never))
                .when(Condition::ExpiresAfter(Expiry::After(2 * lease_ms)));
            _ = self.backend.transact(Transaction::new([too_long.then(Mutation::Expire(Expiry::After(lease_ms)))])).await;
        }
    }

    async fn check_chunks(&self, id: ObjectId, chunks: &[Listed]) {
        let record = match self.read(id.record_key()).await {
            Reply::Found(found) if is_assembling(&found) => Some(Record::Open),
            Reply::Found(found) => Record::of(&found),
            Reply::Missing(_) if self.confirm_absence(id).await => return self.delete(chunks).await,
            Reply::Missing(_) => Some(Record::Retired),
            _ => None,
        };
        let mut unused = Vec::new();
        if let Some(Record::Published(key)) = &record
            && let Some(used) = self.used_chunks(id, key).await
        {
            unused = unused_chunks(&used, chunks);
            mutant!(UnusedPartsKept, unused.clear());
            self.delete(&unused).await;
        }
        let (bytes, mut usage) = (bytes_of(chunks) - bytes_of(&unused), self.usage.borrow_mut());
        match record {
            Some(Record::Open) => usage.uploading_bytes += bytes,
            Some(Record::Retired) => usage.pending_bytes += bytes,
            Some(Record::Published(_)) | None => usage.stored_bytes += bytes,
        }
    }

    /// Deletes the table of a multipart upload that has ended. A record never returns to the state *assembling*.
    async fn check_table(&self, id: ObjectId, pages: &[Listed]) {
        let has_ended = match self.read(id.record_key()).await {
            Reply::Found(found) => Record::of(&found).is_some(),
            Reply::Missing(_) => self.confirm_absence(id).await,
            _ => false,
        };
        if has_ended {
            self.delete(pages).await;
        }
    }

    async fn used_chunks(&self, id: ObjectId, key: &Bytes) -> Option<UsedChunks> {
        if let Some(used) = self.layouts.borrow().get(&id) {
            return Some(used.clone());
        }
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
        let record = KeyOperation::new(id.record_key());
        let overwrite = record.clone().when(Condition::Absent).then(Record::Retired.write(Expiry::At(1)));
        let transaction = Transaction::new([overwrite, record.then(Mutation::Delete(String::new()))]);
        self.backend.transact(transaction).await.is_ok_and(|outcome| outcome.succeeded())
    }

    async fn delete(&self, chunks: &[Listed]) {
        let remove = |key| {
            Request::Remove(Remove {
                key,
                path: String::new(),
                context: Bytes::new(),
                w: Quorum::Default,
                deadline_ms: 0,
                retry: None,
                strict: true,
            })
        };
        for group in chunks.chunks(DELETES_IN_FLIGHT_PER_OBJECT) {
            let calls: Vec<(B::Call, u64)> =
                group.iter().map(|(key, bytes)| (self.backend.call(remove(key.clone())), *bytes)).collect();
            for (call, bytes) in calls {
                match call.await {
                    Reply::Written(_) => self.usage.borrow_mut().reclaimed_bytes += bytes,
                    _ => self.usage.borrow_mut().pending_bytes += bytes,
                }
            }
        }
    }

    fn read(&self, key: Bytes) -> B::Call {
        self.reads.update(|reads| reads + 1);
        self.backend.call(get(key, Quorum::Exactly(1)))
    }
}

fn is_assembling(record: &Found) -> bool {
    matches!(&record.value, Some(Value::Bytes(bytes)) if bytes.first() == Some(&ASSEMBLING))
}

fn bytes_of(keys: &[Listed]) -> u64 {
    keys.iter().map(|(_, bytes)| bytes).sum()
}

/// The chunks outside every extent, which belong to parts that were replaced, left out or never finished.
fn unused_chunks(used: &[Range<u64>], chunks: &[Listed]) -> Vec<Listed> {
    let is_used =
        |index: u64| used.get(used.partition_point(|indexes| indexes.end <= index)).is_some_and(|next| next.start <= index);
    let is_unused = |key: &[u8]| matches!(InternalKey::parse(key), Some(InternalKey::Chunk(_, index)) if !is_used(index.into()));
    chunks.iter().filter(|(key, _)| is_unused(key)).cloned().collect()
}
