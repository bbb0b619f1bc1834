//! `--follow`: copies all keys, and then in rounds those that have changed. A key is always read again whole, so copying one twice
//! does no harm. Whenever a feed may have missed a change, all keys are compared.

use super::activity::Activity;
use super::connection::with_advice;
use super::destination::Destination;
use super::dry_run::FollowVerdict;
use super::feed::{self, Feed, Pace, Way};
use super::notifications::{SETTING_ADVICE, Setting};
use super::source::Source;
use super::{Exit, pump};
use crate::cli::layout::plural;
use crate::cli::output::{eprint_line, print_line};
use crate::cli::signals::StopSignals;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Rounds start no more often, so that a busy key is read at most ten times a second.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// The writers count as stopped if they are quiet for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A comparison can outlast the patience, and one that finds a difference needs another.
const ENDING_ATTEMPTS_MIN: u32 = 3;
const RESTART_ADVICE: &str = "henge now lacks changes, so flush it and repeat the load";
/// After a failure of the server, henge may have the only copy.
const FAILURE_ADVICE: &str = "henge keeps what was copied, but lacks changes: see that Redis is whole before you discard that copy";

/// The state that the copy shares with its reports and its signals.
#[derive(Default)]
struct Status {
    /// All changes before this time have been copied. `None` during the first copy.
    level_at: Cell<Option<Instant>>,
    keys: Cell<u64>,
    not_loaded: Cell<u64>,
    is_ending: Cell<bool>,
}

struct Follower<'a> {
    source: &'a mut Source,
    destination: &'a mut Destination,
    status: &'a Status,
    progress: &'a ProgressBar,
    has_warned_of_setting: bool,
}

/// Says which way [`run`] would take, or for a Redis Cluster the weakest of them. It changes nothing at the servers.
pub(super) async fn verdict(source: &Source) -> FollowVerdict {
    let probe_all = async {
        let mut weakest = Way::Replication;
        for server in &source.servers {
            server.require_master()?;
            weakest = weakest.max(feed::probe(&server.link).await?);
        }
        Ok::<Way, Exit>(weakest)
    };

    let notifications = "--follow will use keyspace notifications, since the server accepts no replica";
    let (way, advice) = match probe_all.await {
        Ok(Way::Replication) => (Some("replication"), "--follow will connect as a replica".to_string()),
        Ok(Way::Notifications(Setting::Confirmed)) => (Some("notifications"), notifications.to_string()),
        Ok(Way::Notifications(Setting::Withheld)) => {
            (Some("notifications"), format!("{notifications}. It does not tell whether they are on; if not, {SETTING_ADVICE}"))
        }
        Err(exit) => (None, exit.message.unwrap_or_default()),
    };
    FollowVerdict { way, advice: format!("{advice}.") }
}

/// `patience` is how long the writers may go on after the first signal.
pub(super) async fn run(
    source: &mut Source,
    destination: &mut Destination,
    progress: &ProgressBar,
    patience: Duration,
    is_json: bool,
) -> Result<(), Exit> {
    progress.set_message("waiting for the server to accept a replica");
    source.open_feeds().await?;

    let status = &Status::default();
    let signals = StopSignals::install()?;
    let follower = Follower { source, destination, status, progress, has_warned_of_setting: false };
    let is_level = tokio::select! {
        biased;
        exit = await_abort(signals, status, progress) => return Err(exit),
        Err(exit) = report(status, progress, is_json) => return Err(exit),
        result = follower.copy(patience) => result.map_err(|exit| with_advice(exit, FAILURE_ADVICE))?,
    };

    if !is_level {
        let problem = "clients have not stopped writing to the server, or its connections keep breaking";
        return Err(with_advice(Exit::new(Exit::REFUSED, problem), RESTART_ADVICE));
    }
    Ok(())
}

impl Follower<'_> {
    /// Returns true if henge has ended level with the source.
    async fn copy(mut self, patience: Duration) -> Result<bool, Exit> {
        if self.uses_notifications() {
            self.say("the server accepts no replica, so the load follows keyspace notifications, and compares all keys at the end");
        }
        self.copy_all().await?;

        while !self.status.is_ending.get() {
            let pause = sleep(ROUND_INTERVAL);
            self.keep_up().await?;
            pause.await;
        }

        // To give up at once would lose the feeds, and with them the whole copy.
        let deadline = Instant::now() + patience;
        let mut attempts = 0;
        while !self.try_to_end().await? {
            attempts += 1;
            if attempts >= ENDING_ATTEMPTS_MIN && Instant::now() >= deadline {
                return Ok(false);
            }
            if attempts == 1 {
                self.say(&format!("clients still write; waiting up to {patience:?} for them to stop"));
            }
        }
        Ok(true)
    }

    async fn copy_all(&mut self) -> Result<(), Exit> {
        let started = Instant::now();
        self.scan().await?;
        self.record_level(started);

        self.progress.suspend(|| self.destination.summary.print_findings());
        self.progress.set_style(ProgressStyle::with_template("{spinner} {msg}").expect("the template is valid"));
        self.destination.deletes = true;
        self.destination.summary.serial_memory_bytes = None;
        Ok(())
    }

    /// Copies the changes that are due, and mends any gap.
    async fn keep_up(&mut self) -> Result<(), Exit> {
        self.run_round(Pace::BySize).await?;
        if self.source.feeds().any(Feed::has_gap) {
            self.say("changes may have been missed, since a connection broke or keys changed too fast; comparing all keys");
            self.source.open_feeds().await?;
            self.compare().await?;
        }

        // `None` is the least, so one feed that lacks changes lets the lag grow.
        if let Some(level_at) = self.source.feeds().map(Feed::level_at).min().flatten() {
            self.record_level(level_at);
        }
        if !self.has_warned_of_setting && self.source.feeds().any(Feed::seems_off) {
            self.has_warned_of_setting = true;
            self.say(&format!("keys change without notifications, so only the final comparison copies them; {SETTING_ADVICE}"));
        }
        Ok(())
    }

    /// Returns true if no client has written since before the last changes were copied.
    async fn try_to_end(&mut self) -> Result<bool, Exit> {
        self.keep_up().await?;
        let activity = Activity::watch(self.source).await?;
        sleep(QUIET_TIME).await;
        if !activity.is_quiet(self.source).await? {
            return Ok(false);
        }

        self.run_round(Pace::AtOnce).await?;
        let mut has_found_differences = false;
        if self.uses_notifications() {
            self.say("comparing all keys, since some changes send no notification");
            has_found_differences = self.compare().await?;
            self.run_round(Pace::AtOnce).await?;
        }

        // Differences may come from a client that still writes without notifications.
        let is_quiet = activity.is_quiet(self.source).await?;
        Ok(is_quiet && (!has_found_differences || activity.has_no_changes(self.source)))
    }

    /// Reads all keys again, and repairs those that differ. Returns true if there were any.
    async fn compare(&mut self) -> Result<bool, Exit> {
        self.destination.begin_comparison();
        self.scan().await?;

        let deleted = self.destination.summary.deleted;
        self.destination.finish_comparison(async |database, names| self.source.select_missing(database, names).await).await?;
        Ok(self.destination.has_found_changes() || self.destination.summary.deleted > deleted)
    }

    async fn scan(&mut self) -> Result<(), Exit> {
        let mut scan = self.source.begin_scan().await?;
        loop {
            pump(async |sender| self.source.scan(&mut scan, sender, self.progress).await, self.destination).await?;
            if scan.is_done() {
                return Ok(());
            }
            self.run_round(Pace::BySize).await?;
        }
    }

    async fn run_round(&mut self, pace: Pace) -> Result<(), Exit> {
        // A round can interrupt the first copy, which deletes nothing, and counts the memory of each key once.
        let deletes = std::mem::replace(&mut self.destination.deletes, true);
        let memory_bytes = self.destination.summary.serial_memory_bytes.take();
        pump(async |sender| self.source.read_changes(pace, sender).await, self.destination).await?;

        self.destination.deletes = deletes;
        self.destination.summary.serial_memory_bytes = memory_bytes;
        Ok(())
    }

    fn uses_notifications(&self) -> bool {
        self.source.feeds().any(|feed| feed.way != Way::Replication)
    }

    fn record_level(&self, at: Instant) {
        self.status.level_at.set(Some(at));
        self.status.keys.set(self.destination.summary.keys);
        self.status.not_loaded.set(self.destination.summary.not_loaded());
    }

    fn say(&self, line: &str) {
        self.progress.suspend(|| eprint_line(line));
    }
}

/// The first signal ends the copy once it has caught up. Returns at the second.
async fn await_abort(mut signals: StopSignals, status: &Status, progress: &ProgressBar) -> Exit {
    signals.next().await;
    status.is_ending.set(true);
    progress.suspend(|| eprint_line("catching up; Ctrl-C again stops at once"));

    signals.next().await;
    with_advice(Exit::new(Exit::REFUSED, "stopped before henge was level with the server"), RESTART_ADVICE)
}

async fn report(status: &Status, progress: &ProgressBar, is_json: bool) -> Result<Infallible, Exit> {
    loop {
        sleep(REPORT_INTERVAL).await;
        let Some(level_at) = status.level_at.get() else { continue };
        let lag = level_at.elapsed().as_secs_f64();
        let not_loaded = status.not_loaded.get();

        let problems = if not_loaded > 0 { format!(", {not_loaded} not loaded") } else { String::new() };
        let line = format!("following: {lag:.1} s behind, {} read{problems}", plural(status.keys.get(), "key"));
        if is_json {
            print_line(json!({ "lag_seconds": lag, "records": status.keys.get(), "not_loaded": not_loaded }))?;
        } else if progress.is_hidden() {
            eprint_line(&line);
        }
        progress.set_message(line);
    }
}
