//! Searches a peer's index and its serial databases for the largest keys. It reads no values, apart from a few manifests.

use super::Monitor;
use crate::activity::{KeyName, Largest, ROWS_MAX};
use crate::message::{InternalKey, ObjectId, is_internal_key};
use crate::object::find_published;
use crate::ring::PartitionId;
use crate::server::driver::SharedDriver;
use crate::storage::KeyWalk;
use futures_util::future::join_all;
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// A step holds up requests, for about a tenth of a millisecond.
const KEYS_PER_STEP: usize = 4_096;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// The pause after a search is this many times the processor time that it took, and at least `SEARCH_PAUSE_MIN`.
const SEARCH_PAUSE_FACTOR: u32 = 200;
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(2);
/// An idle serial database offers its copy only once per tick, which is shorter.
const COPY_WAIT: Duration = Duration::from_millis(300);
/// The number of objects whose chunks are added up. Beyond twice that, the smaller ones are forgotten.
const OBJECTS_TRACKED: usize = 2_048;

struct Search<'a> {
    driver: &'a SharedDriver,
    monitor: &'a Monitor,
    largest: Largest<KeyName>,
    /// The size of the chunks that this peer has of each large object. That only selects candidates, since it may lack most.
    chunk_bytes: HashMap<ObjectId, u64>,
    busy: Duration,
}

pub(super) async fn keep_searching(driver: &SharedDriver, monitor: &Monitor) -> Infallible {
    loop {
        let mut search =
            Search { driver, monitor, largest: Largest::new(ROWS_MAX), chunk_bytes: HashMap::new(), busy: Duration::ZERO };
        search.search_serial_databases().await;
        search.search_index().await;
        search.measure_objects().await;

        monitor.publish_largest(search.largest.rows(), true);
        sleep(SEARCH_PAUSE_MIN.max(search.busy * SEARCH_PAUSE_FACTOR)).await;
    }
}

impl Search<'_> {
    async fn search_serial_databases(&mut self) {
        let Some(usage) = self.driver.borrow().frontends.serial_usage().cloned() else { return };
        let copies = usage.request_copies();
        sleep(COPY_WAIT).await;

        let search = move || {
            let began = Instant::now();
            (copies.largest_keys(ROWS_MAX), began.elapsed())
        };
        if let Ok((largest, busy)) = spawn_blocking(search).await {
            self.largest = largest;
            self.busy += busy;
        }
    }

    async fn search_index(&mut self) {
        let partitions = self.driver.borrow().peer.topology().map_or(0, |topology| topology.serving().partitions());
        let mut budget = KEYS_PER_STEP;

        for partition in (0..partitions).map(PartitionId) {
            let mut walk = KeyWalk::default();
            while self.step(partition, &mut walk, &mut budget) != Some(true) {
                self.monitor.publish_largest(self.largest.rows(), false);
                sleep(STEP_PAUSE).await;
                budget = KEYS_PER_STEP;
            }
        }
    }

    /// See `Peer::walk_sizes`.
    fn step(&mut self, partition: PartitionId, walk: &mut KeyWalk, budget: &mut usize) -> Option<bool> {
        let began = Instant::now();
        let mut driver = self.driver.borrow_mut();
        let wall_ms = driver.clock.now().wall_ms;

        let is_done = driver.list_loading(|peer| {
            peer.walk_sizes(partition, walk, budget, |store, key, bytes| {
                if is_internal_key(key) {
                    if let Some(InternalKey::Chunk(id, _)) = InternalKey::parse(key) {
                        *self.chunk_bytes.entry(id).or_default() += bytes;
                    }
                } else if self.largest.admits(bytes) && !store.is_hidden(partition, key, wall_ms) {
                    self.largest.offer(KeyName::of(key), bytes);
                }
            })
        });

        if self.chunk_bytes.len() > 2 * OBJECTS_TRACKED {
            self.keep_largest_objects(OBJECTS_TRACKED);
        }
        self.busy += began.elapsed();
        is_done
    }

    fn keep_largest_objects(&mut self, count: usize) {
        let mut objects = Vec::from_iter(self.chunk_bytes.drain());
        objects.sort_unstable_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        self.chunk_bytes.extend(objects.into_iter().take(count));
    }

    async fn measure_objects(&mut self) {
        self.keep_largest_objects(ROWS_MAX);
        let backend = self.driver.borrow().frontends.objects().backend().clone();

        let found = join_all(self.chunk_bytes.keys().map(|id| find_published(&backend, *id))).await;
        for (key, manifest) in found.into_iter().flatten() {
            self.largest.offer(KeyName::of(&key), manifest.length);
        }
    }
}
