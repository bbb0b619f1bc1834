//! The request loop of one benchmark connection.

use super::keys::{Choice, Dice, Draws, Keys};
use super::schedule::Pace;
use super::stats::Tally;
use super::transport::{Outcome, Wire};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The workload of one connection.
pub(super) struct Lane {
    /// Connection index.
    pub(super) number: usize,
    pub(super) keys: Keys,
    pub(super) choice: Choice,
    pub(super) value: Bytes,
    /// Maximum operations in flight.
    pub(super) pipeline: usize,
    /// Percentage of operations that are puts.
    pub(super) put_percent: u32,
    /// End of the warm-up. Operations sent earlier are not recorded.
    pub(super) count_from: Instant,
    pub(super) end: Instant,
    /// The open-loop schedule. `None` for a closed loop, where each response triggers the next request.
    pub(super) pace: Option<Arc<Pace>>,
    pub(super) tally: Arc<Mutex<Tally>>,
}

/// An in-flight operation.
struct Sent {
    is_put: bool,
    /// Scheduled send time.
    at: Instant,
    answered: bool,
}

/// In-flight operations, indexed by id.
#[derive(Default)]
struct Window {
    first: u64,
    sent: VecDeque<Sent>,
    open: usize,
}

/// Timeout for responses still outstanding at the end of the run.
const DRAIN: Duration = Duration::from_secs(10);

impl Lane {
    /// Generates load until the run ends. A connection error is recorded in the tally.
    pub(super) async fn run(self, mut wire: Wire) {
        if let Err(why) = self.drive(&mut wire).await {
            self.tally().lost.push(why);
        }
    }

    async fn drive(&self, wire: &mut Wire) -> Result<(), String> {
        let seed = 0x5eed ^ (self.number as u64) << 32;
        let (mut dice, mut draws) = (Dice(!seed), Draws::new(self.choice.clone(), seed));
        let (mut window, mut done, mut started) = (Window::default(), Vec::new(), 0_u64);
        loop {
            // Read the clock once per batch.
            let now = Instant::now();
            let before = started;
            while window.open < self.pipeline
                && let Some(at) = self.next_at(now, started)
            {
                let is_put = dice.below(100) < self.put_percent;
                let key = self.keys.key(draws.next());
                let id = if is_put { wire.put(key, &self.value)? } else { wire.get(key)? };
                window.add(id, Sent { is_put, at, answered: false });
                started += 1;
            }
            if started > before {
                wire.flush().await?;
            }
            let more_is_due = async {
                match &self.pace {
                    Some(pace) if window.open < self.pipeline => pace.more(self.number).await,
                    _ => std::future::pending().await,
                }
            };
            match window.open {
                0 if self.is_over(started) => return Ok(()),
                0 => more_is_due.await,
                _ => {
                    let patience = self.end.saturating_duration_since(now) + DRAIN;
                    tokio::select! {
                        biased;
                        received = wire.receive(&mut done) => received?,
                        () = more_is_due => {}
                        () = tokio::time::sleep(patience) => return Err("timed out waiting for outstanding responses".into()),
                    }
                    self.count(&mut window, &mut done)?;
                }
            }
        }
    }

    /// The scheduled send time of the next operation, or `None` if it is not due.
    fn next_at(&self, now: Instant, started: u64) -> Option<Instant> {
        match &self.pace {
            None => (now < self.end).then_some(now),
            Some(pace) => (started < pace.due(self.number)).then(|| pace.intended(self.number, started)),
        }
    }

    fn is_over(&self, started: u64) -> bool {
        match &self.pace {
            None => Instant::now() >= self.end,
            Some(pace) => pace.is_over() && started >= pace.due(self.number),
        }
    }

    fn count(&self, window: &mut Window, done: &mut Vec<(u64, Outcome)>) -> Result<(), String> {
        if done.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        let mut tally = self.tally();
        for (id, outcome) in done.drain(..) {
            let (is_put, at) = window.take(id).ok_or("received a response to an unknown request")?;
            // A closed loop also excludes responses after `end`, so throughput covers only the measured interval.
            if at >= self.count_from && (now <= self.end || self.pace.is_some()) {
                tally.add(is_put, outcome, now.saturating_duration_since(at));
            }
        }
        Ok(())
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Window {
    fn add(&mut self, id: u64, sent: Sent) {
        if self.sent.is_empty() {
            // Ids on a reused connection do not start at 0.
            self.first = id;
        }
        assert_eq!(id, self.first + self.sent.len() as u64, "operations are numbered in order");
        self.sent.push_back(sent);
        self.open += 1;
    }

    /// Completes an operation and returns `(is_put, send time)`, or `None` if it is not in flight.
    fn take(&mut self, id: u64) -> Option<(bool, Instant)> {
        let place = usize::try_from(id.checked_sub(self.first)?).ok()?;
        let sent = self.sent.get_mut(place).filter(|sent| !sent.answered)?;
        sent.answered = true;
        let taken = (sent.is_put, sent.at);
        self.open -= 1;
        while self.sent.front().is_some_and(|sent| sent.answered) {
            self.sent.pop_front();
            self.first += 1;
        }
        Some(taken)
    }
}

/// Attempts without progress before `fill` gives up on a batch.
const FILL_TRIES: u32 = 50;

/// Writes each key in this connection's share once, so that reads hit.
pub(super) async fn fill(wire: &mut Wire, keys: Keys, choice: &Choice, value: &Bytes, share: (usize, usize)) -> Result<(), String> {
    const BATCH: usize = 64;
    let (nth, of) = share;
    let mine: Vec<u32> = (0..choice.len()).skip(nth).step_by(of).map(|place| choice.at(place)).collect();
    let mut done = Vec::new();
    for batch in mine.chunks(BATCH) {
        let mut left: Vec<u32> = batch.to_vec();
        let mut failures = 0;
        while !left.is_empty() {
            let mut ids = Vec::with_capacity(left.len());
            for number in &left {
                ids.push((wire.put(keys.key(*number), value)?, *number));
            }
            wire.flush().await?;
            let (mut again, mut answered) = (Vec::new(), 0);
            while answered < ids.len() {
                wire.receive(&mut done).await?;
                for (id, outcome) in done.drain(..) {
                    answered += 1;
                    if let Outcome::Failed(_) = outcome {
                        again.extend(ids.iter().find(|(known, _)| *known == id).map(|(_, number)| *number));
                    }
                }
            }
            if again.len() == left.len() {
                failures += 1;
                if failures == FILL_TRIES {
                    return Err("writes keep failing; see `henge status`".into());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            left = again;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_accepts_reordered_responses_and_rejects_duplicates() {
        let (mut window, at) = (Window::default(), Instant::now());
        (7..10).for_each(|id| window.add(id, Sent { is_put: id == 8, at, answered: false }));
        assert_eq!(window.take(8), Some((true, at)));
        assert_eq!((window.take(8), window.take(10), window.take(0), window.open), (None, None, None, 2));
        assert_eq!((window.take(7), window.first), (Some((false, at)), 9));
        assert_eq!((window.take(7), window.take(9), window.open), (None, Some((false, at)), 0));
    }
}
