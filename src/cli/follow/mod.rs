//! The *follower* that a continuous backup and a mirror share.
//!
//! It has one [`Part`] for each partition, and one for the serial databases with the function libraries. Once a second, in a *round*,
//! each part catches up by itself, so one that is slow or unavailable holds up no other. The follower is as current as its oldest
//! part, and commits that time to its [`Destination`].

mod connection;
mod report;
mod serial;

pub(super) use connection::{Connection, has_copies, partition_count};
pub(super) use report::{forget, lags_at};
pub(super) use serial::{CHANGES_BYTES_MAX, Changed, SerialCopies};

use super::Exit;
use super::backup::summary;
use super::output::{self, duration_text};
use super::patience::Patience;
use super::point_in_time::rfc3339;
use super::signals::StopSignals;
use crate::backup::log::Checkpoint;
use crate::base::backoff::Backoff;
use crate::message::Failure;
use futures_util::stream::{FuturesUnordered, StreamExt};
use indicatif::ProgressBar;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// During a long round, the follower commits whenever its oldest part has advanced by this much.
const COMMIT_STEP_MS: u64 = 250;
/// A part gives up after this long, and tries again in the next round, perhaps with a new client.
const PATIENCE_SECONDS: u32 = 3;
/// The partitions that catch up at a time, and those that are listed at a time. Each holds a page of about 1 MiB.
const CATCH_UPS_MAX: usize = 32;
const LISTINGS_MAX: usize = 8;
/// Up to this lag, the follower counts as caught up, and reports no failure.
const LAG_MS_MAX: u64 = 10_000;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Between the sessions that fail to write, each of which reads the serial databases again.
const DISK_RETRY: Backoff = Backoff::from_millis(1_000, 30_000);
/// After SIGTERM or SIGINT, it has this long to take the writes up to then.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Keys that are followed together.
pub(super) trait Part {
    /// Passes on every write that was acknowledged before its turn came, and returns the [time](Follower::now_ms) of that. It is
    /// called again after a failure of a cluster.
    async fn catch_up(&mut self) -> Result<u64, Stop>;
}

/// The directory or the cluster that gets the changes.
pub(super) trait Destination {
    /// Called before each round.
    async fn check(&self) -> Result<(), Exit>;
    /// Called at least once in each round. Makes the progress of the parts durable.
    async fn commit(&self, checkpoint: Checkpoint) -> Result<(), Stop>;
}

/// Why a part has not caught up.
#[derive(Debug)]
pub(super) enum Stop {
    /// It ends the command, unless a cluster is unavailable.
    Exit(Exit),
    /// The follower starts again from its files.
    Disk(io::Error),
}

pub(super) struct Follower {
    pub source: Connection,
    pub patience: Patience,
    pub catch_ups: Semaphore,
    pub listings: Semaphore,
    /// The number of keys that the parts have passed on.
    keys: Cell<u64>,
    name: String,
    json: bool,
    progress: ProgressBar,
    /// This and the next two are in Unix milliseconds, by the source's clock.
    pub started_ms: u64,
    /// The destination has the writes up to this time. It is 0 until all parts have been listed.
    as_of_ms: Cell<u64>,
    /// It stops once it has the writes up to this time.
    goal_ms: Cell<Option<u64>>,
    has_caught_up: Cell<bool>,
    warned_at: Cell<Option<Instant>>,
}

/// The parts of one run.
struct Rounds {
    /// Changes when a round begins.
    began: watch::Sender<()>,
    as_of_ms: RefCell<Vec<u64>>,
    advanced: Notify,
}

impl From<Exit> for Stop {
    fn from(exit: Exit) -> Stop {
        Stop::Exit(exit)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Exit(failure.into())
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Disk(error)
    }
}

impl Follower {
    /// `name` is what `henge status` shows.
    pub fn new(source: Connection, name: String, json: bool) -> Follower {
        let progress = summary::progress(None);
        Follower {
            started_ms: source.clock().latest_ms(),
            source,
            patience: Patience::new(PATIENCE_SECONDS, &progress),
            catch_ups: Semaphore::new(CATCH_UPS_MAX),
            listings: Semaphore::new(LISTINGS_MAX),
            keys: Cell::new(0),
            name,
            json,
            progress,
            as_of_ms: Cell::new(0),
            goal_ms: Cell::new(None),
            has_caught_up: Cell::new(false),
            warned_at: Cell::new(None),
        }
    }

    /// Runs until a signal or a permanent failure, or with `is_once` until it has caught up. `session` opens the files, and calls
    /// [`Follower::follow`]. It is called again after an error of the disk.
    pub async fn run(&self, is_once: bool, session: impl AsyncFn() -> Result<(), Stop>) -> Result<(), Exit> {
        let mut signals = StopSignals::install()?;
        self.goal_ms.set(is_once.then_some(self.started_ms));

        let sessions = async {
            let mut failures = 0;
            loop {
                let began = Instant::now();
                match session().await {
                    Ok(()) => return Ok(()),
                    Err(Stop::Exit(exit)) => return Err(exit),
                    Err(Stop::Disk(error)) if is_once => return Err(Exit::new(Exit::REFUSED, format!("cannot write: {error}"))),
                    Err(Stop::Disk(error)) => self.warn(&format!("cannot write its files: {error}")),
                }
                failures = if began.elapsed() > DISK_RETRY.max { 0 } else { failures };
                sleep(DISK_RETRY.pause(failures)).await;
                failures += 1;
            }
        };
        let stopped = async {
            let signal = signals.next().await;
            if is_once {
                return Err(Exit::new(Exit::REFUSED, format!("stopped by {signal} before catching up")));
            }
            self.goal_ms.set(Some(self.source.clock().latest_ms()));
            sleep(STOP_TIMEOUT).await;
            Ok(())
        };

        tokio::select! {
            ended = sessions => ended?,
            ended = stopped => ended?,
            never = report::keep_reporting(self) => never,
        }
        if is_once {
            // The command has done its work, whichever peers hear of it.
            _ = report::tell_members(&self.source.client(), &self.name, None).await;
        }
        self.progress.finish_and_clear();
        self.announce("stopped")
    }

    /// Runs rounds until the goal is reached. The destination has the writes up to `as_of_ms` already.
    pub async fn follow(
        &self,
        partitions: Vec<impl Part>,
        serial: impl Part,
        destination: &impl Destination,
        as_of_ms: u64,
    ) -> Result<(), Stop> {
        self.as_of_ms.set(as_of_ms);
        let count = partitions.len();
        let rounds = Rounds { began: watch::Sender::new(()), as_of_ms: vec![as_of_ms; count + 1].into(), advanced: Notify::new() };
        let partitions = partitions.into_iter().enumerate().map(|(index, part)| self.keep_current(part, index, &rounds));
        let mut partitions = FuturesUnordered::from_iter(partitions);

        tokio::select! {
            Some(stop) = partitions.next() => Err(stop),
            stop = self.keep_current(serial, count, &rounds) => Err(stop),
            ended = self.lead(&rounds, destination) => ended,
        }
    }

    /// Prints a line above the progress.
    pub fn note(&self, text: impl std::fmt::Display) {
        self.progress.suspend(|| output::eprint_line(format!("note: {text}")));
    }

    /// The earliest that the source's clock can show, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.source.clock().earliest_ms()
    }

    /// True until all parts have been listed for the first time.
    pub fn is_new(&self) -> bool {
        self.as_of_ms.get() == 0
    }

    /// Counts keys that have been passed on.
    pub fn count(&self, keys: usize) {
        self.keys.update(|count| count + keys as u64);
    }

    /// Returns only a failure that ends the session.
    fn keep_current(&self, mut part: impl Part, index: usize, rounds: &Rounds) -> impl Future<Output = Stop> {
        // The first round may begin before this is polled.
        let mut began = rounds.began.subscribe();
        async move {
            loop {
                began.changed().await.expect("the sender outlives the parts");
                match part.catch_up().await {
                    Ok(as_of_ms) => {
                        rounds.as_of_ms.borrow_mut()[index] = as_of_ms;
                        rounds.advanced.notify_one();
                    }
                    Err(Stop::Exit(Exit { code: Exit::UNAVAILABLE, message })) => self.on_outage(message),
                    Err(stop) => return stop,
                }
            }
        }
    }

    async fn lead(&self, rounds: &Rounds, destination: &impl Destination) -> Result<(), Stop> {
        loop {
            let end = Instant::now() + ROUND_INTERVAL;
            match tokio::try_join!(self.source.check(), destination.check()) {
                Ok(_) => self.run_round(rounds, destination, end).await?,
                Err(Exit { code: Exit::UNAVAILABLE, message }) => self.on_outage(message),
                Err(exit) => return Err(exit.into()),
            }

            self.show_progress(rounds)?;
            if self.goal_ms.get().is_some_and(|goal_ms| self.as_of_ms.get() >= goal_ms) {
                return Ok(());
            }
            sleep_until(end).await;
        }
    }

    async fn run_round(&self, rounds: &Rounds, destination: &impl Destination, end: Instant) -> Result<(), Stop> {
        let began_ms = self.now_ms();
        rounds.began.send_replace(());
        loop {
            let is_late = timeout_at(end, rounds.advanced.notified()).await.is_err();
            let as_of_ms = rounds.as_of_ms.borrow().iter().copied().min().unwrap_or(0);
            let is_over = is_late || as_of_ms >= began_ms;

            if is_over || as_of_ms >= self.as_of_ms.get() + COMMIT_STEP_MS {
                destination.commit(Checkpoint { as_of_ms, time_ms: self.source.clock().latest_ms() + 1 }).await?;
                self.as_of_ms.set(as_of_ms);
            }
            if is_over {
                return Ok(());
            }
        }
    }

    /// Until the first listing has ended, this counts from the start.
    fn reported_ms(&self) -> u64 {
        if self.is_new() { self.started_ms } else { self.as_of_ms.get() }
    }

    fn lag_ms(&self) -> u64 {
        self.now_ms().saturating_sub(self.reported_ms())
    }

    fn show_progress(&self, rounds: &Rounds) -> Result<(), Exit> {
        let keys = super::layout::plural(self.keys.get(), "key");
        let parts = rounds.as_of_ms.borrow();
        self.progress.set_message(match parts.iter().filter(|as_of_ms| **as_of_ms > 0).count() {
            listed if listed < parts.len() => format!("{keys} copied; {} % listed", 100 * listed / parts.len()),
            _ => format!("{keys} copied; {:.1} s behind", self.lag_ms() as f64 / 1e3),
        });

        let is_current = self.as_of_ms.get() >= self.started_ms && self.lag_ms() <= LAG_MS_MAX;
        if self.has_caught_up.replace(is_current) || !is_current {
            return Ok(());
        }
        self.warned_at.set(None);
        self.announce("caught_up")
    }

    fn announce(&self, event: &str) -> Result<(), Exit> {
        let as_of_ms = (!self.is_new()).then_some(self.as_of_ms.get());
        let keys = super::layout::plural(self.keys.get(), "key");
        let line = match as_of_ms {
            _ if self.json => json!({ "event": event, "as_of_ms": as_of_ms, "keys": self.keys.get() }).to_string(),
            Some(ms) => format!("{}: {keys} copied; it has every write up to {}", event.replace('_', " "), rfc3339(ms)),
            None => format!("{event}: {keys} copied; the first listing is unfinished"),
        };
        self.progress.suspend(|| output::print_line(line))
    }

    fn on_outage(&self, message: Option<String>) {
        if self.lag_ms() > LAG_MS_MAX {
            self.warn(&message.unwrap_or_default());
        }
    }

    fn warn(&self, problem: &str) {
        if self.warned_at.get().is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at.set(Some(Instant::now()));
            let line = format!("henge: {} behind, and retrying until it succeeds: {problem}", duration_text(self.lag_ms()));
            self.progress.suspend(|| output::eprint_line(line));
        }
    }
}
