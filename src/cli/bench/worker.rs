//! The request loop of one benchmark connection.

use super::keys::{KeySampler, KeySet, Keys, SplitMix64};
use super::schedule::Schedule;
use super::stats::Stats;
use super::transport::{Outcome, Transport};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The workload of one connection.
pub(super) struct Worker {
    /// Connection index.
    pub(super) number: usize,
    pub(super) keys: Keys,
    pub(super) key_set: KeySet,
    pub(super) value: Bytes,
    /// Maximum operations in flight.
    pub(super) pipeline: usize,
    /// Percentage of operations that are puts.
    pub(super) put_percent: u32,
    /// End of the warm-up. Operations sent earlier are not recorded.
    pub(super) measure_from: Instant,
    pub(super) end: Instant,
    /// The open-loop schedule. `None` for a closed loop, where each response triggers the next request.
    pub(super) schedule: Option<Arc<Schedule>>,
    pub(super) stats: Arc<Mutex<Stats>>,
}

/// An in-flight operation.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Operation {
    is_put: bool,
    /// The number of its key.
    key: u32,
    /// Scheduled send time.
    sent_at: Instant,
}

/// In-flight operations, indexed by id.
#[derive(Default)]
struct Window {
    first: u64,
    /// `None` once answered.
    sent: VecDeque<Option<Operation>>,
    in_flight: usize,
    /// Operations that a restarting peer did not run. Their latency includes the next attempt.
    to_resend: Vec<Operation>,
}

/// Timeout for responses still outstanding at the end of the run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

impl Worker {
    /// Generates load until the run ends. A connection error is recorded in `stats`.
    pub(super) async fn run(self, mut transport: Transport) {
        if let Err(reason) = self.drive(&mut transport).await {
            self.stats().connection_errors.push(reason);
        }
    }

    async fn drive(&self, transport: &mut Transport) -> Result<(), String> {
        let seed = 0x5eed ^ (self.number as u64) << 32;
        let mut rng = SplitMix64(!seed);
        let mut sampler = KeySampler::new(self.key_set.clone(), seed);
        let mut window = Window::default();
        let mut done = Vec::new();
        let mut started = 0_u64;

        loop {
            // Read the clock once per batch.
            let now = Instant::now();
            let before = window.in_flight;
            while let Some(operation) = window.to_resend.pop() {
                window.add(self.send(transport, operation)?, operation);
            }
            while window.in_flight < self.pipeline
                && let Some(sent_at) = self.next_at(now, started)
            {
                let operation = Operation { is_put: rng.below(100) < self.put_percent, key: sampler.next(), sent_at };
                window.add(self.send(transport, operation)?, operation);
                started += 1;
            }
            if window.in_flight > before {
                transport.flush().await?;
            }

            let more_is_due = async {
                match &self.schedule {
                    Some(schedule) if window.in_flight < self.pipeline => schedule.wait_until_due(self.number).await,
                    _ => std::future::pending().await,
                }
            };
            match window.in_flight {
                0 if self.is_finished(started) => return Ok(()),
                0 => more_is_due.await,
                _ => {
                    let timeout = self.end.saturating_duration_since(now) + DRAIN_TIMEOUT;
                    let received = tokio::select! {
                        biased;
                        received = transport.receive(&mut done) => received,
                        () = more_is_due => Ok(()),
                        () = tokio::time::sleep(timeout) => return Err("timed out waiting for outstanding responses".into()),
                    };

                    self.record_responses(&mut window, &mut done)?;
                    if let Err(error) = received {
                        transport.fail_over(error)?;
                        window.resend_all();
                    }
                }
            }
        }
    }

    fn send(&self, transport: &mut Transport, operation: Operation) -> Result<u64, String> {
        let key = self.keys.key(operation.key);
        if operation.is_put { transport.put(key, &self.value) } else { transport.get(key) }
    }

    /// The scheduled send time of the next operation, or `None` if it is not due.
    fn next_at(&self, now: Instant, started: u64) -> Option<Instant> {
        match &self.schedule {
            None => (now < self.end).then_some(now),
            Some(schedule) => (started < schedule.due(self.number)).then(|| schedule.scheduled_at(self.number, started)),
        }
    }

    fn is_finished(&self, started: u64) -> bool {
        match &self.schedule {
            None => Instant::now() >= self.end,
            Some(schedule) => schedule.is_finished() && started >= schedule.due(self.number),
        }
    }

    fn record_responses(&self, window: &mut Window, done: &mut Vec<(u64, Outcome)>) -> Result<(), String> {
        if done.is_empty() {
            return Ok(());
        }

        let now = Instant::now();
        let mut stats = self.stats();
        for (id, outcome) in done.drain(..) {
            let operation @ Operation { is_put, sent_at, .. } =
                window.take(id).ok_or("received a response to an unknown request")?;
            if outcome == Outcome::NotRun {
                window.to_resend.push(operation);
            }

            // A closed loop also excludes responses after `end`, so throughput covers only the measured interval.
            if sent_at >= self.measure_from && (now <= self.end || self.schedule.is_some()) {
                stats.add(is_put, outcome, now.saturating_duration_since(sent_at));
            }
        }
        Ok(())
    }

    fn stats(&self) -> MutexGuard<'_, Stats> {
        self.stats.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Window {
    fn add(&mut self, id: u64, operation: Operation) {
        if self.sent.is_empty() {
            // Ids on a reused connection do not start at 0.
            self.first = id;
        }
        assert_eq!(id, self.first + self.sent.len() as u64, "operations are numbered in order");
        self.sent.push_back(Some(operation));
        self.in_flight += 1;
    }

    /// Completes an operation and returns it, or `None` if it is not in flight.
    fn take(&mut self, id: u64) -> Option<Operation> {
        let index = usize::try_from(id.checked_sub(self.first)?).ok()?;
        let taken = self.sent.get_mut(index)?.take()?;
        self.in_flight -= 1;

        while self.sent.front().is_some_and(Option::is_none) {
            self.sent.pop_front();
            self.first += 1;
        }
        Some(taken)
    }

    fn resend_all(&mut self) {
        self.to_resend.extend(self.sent.drain(..).flatten());
        self.in_flight = 0;
    }
}

/// Attempts without progress before `populate` gives up on a batch.
const POPULATE_ATTEMPTS: u32 = 50;

/// Writes every `shards`th key of `key_set` once, starting at index `shard`, so that reads hit.
pub(super) async fn populate(
    transport: &mut Transport,
    keys: Keys,
    key_set: &KeySet,
    value: &Bytes,
    shard: usize,
    shards: usize,
) -> Result<(), String> {
    const BATCH: usize = 64;

    let assigned: Vec<u32> = (0..key_set.len()).skip(shard).step_by(shards).map(|index| key_set.at(index)).collect();
    let mut done = Vec::new();
    for batch in assigned.chunks(BATCH) {
        let mut remaining: Vec<u32> = batch.to_vec();
        let mut failures = 0;
        while !remaining.is_empty() {
            let mut ids = Vec::with_capacity(remaining.len());
            for number in &remaining {
                ids.push((transport.put(keys.key(*number), value)?, *number));
            }
            transport.flush().await?;

            let mut to_retry = Vec::new();
            let mut answered = 0;
            while answered < ids.len() {
                if let Err(error) = transport.receive(&mut done).await {
                    transport.fail_over(error)?;
                    done.clear();
                    to_retry.clone_from(&remaining);
                    break;
                }
                for (id, outcome) in done.drain(..) {
                    answered += 1;
                    if let Outcome::Failed(_) | Outcome::NotRun = outcome {
                        to_retry.extend(ids.iter().find(|(sent_id, _)| *sent_id == id).map(|(_, number)| *number));
                    }
                }
            }

            if to_retry.len() == remaining.len() {
                failures += 1;
                if failures == POPULATE_ATTEMPTS {
                    return Err("writes keep failing; see `henge status`".into());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            remaining = to_retry;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_accepts_reordered_responses_and_rejects_duplicates() {
        let (mut window, sent_at) = (Window::default(), Instant::now());
        let operation = |key| Operation { is_put: true, key, sent_at };
        (7..10).for_each(|id| window.add(id.into(), operation(id)));
        assert_eq!(window.take(8), Some(operation(8)));
        assert_eq!((window.take(8), window.take(10), window.take(0), window.in_flight), (None, None, None, 2));
        assert_eq!((window.take(7), window.first), (Some(operation(7)), 9));
        assert_eq!((window.take(7), window.take(9), window.in_flight), (None, Some(operation(9)), 0));
    }
}
