//! Object oracle, after healing: every visible object is whole, and nothing else takes space.

use super::operations::USER;
use super::{DownloadSpec, object_key};
use crate::oracle::Violation;
use crate::world::World;
use crate::world::faults::JUMP_MS;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{Failure, KeyOperation, Mutation, Quorum, Transaction};
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::message::{FetchMode, Manifest, Reply, Request, is_internal_key};
use henge::unstable::ring::PartitionId;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// The time for each step (microseconds). An expired record without chunks is purged only after the grace period.
const TIMEOUT: u64 = 2_000 * EXPIRY_GRACE_MS;
/// The time between two attempts at a step (microseconds).
const RETRY_DELAY: u64 = 1_000_000;

impl World {
    /// Audits the objects, deletes them, and stops the collectors when nothing is left.
    pub(in crate::world) fn finish_objects(&mut self) {
        let Some(plan) = self.plan.objects else { return };
        self.wait_until("every stream has ended", |world| world.objects.clients.iter().all(Option::is_none));
        let keys = move || (0..plan.keys).map(object_key);
        let read_all = async move |task: Task| {
            for key in keys() {
                task.download_all(&key, Quorum::All, DownloadSpec::WHOLE).await?;
            }
            task.scan().await.map(|()| true)
        };
        self.audit("every visible object can be read", read_all);
        self.audit("only visible objects have chunks and records", async move |task| task.finds_no_garbage(keys()).await);
        self.audit("every visible object can still be read", read_all);
        self.audit("the key count omits internal keys", async |task| task.counts_only_user_keys().await);
        self.audit("deleted objects leave nothing behind", async move |task| {
            for key in keys() {
                task.transact_as(USER, Transaction::new([KeyOperation::new(key).then(Mutation::Delete(String::new()))])).await?;
            }
            Ok::<_, Failure>(task.query(|world| world.internal_keys() == 0).await)
        });
        self.objects.is_collecting = false;
        self.tasks.kill_all();
    }

    /// Repeats a check, at one member after the other, until it returns true.
    pub(in crate::world) fn audit<E: Debug + 'static>(
        &mut self,
        what: &str,
        check: impl AsyncFnOnce(Task) -> Result<bool, E> + Copy + 'static,
    ) {
        // The grace period of a deadline without values begins at its timestamp, which a jump may have put ahead.
        let lead = if self.clocks_jumped { JUMP_MS as u64 * 1_000 } else { 0 };
        let end = self.time + lead + TIMEOUT;
        for node in self.contacts().into_iter().cycle() {
            let result = self.run_task(node, check);
            if matches!(result, Some(Ok(true))) || !self.violations.is_empty() {
                return;
            }
            if self.time >= end {
                let what = format!("timed out waiting until {what}: {result:?}, with {} internal keys", self.internal_keys());
                return self.violations.push(Violation::new("object", what));
            }
            self.run_to(self.time + RETRY_DELAY);
        }
    }

    /// The chunks and records of all running peers, counting every replica.
    pub(crate) fn internal_keys(&self) -> u64 {
        (0..self.nodes.len()).map(|n| self.internal_keys_at(n)).sum()
    }

    pub(crate) fn internal_keys_at(&self, n: usize) -> u64 {
        let Some(store) = self.nodes[n].peer.as_ref().filter(|_| self.nodes[n].is_member).map(|peer| peer.store()) else {
            return 0;
        };
        self.partitions().into_iter().filter(|it| store.has_partition(*it)).map(|it| store.internal_keys(it)).sum()
    }

    fn user_keys_at(&mut self, n: usize) -> u64 {
        let mut keys = self.all_keys();
        keys.retain(|key| !is_internal_key(key) && self.holds(n, self.partition_of(key)));
        keys.retain(|key| self.fetch_entry(n, key, FetchMode::Dots).is_some_and(|entry| !entry.live().is_empty()));
        keys.len() as u64
    }
}

/// Each part of a multipart upload starts a new chunk, so the length alone does not give their number.
fn chunks_of(manifest: &Manifest) -> u64 {
    let (mut chunks, mut offset) = (0, 0);
    while offset < manifest.length {
        let key = manifest.chunk_key(offset);
        let end = manifest.length.min(offset + u64::from(manifest.chunk_bytes));
        offset = (offset + 1..=end).rfind(|end| manifest.chunk_key(end - 1) == key).expect("a chunk has its first byte");
        chunks += 1;
    }
    chunks
}

impl Task {
    pub(in crate::world) async fn finds_no_garbage(&self, keys: impl Iterator<Item = Bytes>) -> Result<bool, Failure> {
        let mut chunks = BTreeMap::new();
        for key in keys {
            let manifests = self.read_unchecked(&key, Quorum::All).await?.manifests;
            chunks.extend(manifests.iter().map(|manifest| (manifest.id, chunks_of(manifest))));
        }
        let needed = chunks.values().sum::<u64>() + chunks.len() as u64;
        let owners = |world: &World| world.owners_of(PartitionId(0)).len() as u64;
        Ok(self.query(move |world| world.roots_are_equal() && world.internal_keys() == needed * owners(world)).await)
    }

    async fn counts_only_user_keys(&self) -> Result<bool, Failure> {
        let n = self.node;
        let expected = self.query(move |world| world.user_keys_at(n)).await;
        Ok(matches!(self.request(Request::Status).await?, Reply::Status(status) if status.member.keys == expected))
    }
}
