//! Garbage collection. The first live owner of each partition walks its internal keys in every pass, the others rarely.
//!
//! Overwrites, deletes and expiry know nothing of objects. Reads of one replica only select candidates; a transaction then decides.
//! Any step may fail or run twice, also on two peers at once, and the next pass makes up for it.

use super::Backend;
use super::ObjectUsage;
use super::backend::get;
use super::record::Record;
use crate::broken::mutant;
use crate::message::{
    Condition, Expiry, InternalKey, KeyOperation, Mutation, ObjectId, Quorum, Remove, Reply, Request, Transaction,
};
use crate::ring::PartitionId;
use bytes::Bytes;

/// Passes per lease, if they are quick.
const PASSES_PER_LEASE: u64 = 24;
/// The pause after a pass grows by this much for each read that it made, which bounds the cost of objects that never change.
const PAUSE_MS_PER_READ: u64 = 2;
const DELETES_IN_FLIGHT_MAX: usize = 32;
/// The wait for an idle partition's index to load, and the number of such waits.
const LOAD_WAIT: (u64, usize) = (50, 100);

/// One peer's garbage collector.
pub struct Collector<B> {
    backend: B,
    usage: ObjectUsage,
    reads: u64,
    passes: u64,
}

impl<B: Backend> Collector<B> {
    /// Collects until the future is dropped, and reports after each pass.
    pub async fn run(backend: B, mut report: impl FnMut(ObjectUsage)) {
        let mut collector = Collector { backend, usage: ObjectUsage::default(), reads: 0, passes: 0 };
        loop {
            let pause_ms = std::mem::take(&mut collector.reads) * PAUSE_MS_PER_READ;
            collector.backend.sleep(pause_ms.max(collector.backend.settings().lease_ms / PASSES_PER_LEASE)).await;
            collector.usage = ObjectUsage { reclaimed_bytes: collector.usage.reclaimed_bytes, ..ObjectUsage::default() };
            for (partition, is_first_owner) in collector.backend.partitions_to_collect().await {
                if is_first_owner {
                    collector.sweep(partition).await;
                } else if (collector.passes + u64::from(partition.0)).is_multiple_of(PASSES_PER_LEASE) {
                    // A first owner with a full disk misses chunks and overwrites, and so the garbage that they leave here.
                    mutant!(OnlyFirstCollects, continue);
                    let counted = collector.usage;
                    collector.sweep(partition).await;
                    collector.usage = ObjectUsage { reclaimed_bytes: collector.usage.reclaimed_bytes, ..counted };
                }
            }
            collector.passes += 1;
            report(collector.usage);
        }
    }

    async fn sweep(&mut self, partition: PartitionId) {
        let object_of = |key: &[u8]| {
            InternalKey::parse(key).map(|key| if let InternalKey::Chunk(id, _) = key { InternalKey::Chunk(id, 0) } else { key })
        };
        let mut page = self.list(partition, Bytes::new()).await;
        while let Some((last, _)) = page.last().cloned() {
            for run in page.chunk_by(|a, b| object_of(&a.0) == object_of(&b.0)) {
                match object_of(&run[0].0) {
                    Some(InternalKey::Record(id)) => self.check_record(id).await,
                    Some(InternalKey::Chunk(id, _)) => self.check_chunks(id, run).await,
                    None => {}
                }
            }
            page = self.list(partition, last).await;
        }
    }

    async fn list(&self, partition: PartitionId, after: Bytes) -> Vec<(Bytes, u64)> {
        for _ in 0..LOAD_WAIT.1 {
            match self.backend.list_internal(partition, after.clone()).await {
                Some(page) => return page,
                None => self.backend.sleep(LOAD_WAIT.0).await,
            }
        }
        Vec::new()
    }

    /// Retires an object that no version of its key names. The transaction also makes that fact durable on a majority.
    async fn check_record(&mut self, id: ObjectId) {
        let Reply::Found(found) = self.read(id.record_key()).await else { return };
        let Some(Record::Published(key)) = Record::of(&found) else { return self.cap_lease(id).await };
        let mut is_named =
            matches!(self.read(key.clone()).await, Reply::Found(found) if found.manifests().any(|manifest| manifest.id == id));
        let mut unnamed = KeyOperation::new(key.clone()).when(Condition::LacksObject(id));
        mutant!(RetiredUnconfirmed, unnamed.conditions.clear());
        mutant!(SiblingObjectIgnored, is_named = false);
        mutant!(NeverRetired, is_named = true);
        if is_named {
            self.usage.objects += 1;
        } else {
            let retire =
                Record::Published(key).expect(id).then(Record::Retired.write(Expiry::After(self.backend.settings().lease_ms)));
            drop(self.backend.transact(Transaction::new([unnamed, retire])).await);
        }
    }

    /// Now and then, shortens a lease that a proposer granted while its clock was far ahead.
    async fn cap_lease(&mut self, id: ObjectId) {
        mutant!(LeaseUncapped, return);
        if self.passes.is_multiple_of(PASSES_PER_LEASE) {
            let lease_ms = self.backend.settings().lease_ms;
            let too_long = KeyOperation::new(id.record_key())
                .when(Condition::ExpiresBefore(Expiry::Never))
                .when(Condition::ExpiresAfter(Expiry::After(2 * lease_ms)));
            _ = self.backend.transact(Transaction::new([too_long.then(Mutation::Expire(Expiry::After(lease_ms)))])).await;
        }
    }

    async fn check_chunks(&mut self, id: ObjectId, chunks: &[(Bytes, u64)]) {
        let bytes: u64 = chunks.iter().map(|(_, bytes)| bytes).sum();
        let record = match self.read(id.record_key()).await {
            Reply::Found(found) => Record::of(&found),
            Reply::Missing(_) if self.confirm_absence(id).await => return self.delete(chunks).await,
            Reply::Missing(_) => Some(Record::Retired),
            _ => None,
        };
        match record {
            Some(Record::Open) => self.usage.uploading_bytes += bytes,
            Some(Record::Retired) => self.usage.pending_bytes += bytes,
            Some(Record::Published(_)) | None => self.usage.stored_bytes += bytes,
        }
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

    async fn delete(&mut self, chunks: &[(Bytes, u64)]) {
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
        for group in chunks.chunks(DELETES_IN_FLIGHT_MAX) {
            let calls: Vec<(B::Call, u64)> =
                group.iter().map(|(key, bytes)| (self.backend.call(remove(key.clone())), *bytes)).collect();
            for (call, bytes) in calls {
                match call.await {
                    Reply::Written(_) => self.usage.reclaimed_bytes += bytes,
                    _ => self.usage.pending_bytes += bytes,
                }
            }
        }
    }

    fn read(&mut self, key: Bytes) -> B::Call {
        self.reads += 1;
        self.backend.call(get(key, Quorum::Exactly(1)))
    }
}
