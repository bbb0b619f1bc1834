//! `henge watch`: prints the keys under a prefix and then their changes, as JSON lines.

mod state;

use super::key_path::sharded_name;
use super::{Exit, GlobalArgs, output};
use crate::client::Client;
use crate::gateway::http::EventJson;
use crate::limits::CHANGES_WAIT_MS;
use crate::message::changes::{ChangesReply, Subject};
use crate::message::{Failure, FailureKind};
use crate::ops::{FollowedPage, Follower, Retry, is_transient};
use crate::system::SystemRuntime;
use bytes::Bytes;
use serde_json::json;
use state::StateFile;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The flags of `henge watch`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = r#"The line {"reset":true} begins a listing of all keys: empty your copy.
The line {"as_of":TIME} says that it has caught up. Every other line has a key, with status 404 if that is gone."#)]
pub struct Args {
    /// Key prefix; follows all keys if omitted
    #[arg(default_value = "")]
    prefix: OsString,
    /// Follow this one key instead of a prefix
    #[arg(long, value_name = "KEY", conflicts_with = "prefix")]
    key: Option<OsString>,
    /// Save the position in this file after each page, and resume from it
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Run this shell command with the lines of each page as its input; if it fails, exit without saving that page
    #[arg(long, value_name = "COMMAND")]
    exec: Option<OsString>,
    /// Exit after catching up
    #[arg(long)]
    once: bool,
    /// Print only the newest of conflicting values
    #[arg(long)]
    lww: bool,
}

/// The progress since the start, or since the last reset.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Starting,
    /// Towards the time of the first page, on the peers' clock. The `as_of` of a saved cursor may be much older.
    CatchingUp {
        target_ms: u64,
    },
    CaughtUp,
}

/// Follows the feed until a permanent failure, or with `--once` until it has caught up.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let mut follower = Follower::new(subject_of(&args)?);
    follower.request.last_writer_wins = args.lww;
    let mut state = args.state.as_deref().map(|path| StateFile::open(path, &mut follower)).transpose()?;
    let client = connect(global).await?;

    let mut progress = Progress::Starting;
    while !(args.once && progress == Progress::CaughtUp) {
        // A wait would hold back the news that nothing is left.
        follower.request.wait_ms = if progress == Progress::CaughtUp { CHANGES_WAIT_MS } else { 0 };
        let request = async || Ok(client.next_changes(&follower).await?);
        let (reply, received_ms) = persist(request).await.map_err(|failure| explain(failure, &args, &follower))?;
        progress = match (&reply, progress) {
            (ChangesReply::Gone, _) => Progress::Starting,
            (ChangesReply::Page(page), Progress::Starting) => Progress::CatchingUp { target_ms: page.time_ms },
            (ChangesReply::Page(_), progress) => progress,
        };

        let page = follower.on_reply(reply, received_ms);
        let mut lines = lines_of(&page, args.lww);
        if let Progress::CatchingUp { target_ms } = progress
            && let Some(as_of_ms) = page.as_of_ms
            && as_of_ms >= target_ms
        {
            progress = Progress::CaughtUp;
            lines += &format!("{}\n", json!({ "as_of": as_of_ms }));
        }

        match &args.exec {
            _ if lines.is_empty() => {}
            Some(command) => execute(command, &lines).await?,
            None => output::print(lines.as_bytes())?,
        }
        if let Some(state) = &mut state {
            state.save(&page, &follower)?;
        }
    }
    Ok(())
}

fn subject_of(args: &Args) -> Result<Subject, Exit> {
    let bytes_of = |name: &OsStr| sharded_name(name).map(|name| Bytes::copy_from_slice(name.as_bytes()));
    match &args.key {
        Some(key) if key.is_empty() => Err(Exit::new(Exit::USAGE, "a key must not be empty")),
        Some(key) => bytes_of(key).map(Subject::Key),
        None => bytes_of(&args.prefix).map(Subject::Prefix),
    }
}

/// A consumer may start before its cluster does.
async fn connect(global: &GlobalArgs) -> Result<Client, Exit> {
    let attempt = async || match global.connect().await {
        Err(Exit { code: Exit::UNAVAILABLE, message }) => Err(Failure::new(FailureKind::Unavailable, message.unwrap_or_default())),
        lasting => Ok(lasting),
    };
    persist(attempt).await?
}

/// Repeats an attempt for as long as its failure is transient, and reports the first.
async fn persist<T>(attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut retry = Retry::for_up_to(Duration::MAX);
    let mut is_reported = false;
    loop {
        let failure = match attempt().await {
            Err(failure) if is_transient(&failure) => failure,
            result => return result,
        };
        if !std::mem::replace(&mut is_reported, true) {
            output::eprint_line(format!("henge: retrying until it succeeds: {}", failure.message));
        }
        retry.after(&SystemRuntime, failure).await?;
    }
}

/// Only a peer can tell that a saved cursor belongs to another cluster, and it does not know the file.
fn explain(failure: Failure, args: &Args, follower: &Follower) -> Exit {
    let may_blame_cursor = failure.kind == FailureKind::BadRequest && !failure.is_permission_denied();
    match &args.state {
        Some(path) if may_blame_cursor && !follower.request.cursor.is_empty() => {
            Exit::new(Exit::REFUSED, format!("cannot continue from {}: {}", path.display(), failure.message))
        }
        _ => failure.into(),
    }
}

fn lines_of(page: &FollowedPage, lww: bool) -> String {
    let mut lines = if page.is_reset { format!("{}\n", json!({ "reset": true })) } else { String::new() };
    for (key, found) in &page.events {
        lines += &output::raw_json(&EventJson::new(key, found.as_ref(), lww));
        lines.push('\n');
    }
    lines
}

async fn execute(command: &OsStr, lines: &str) -> Result<(), Exit> {
    let failed = |reason: String| {
        Exit::new(Exit::REFUSED, format!("the command of --exec failed ({reason}); with --state, the next run repeats its page"))
    };
    let spawned = Command::new("sh").arg("-c").arg(command).stdin(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| failed(error.to_string()))?;

    // A command need not read its input. Dropping the pipe ends that.
    let _ = child.stdin.take().expect("it is piped").write_all(lines.as_bytes()).await;
    let status = child.wait().await.map_err(|error| failed(error.to_string()))?;
    if status.success() { Ok(()) } else { Err(failed(status.to_string())) }
}
