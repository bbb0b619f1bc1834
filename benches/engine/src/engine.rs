//! Drives henge's store with the same disk threads as a peer.

use bytes::Bytes;
use henge::message::{ClusterId, MemberInfo, SyncMode};
use henge::unstable::ring::{Change, PartitionId};
use henge::unstable::server::disk::DiskThreads;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{DiskDone, DiskEvent, DiskJob, OpenFiles, OpenOptions, Store, StoreError, StoreOptions, execute};
use henge::unstable::vclock::{DotSet, ExpiresAt, Kind, Path, Timestamp, Version};
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc::UnboundedReceiver;

/// The cluster default.
const PARTITIONS: u16 = 256;
/// Unwritten WAL bytes allowed before the writer blocks.
const PENDING_BYTES_MAX: usize = 4 << 20;

/// A store and its disk threads.
pub struct Engine {
    pub store: Store,
    disk: Arc<FileDisk>,
    files: OpenFiles<FileDisk>,
    threads: DiskThreads,
    done: UnboundedReceiver<DiskDone>,
    in_flight: usize,
    pub written: BytesWritten,
    /// Longest time that the core spent handling a disk completion.
    pub longest: Duration,
}

/// Bytes submitted to the disk since the store was opened.
#[derive(Clone, Copy, Default)]
pub struct BytesWritten {
    pub log: u64,
    pub checkpoints: u64,
    pub copies: u64,
    pub zeros: u64,
}

impl BytesWritten {
    fn count(&mut self, job: &DiskJob) {
        match job {
            DiskJob::Write(job) => self.log += job.bytes.len() as u64,
            DiskJob::StoreImage(job) => {
                self.checkpoints += (job.bytes.len() + job.spare.as_ref().map_or(0, |spare| spare.len())) as u64
            }
            // The manifest is written twice.
            DiskJob::StoreManifest(job) => self.checkpoints += 2 * job.bytes.len() as u64,
            DiskJob::Copy(job) => self.copies += job.records.iter().map(|(_, size)| u64::from(*size)).sum::<u64>(),
            DiskJob::Prepare(job) if job.of.is_none() && job.with_zeros => self.zeros += job.segment.size,
            _ => {}
        }
    }

    pub fn all(&self) -> u64 {
        self.log + self.checkpoints + self.copies + self.zeros
    }
}

impl Engine {
    /// Opens a store with a value cache of `cache_bytes`, bootstrapping a one-member cluster if it is new.
    pub fn open(root: &FilePath, sync: SyncMode, cache_bytes: usize) -> Engine {
        Engine::open_with(root, &StoreOptions { sync, cache_bytes, log: OpenOptions::new(wall_ms(), rand::random()) })
    }

    pub fn open_with(root: &FilePath, options: &StoreOptions) -> Engine {
        let disk = Arc::new(FileDisk::open(root).expect("the data directory opens"));
        let (mut store, _) = Store::open(&*disk, options).expect("the store opens");
        if store.membership().is_empty() {
            let founder = MemberInfo {
                member: store.member(),
                name: "alone".into(),
                address: "127.0.0.1:1".into(),
                zone: String::new(),
                weight: 1,
            };
            let change = Change::Formed {
                cluster: ClusterId(1),
                secret: [7; 16],
                partitions: PARTITIONS,
                replicas: 1,
                placement_rule: 1,
                founders: vec![founder],
            };
            store.append_membership(&change);
        }
        let (threads, done) = DiskThreads::start(disk.clone()).expect("the disk threads start");
        Engine {
            store,
            disk,
            files: OpenFiles::default(),
            threads,
            done,
            in_flight: 0,
            written: BytesWritten::default(),
            longest: Duration::ZERO,
        }
    }

    /// Prefetches the next batch's data into the CPU cache.
    pub fn prefetch(&self, keys: &[Bytes], are_read: bool) {
        self.store.prefetch(keys.iter().map(|key| Some((partition_of(key), &key[..], are_read))));
    }

    /// Overwrites a key.
    pub fn put(&mut self, key: &Bytes, value: &Bytes) {
        let partition = partition_of(key);
        let dot = self.store.issue_dots(partition, 1);
        let time = Timestamp(dot.counter);
        let version = Version {
            dot,
            path: Path::default(),
            kind: Kind::Bytes,
            value: value.clone(),
            time,
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        };
        // Act as a coordinator whose client has seen all current versions.
        let context = match self.store.read_dots(partition, key) {
            Ok((entry, _)) => entry.dots().collect(),
            Err(error) => panic!("the dot of a plain value must be in the index: {error:?}"),
        };
        let packed = pack_with(&version, context);
        self.store.apply(partition, key, &packed, None).expect("a plain value needs no disk read");
    }

    /// Reads a value, from the disk if need be.
    pub fn get(&mut self, key: &Bytes) -> Option<Bytes> {
        let partition = partition_of(key);
        loop {
            match self.store.read(partition, key) {
                Ok((entry, _)) => return entry.live().first().map(|version| version.value.clone()),
                Err(StoreError::Cold(location)) => {
                    let job = DiskJob::Read(self.store.read_job(0, location));
                    let done = execute(&*self.disk, &mut self.files, job);
                    assert!(matches!(self.store.on_disk(done), DiskEvent::Record { result: Ok(()), .. }), "the read succeeds");
                }
                Err(error) => panic!("read failed: {error:?}"),
            }
        }
    }

    /// Reads keys with up to `depth` disk reads in flight, batching and prefetching as a peer does. Returns the number of values
    /// found.
    pub fn get_all(&mut self, keys: &[Bytes], depth: usize) -> usize {
        let (mut found, mut requested, mut waiting) = (0, 0, 0);
        let mut records = Vec::new();
        while requested < keys.len() || waiting > 0 {
            if requested == keys.len() || waiting == depth {
                assert!(self.done.blocking_recv_many(&mut records, depth) > 0, "the threads run");
            }
            let tickets = records.iter().map(|done| match done {
                DiskDone::Read(record) => record.ticket as usize,
                _ => panic!("unexpected disk completion"),
            });
            let until = keys.len().min(requested + depth - waiting);
            self.store.prefetch(tickets.chain(requested..until).map(|at| Some((partition_of(&keys[at]), &keys[at][..], false))));
            waiting -= records.len();
            for done in records.drain(..) {
                let event = self.store.on_disk(done);
                let DiskEvent::Record { ticket, result: Ok(()) } = event else { panic!("read failed: {event:?}") };
                let key = &keys[ticket as usize];
                found += self.store.read(partition_of(key), key).expect("its record has just been read").0.live().len();
            }
            for at in requested..until {
                match self.store.read(partition_of(&keys[at]), &keys[at]) {
                    Ok((entry, _)) => found += entry.live().len(),
                    Err(StoreError::Cold(location)) => {
                        let job = self.store.read_job(at as u64, location);
                        assert!(self.threads.run(DiskJob::Read(job)), "the threads run");
                        waiting += 1;
                    }
                    Err(error) => panic!("read failed: {error:?}"),
                }
            }
            requested = until;
        }
        found
    }

    /// Handles completions and submits new jobs. Blocks only where a peer would reject writes.
    pub fn poll(&mut self) {
        while let Ok(done) = self.done.try_recv() {
            self.on_disk(done);
        }
        self.submit_jobs();
        while self.store.pending_bytes() > PENDING_BYTES_MAX {
            self.wait();
        }
    }

    /// Waits until all writes have reached the OS or are durable, according to the sync mode.
    pub fn flush(&mut self) {
        loop {
            self.submit_jobs();
            match self.in_flight {
                0 if self.store.pending_bytes() == 0 => return,
                _ => self.wait(),
            }
        }
    }

    /// Stops the store cleanly and releases its data directory.
    pub fn stop(mut self) {
        self.store.stop();
        while !self.store.is_stopped() {
            self.submit_jobs();
            self.wait();
        }
        self.flush();
        drop(self.threads);
        // The disk threads hold the directory lock until they exit.
        while Arc::strong_count(&self.disk) > 1 {
            std::thread::yield_now();
        }
    }

    fn wait(&mut self) {
        if self.in_flight > 0 {
            let done = self.done.blocking_recv().expect("the threads run");
            self.on_disk(done);
        } else {
            // The next batch is not due yet.
            std::thread::sleep(Duration::from_millis(1));
        }
        self.submit_jobs();
    }

    fn on_disk(&mut self, done: DiskDone) {
        self.in_flight -= 1;
        let started = Instant::now();
        let event = self.store.on_disk(done);
        self.longest = self.longest.max(started.elapsed());
        assert!(!matches!(event, DiskEvent::Lost { .. } | DiskEvent::Failed { .. }), "disk error: {event:?}");
    }

    fn submit_jobs(&mut self) {
        let now = wall_ms();
        if let Some(job) = self.store.take_log_write(now) {
            self.in_flight += 1;
            self.written.count(&job);
            assert!(self.threads.write_log(job), "the thread runs");
        }
        while let Some(job) = self.store.take_background_job(now, now) {
            self.in_flight += 1;
            self.written.count(&job);
            assert!(self.threads.run(job), "the threads run");
        }
    }
}

/// Packs a plain version for replication, with the context that it supersedes.
fn pack_with(version: &Version, context: DotSet) -> Bytes {
    henge::unstable::vclock::pack(&henge::unstable::vclock::Entry::new(vec![version.clone()], context))
}

/// The partition of a key.
pub fn partition_of(key: &[u8]) -> PartitionId {
    henge::unstable::ring::partition_of(key, PARTITIONS)
}

pub fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}
