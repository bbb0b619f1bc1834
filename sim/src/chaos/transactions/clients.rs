//! Concurrent clients that record their transactions.
//!
//! Each workload has one client that routes and fails over as applications do, and one pinned to each peer, so that both sides of
//! a cut get requests for the same keys.

use super::route::Route;
use crate::chaos::nemesis::Summary;
use crate::chaos::nemesis::injector::Injector;
use crate::chaos::{WAIT_TIMEOUT, wait_until};
use crate::linearizability::{Recorder, Report, Workload};
use crate::rng::SimRng;
use henge::client::{Client, Options};
use henge::message::{FailureKind, Transaction};
use henge::unstable::message::TransactionResult;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Each uses one partition. With this many, most faults hit a proposer.
const WORKLOADS: usize = 6;
const DEADLINE_MS: u32 = 800;
const THINK_TIME_MS_MAX: u64 = 60;
/// Keeps clients of unavailable peers from filling the history with failures.
const BACKOFF: Duration = Duration::from_millis(200);

/// The clients of one round. They stop when this is dropped.
pub(super) struct Clients {
    shared: Shared,
    reader: Route,
    tasks: JoinSet<()>,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    recorder: Recorder,
    workloads: Vec<Workload>,
    /// Transactions that wrote, by workload.
    commits: [u64; WORKLOADS],
    reads: Counts,
    writes: Counts,
    is_stopping: bool,
    last_failure: String,
    /// A failure that the injected faults cannot explain.
    unexpected: Option<String>,
}

#[derive(Default)]
struct Counts {
    issued: u64,
    answered: u64,
    refused: u64,
}

impl Clients {
    pub async fn start(injector: &mut Injector<'_>) -> Result<Clients, String> {
        let (cluster, seed) = (&injector.cluster, injector.rng.next_u64());
        let members: Vec<String> = injector.members().into_iter().map(|peer| cluster.advertised(peer).to_string()).collect();
        let client = Client::connect(&members, Options::default()).await.map_err(|error| error.to_string())?;
        let pinned = |peer| Route::Pinned { address: cluster.client_address(peer).to_string(), idle: None };
        let workloads = (0..WORKLOADS).map(|index| Workload::new(format!("{seed:x}-{index}"))).collect();
        let shared = Shared(Arc::new(Mutex::new(State { workloads, ..State::default() })));
        let mut tasks = JoinSet::new();
        for workload in 0..WORKLOADS {
            for route in (0..cluster.len()).map(pinned).chain([Route::Library(client.clone())]) {
                let rng = SimRng::new(seed, tasks.len() as u64);
                tasks.spawn(shared.clone().run_client(route, workload, rng));
            }
        }
        Ok(Clients { shared, reader: Route::Library(client), tasks })
    }

    /// Waits until every workload has written again.
    pub async fn wait_for_progress(&self) -> Result<(), String> {
        let before = self.shared.lock().commits;
        let has_progressed = || self.shared.lock().commits.iter().zip(before).all(|(now, before)| *now > before);
        self.explain(wait_until("transactions to commit", async || has_progressed().then_some(())).await)
    }

    /// Requires a reply to every transaction in flight, and then reads every key.
    pub async fn stop_and_read_all(&mut self) -> Result<(), String> {
        self.shared.lock().is_stopping = true;
        while let Some(ended) = timeout(WAIT_TIMEOUT, self.tasks.join_next()).await.map_err(|_| "a transaction got no reply")? {
            ended.map_err(|error| format!("a client failed: {error}"))?;
        }
        let reads: Vec<Transaction> = self.shared.lock().workloads.iter().flat_map(Workload::final_reads).collect();
        for read in reads {
            self.shared.transact(&mut self.reader, &read).await.map_err(|failure| format!("a final read failed: {failure}"))?;
        }
        self.shared.lock().unexpected.take().map_or(Ok(()), Err)
    }

    /// Adds the requests to `summary`, and checks their history.
    pub async fn check(mut self, summary: &mut Summary) -> Result<Report, String> {
        self.tasks.shutdown().await;
        let State { recorder, reads, writes, .. } = std::mem::take(&mut *self.shared.lock());
        summary.issued += writes.issued;
        summary.acked += writes.answered;
        summary.unknown += writes.issued - writes.answered - writes.refused;
        summary.reads_issued += reads.issued;
        summary.reads_answered += reads.answered;
        summary.reads += reads.answered;
        // The proxies run on this thread.
        tokio::task::spawn_blocking(move || recorder.check()).await.map_err(|error| format!("the checker failed: {error}"))
    }

    fn explain(&self, result: Result<(), String>) -> Result<(), String> {
        result.map_err(|error| format!("{error}; last failure: {}", self.shared.lock().last_failure))
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }

    async fn run_client(self, mut route: Route, workload: usize, mut rng: SimRng) {
        while !self.lock().is_stopping {
            let mut transaction = self.lock().workloads[workload].generate(&mut rng);
            transaction.deadline_ms = DEADLINE_MS;
            match self.transact(&mut route, &transaction).await {
                Ok(outcome) => {
                    let mut state = self.lock();
                    state.workloads[workload].observe(&transaction, &outcome);
                    state.commits[workload] += u64::from(outcome.fencing_token > 0);
                }
                Err(_) => sleep(BACKOFF).await,
            }
            sleep(Duration::from_millis(rng.below(THINK_TIME_MS_MAX))).await;
        }
    }

    async fn transact(&self, route: &mut Route, transaction: &Transaction) -> TransactionResult {
        let call = self.lock().recorder.invoke(transaction);
        self.lock().counts(transaction).issued += 1;
        let reply = route.transact(transaction).await;
        let mut state = self.lock();
        state.recorder.reply(call, &reply);
        state.count_reply(transaction, &reply);
        reply
    }
}

impl State {
    fn counts(&mut self, transaction: &Transaction) -> &mut Counts {
        if transaction.is_read_only() { &mut self.reads } else { &mut self.writes }
    }

    fn count_reply(&mut self, transaction: &Transaction, reply: &TransactionResult) {
        let counts = self.counts(transaction);
        counts.answered += u64::from(reply.is_ok());
        let Err(failure) = reply else { return };
        counts.refused += u64::from(failure.kind != FailureKind::Unknown);
        match failure.kind {
            // The peer stands by.
            FailureKind::NotFormed => {}
            FailureKind::Unknown | FailureKind::Unavailable | FailureKind::Overloaded => self.last_failure = failure.to_string(),
            kind => self.unexpected = Some(format!("a transaction was refused as {kind:?}: {failure}")),
        }
    }
}
