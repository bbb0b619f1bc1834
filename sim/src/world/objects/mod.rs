//! The large-object workload, which runs the real `henge::unstable::object` on the simulated peers.

mod audit;
mod backend;
mod clients;
mod operations;

pub(crate) use operations::{DownloadSpec, UploadEnd, UploadSpec};

use super::s3::UPLOADS_PREFIX;
use super::tasks::Task;
use super::{Event, World};
use crate::oracle::objects::Uploads;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::SyncMode;
use henge::unstable::object::{Collector, ObjectUsage};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const KEY_PREFIX: &str = "object";
/// The time between attempts to start a peer's collector (microseconds).
const RESTART_DELAY: u64 = 300_000;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Objects {
    uploads: Uploads,
    /// The RNG of each client, until it stops.
    clients: Vec<Option<SimRng>>,
    is_collecting: bool,
    /// The last report of each collector.
    usage: Rc<RefCell<BTreeMap<usize, ObjectUsage>>>,
}

/// The name of one of the workload's keys. Every other one has a hash tag, so its chunks are spread.
pub(crate) fn object_key(number: u64) -> Bytes {
    if number % 2 == 1 { format!("{KEY_PREFIX}{{{number}}}") } else { format!("{KEY_PREFIX}{number}") }.into()
}

impl World {
    /// Runs a collector in every process from now on.
    pub(crate) fn start_collectors(&mut self) {
        self.objects.is_collecting = true;
        (0..self.nodes.len()).for_each(|n| self.start_collector(n));
    }

    pub(crate) fn stored_object_bytes(&self) -> u64 {
        self.objects.usage.borrow().values().map(|usage| usage.stored_bytes).sum()
    }

    fn start_collector(&mut self, n: usize) {
        if self.objects.is_collecting {
            let restart =
                move |world: &mut World| world.after(RESTART_DELAY, Event::Resume { client: n, step: World::start_collector });
            let reports = self.objects.usage.clone();
            let collect = async move |task: Task| {
                let report = |usage: ObjectUsage| {
                    reports.borrow_mut().insert(n, usage);
                    task.effect(move |world| {
                        if let Some(peer) = &mut world.nodes[n].peer {
                            peer.report_pending_chunks(usage.pending_bytes);
                        }
                    });
                };
                Collector::run(task.clone(), report).await
            };
            self.spawn_then(n, collect, restart);
        }
    }

    /// True if a power cut may undo acknowledged writes of this key. The workload makes plain writes in every sync mode, because
    /// a lost delete must not bring back a collected object.
    pub(super) fn has_unsynced_writes(&self, key: &[u8]) -> bool {
        self.plan.sync != SyncMode::Always && [KEY_PREFIX, UPLOADS_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}
