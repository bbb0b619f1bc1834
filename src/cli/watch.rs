//! `henge watch`: prints the keys under a prefix and then their changes, as JSON lines.

mod command;
mod state;

use super::key_path::sharded_name;
use super::outage::{persist, reconnect};
use super::signals::StopSignals;
use super::{Exit, GlobalArgs, output};
use crate::client::Client;
use crate::gateway::http::EventJson;
use crate::limits::CHANGES_WAIT_MS;
use crate::message::changes::{ChangesReply, Subject};
use crate::message::{Failure, FailureKind};
use crate::ops::{FollowedPage, Follower};
use crate::ring::partition_of;
use bytes::Bytes;
use command::PageCommand;
use serde::Serialize;
use serde_json::json;
use state::StateFile;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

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
    /// Run this shell command for each page that has changes, with its lines as input; if it fails, exit without saving that page
    #[arg(long, value_name = "COMMAND")]
    exec: Option<OsString>,
    /// Exit after catching up
    #[arg(long)]
    once: bool,
    /// Print only the newest of conflicting values
    #[arg(long)]
    lww: bool,
    /// Report only changes, and list no keys
    #[arg(long)]
    from_now: bool,
    /// Print each key's partition, and list only the partitions of a line {"reset_partitions":[…]} again
    #[arg(long, conflicts_with = "key")]
    partial_resets: bool,
}

#[derive(Serialize)]
struct EventLine {
    #[serde(flatten)]
    event: EventJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u16>,
}

/// The progress since the start, or since the last reset.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Starting,
    /// Towards the time of the first page, on the peers' clock, since the `as_of` of a saved cursor may be much older. Without such
    /// a cursor, any `as_of` is later than the start.
    CatchingUp {
        target_ms: Option<u64>,
    },
    CaughtUp,
}

/// Follows the feed until a permanent failure, or with `--once` until it has caught up.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    // A command for one key reacts to its changes, unless it keeps a copy or runs once. The key is still read, for its expiry.
    let mut withholds_copy = args.key.is_some() && args.exec.is_some() && args.state.is_none() && !args.once;
    let mut follower = Follower::new(subject_of(&args)?);
    follower.request.last_writer_wins = args.lww;
    follower.request.from_now = args.from_now;
    follower.request.takes_partial_resets = args.partial_resets;
    let mut state = args.state.as_deref().map(|path| StateFile::open(path, &mut follower)).transpose()?;
    let mut has_followed = state.as_ref().is_some_and(StateFile::is_resumed);

    // A consumer may start before its cluster does.
    let mut client = persist(async || global.connect().await).await?;
    let mut command = args.exec.as_deref().map(|text| PageCommand::new(text, args.key.is_none()));
    let mut signals = command.is_some().then(StopSignals::install).transpose()?;

    let mut progress = Progress::Starting;
    while !(args.once && progress == Progress::CaughtUp) {
        // A wait would hold back the news that nothing is left.
        follower.request.wait_ms = if progress == Progress::CaughtUp { CHANGES_WAIT_MS } else { 0 };
        // A signal takes effect only here, once the command has ended and its page is saved.
        let (reply, received_ms) = tokio::select! {
            biased;
            Some(signal) = async { Some(signals.as_mut()?.next().await) } => {
                let unfinished = Exit::new(Exit::REFUSED, format!("stopped by {signal} before catching up"));
                return if args.once { Err(unfinished) } else { Ok(()) };
            }
            received = persist(async || next_reply(&mut client, &follower, &args, global).await) => received?,
        };
        progress = match (&reply, progress) {
            (ChangesReply::Gone | ChangesReply::PartialReset { .. }, _) => Progress::Starting,
            (ChangesReply::Page(page), Progress::Starting) => {
                Progress::CatchingUp { target_ms: (!follower.request.cursor.is_empty()).then_some(page.time_ms) }
            }
            (ChangesReply::Page(_), progress) => progress,
        };

        let mut page = follower.on_reply(reply, received_ms);
        // Without a listing, a reset says that changes were missed. None were before the first start.
        page.is_reset &= has_followed || !follower.request.from_now;
        has_followed |= !page.cursor.is_empty();

        let partition_count = client.known_ring().filter(|_| args.partial_resets).map(|ring| ring.owners.len() as u16);
        let mut lines = lines_of(&page, args.lww, partition_count);
        let has_caught_up =
            page.as_of_ms.is_some() && matches!(progress, Progress::CatchingUp { target_ms } if page.as_of_ms >= target_ms);
        if has_caught_up {
            progress = Progress::CaughtUp;
            lines += &format!("{}\n", json!({ "as_of": page.as_of_ms }));
        }

        match &mut command {
            Some(_) if withholds_copy => withholds_copy = !has_caught_up && page.events.is_empty(),
            Some(command) => command.on_page(&page, lines, has_caught_up, state.as_mut()).await?,
            None => output::print_escaping_json(lines.as_bytes())?,
        }
        if let Some(state) = &mut state
            && !command.as_ref().is_some_and(PageCommand::holds_reset)
        {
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

async fn next_reply(
    client: &mut Client,
    follower: &Follower,
    args: &Args,
    global: &GlobalArgs,
) -> Result<(ChangesReply, u64), Exit> {
    let mut received = client.next_changes(follower).await;
    if args.partial_resets && client.known_ring().is_none() {
        received = received.and(Err(Failure::new(FailureKind::Unavailable, "no peer has sent the ring")));
    }
    if received.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unavailable) {
        reconnect(client, global).await?;
    }
    received.map_err(|failure| explain(failure, args, follower))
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

fn lines_of(page: &FollowedPage, lww: bool, partition_count: Option<u16>) -> String {
    let reset = page.is_reset.then(|| json!({ "reset": true }).to_string());
    let partial_reset = page.partial_reset.as_ref().map(|reset| json!({ "reset_partitions": reset.partitions }).to_string());
    let events = page.events.iter().map(|(key, found)| {
        let partition = partition_count.map(|count| partition_of(key, count).0);
        output::raw_json(&EventLine { event: EventJson::new(key, found.as_ref(), lww), partition })
    });
    reset.into_iter().chain(partial_reset).chain(events).map(|line| line + "\n").collect()
}
