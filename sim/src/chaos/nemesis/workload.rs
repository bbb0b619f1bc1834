//! The nemesis workload: clients continuously read and write a few shared keys with fresh, stale or no contexts.

use crate::chaos::cluster::Cluster;
use crate::chaos::recorder::{Context, Recorder, SharedHistory, WriteOp};
use crate::history::KeyId;
use crate::rng::SimRng;
use henge::message::Quorum;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// All clients of a cluster.
pub struct Workload {
    /// One client pinned to each peer, followed by the unpinned clients.
    pub recorders: Vec<Recorder>,
}

/// Number of unpinned clients, which route and fail over normally.
const UNPINNED_CLIENTS: usize = 3;
/// Request timeout.
const DEADLINE_MS: u32 = 2_000;
/// Large values, as (one in how many, size in bytes).
const LARGE_VALUES: (u64, usize) = (12, 24 << 10);

/// A running workload.
pub struct RunningWorkload {
    tasks: JoinSet<()>,
    is_stopped: Arc<AtomicBool>,
}

impl Workload {
    /// Connects the clients, which record their history in `shared_history`.
    ///
    /// # Errors
    /// A peer does not respond.
    pub async fn connect(cluster: &Cluster, shared_history: &SharedHistory) -> Result<Workload, String> {
        let mut recorders = Vec::new();
        for peer in 0..cluster.len() {
            recorders.push(Recorder::pinned(peer, cluster.client_address(peer), shared_history).await?);
        }
        let addresses: Vec<String> = (0..cluster.len()).map(|peer| cluster.advertised(peer).to_string()).collect();
        for number in 0..UNPINNED_CLIENTS {
            recorders.push(Recorder::unpinned(cluster.len() + number, &addresses, shared_history).await?);
        }
        Ok(Workload { recorders })
    }

    /// Switches the clients to a new history.
    pub fn switch_history(&mut self, shared_history: &SharedHistory) {
        self.recorders.iter_mut().for_each(|recorder| *recorder = recorder.with_history(shared_history));
    }

    /// Starts the workload on these keys.
    pub fn start(&self, keys: &[KeyId], seed: u64) -> RunningWorkload {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (number, recorder) in self.recorders.iter().enumerate() {
            tasks.spawn(run_client(recorder.clone(), keys.to_vec(), SimRng::new(seed, 1 + number as u64), is_stopped.clone()));
        }
        RunningWorkload { tasks, is_stopped }
    }
}

impl RunningWorkload {
    /// Stops the workload and waits for in-flight operations.
    pub async fn stop(mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        while let Some(joined) = self.tasks.join_next().await {
            if let Err(error) = joined
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }
}

fn is_document(key: KeyId) -> bool {
    key.0 % 3 == 2
}

async fn run_client(recorder: Recorder, keys: Vec<KeyId>, mut rng: SimRng, is_stopped: Arc<AtomicBool>) {
    let mut contexts: BTreeMap<KeyId, Context> = BTreeMap::new();
    while !is_stopped.load(Ordering::Relaxed) {
        let key = *rng.pick(&keys);
        let succeeded = match rng.weighted(&[30, 40, 12, 8, 2]) {
            0 => {
                let r = [Quorum::Default, Quorum::Exactly(1), Quorum::All][rng.weighted(&[7, 2, 1])];
                let result = recorder.read(key, r, DEADLINE_MS).await;
                result.map(|result| contexts.insert(key, result.context)).is_some()
            }
            // Write with the last response's context, which may be stale, or with a freshly read one.
            choice @ (1 | 3) => {
                let known = contexts.remove(&key).filter(|_| rng.chance(0.6));
                let context = match known {
                    Some(context) => Some(context),
                    None => recorder.read(key, Quorum::Default, DEADLINE_MS).await.map(|result| result.context),
                };
                match context {
                    None => false,
                    Some(context) => {
                        let op = if choice == 3 { WriteOp::Remove } else { pick_write(key, &mut rng) };
                        let next = recorder.write(key, op, Some(&context), DEADLINE_MS).await;
                        next.map(|next| contexts.insert(key, next)).is_some()
                    }
                }
            }
            choice => {
                let op = if choice == 2 { pick_write(key, &mut rng) } else { WriteOp::Remove };
                let next = recorder.write(key, op, None, DEADLINE_MS).await;
                next.map(|next| contexts.insert(key, next)).is_some()
            }
        };
        // Back off after a failure.
        let pause_ms = if succeeded { rng.between(5, 45) } else { rng.between(80, 250) };
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Picks a write other than a delete.
fn pick_write(key: KeyId, rng: &mut SimRng) -> WriteOp {
    if is_document(key) {
        return *rng.pick(&[
            WriteOp::PutDocument(&["one", "other", "shared"]),
            WriteOp::Set("one"),
            WriteOp::Set("other"),
            WriteOp::Set("shared"),
        ]);
    }
    if rng.below(LARGE_VALUES.0) == 0 { WriteOp::PutLarge(LARGE_VALUES.1) } else { WriteOp::Put }
}
