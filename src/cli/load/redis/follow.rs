//! `--follow`: copies all keys, and then in rounds those that have changed. A key is always read again whole, so copying one twice
//! does no harm.

use super::changes::{ChangeStream, Changes, RESTART_ADVICE};
use super::connection::with_advice;
use super::destination::Destination;
use super::endpoint::Endpoint;
use super::server::Server;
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
    server: &'a mut Server,
    destination: &'a mut Destination,
    changes: &'a Changes,
    status: &'a Status,
    /// How long the writers may go on after the first signal.
    patience: Duration,
}

pub(super) async fn run(
    endpoint: &Endpoint,
    server: &mut Server,
    destination: &mut Destination,
    progress: &ProgressBar,
    is_json: bool,
) -> Result<(), Exit> {
    progress.set_message("waiting for the server to accept a replica");
    let stream = ChangeStream::open(endpoint).await?;

    let changes = &Changes::default();
    let status = &Status::default();
    let signals = StopSignals::install()?;
    tokio::select! {
        biased;
        Err(exit) = stream.run(changes) => Err(exit),
        exit = await_abort(signals, status, progress) => Err(exit),
        Err(exit) = report(status, progress, is_json) => Err(exit),
        result = Follower { server, destination, changes, status, patience: endpoint.timeout }.copy(progress) => result,
    }
}

impl Follower<'_> {
    async fn copy(mut self, progress: &ProgressBar) -> Result<(), Exit> {
        let copy = async {
            self.copy_all(progress).await?;
            self.copy_until_signal().await?;
            self.copy_until_quiet(progress).await
        };
        copy.await.map_err(|exit| with_advice(exit, RESTART_ADVICE))
    }

    async fn copy_all(&mut self, progress: &ProgressBar) -> Result<(), Exit> {
        let started = Instant::now();
        pump(async |sender| self.server.read_all(sender, progress).await, self.destination).await?;
        self.record_level(started);

        progress.suspend(|| self.destination.summary.print_findings());
        progress.set_style(ProgressStyle::with_template("{spinner} {msg}").expect("the template is valid"));
        self.destination.deletes = true;
        // From here on, a key would count each time that it is read.
        self.destination.summary.serial_memory_bytes = None;
        Ok(())
    }

    async fn copy_until_signal(&mut self) -> Result<(), Exit> {
        while !self.status.is_ending.get() {
            let pause = sleep(ROUND_INTERVAL);
            let started = Instant::now();
            run_round(self.server, self.changes, self.destination).await?;
            self.record_level(started);
            pause.await;
        }
        Ok(())
    }

    /// Succeeds once henge is level with the server. To give up at once would lose the stream, and with it the whole copy.
    async fn copy_until_quiet(&mut self, progress: &ProgressBar) -> Result<(), Exit> {
        let deadline = Instant::now() + self.patience;
        for attempt in 0.. {
            let started = Instant::now();
            let last_round = async |server: &mut Server| {
                sleep(QUIET_TIME).await;
                run_round(server, self.changes, self.destination).await
            };
            if self.changes.is_quiet_during(self.server, last_round).await? {
                return Ok(());
            }

            self.record_level(started);
            if Instant::now() >= deadline {
                break;
            } else if attempt == 0 {
                progress
                    .suspend(|| eprint_line(format!("clients still write; waiting up to {:?} for them to stop", self.patience)));
            }
        }
        Err(Exit::new(Exit::REFUSED, "clients have not stopped writing to the server"))
    }

    fn record_level(&self, at: Instant) {
        self.status.level_at.set(Some(at));
        self.status.keys.set(self.destination.summary.keys);
        self.status.not_loaded.set(self.destination.summary.not_loaded());
    }
}

async fn run_round(server: &mut Server, changes: &Changes, destination: &mut Destination) -> Result<(), Exit> {
    let keys = changes.take(&mut server.connection).await?;
    pump(async |sender| server.read_named(keys, sender).await, destination).await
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
