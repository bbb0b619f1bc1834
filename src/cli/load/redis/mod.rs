//! Loads the keys of Redis, from a snapshot or from a running server.
//!
//! ```text
//! snapshot ────────────────────────────┐           ┌─ destination ─┬─ sharded_port
//! source ─ each server: a scan, or the ├─ batches ─┤               └─ serial
//!          keys that its feed names ───┘           └─ dry_run
//! ```
//!
//! A server is read through a `link`, which survives a lost connection, and `continuity` is checked before each batch leaves it.

mod activity;
pub(super) mod append_only;
mod backlog;
mod commands;
mod connection;
mod continuity;
mod destination;
mod dry_run;
mod endpoint;
mod feed;
mod follow;
mod ledger;
mod link;
mod listing;
mod member_expiries;
pub(crate) mod notifications;
mod pipelines;
mod record;
mod replication;
mod selection;
mod serial;
mod served;
mod server;
mod sharded_port;
pub(crate) mod slots;
mod snapshot;
mod source;
mod summary;
pub(crate) mod url;

pub(super) use endpoint::is_server;
pub(super) use snapshot::check as check_snapshot;

use super::{Args, Exit, GlobalArgs, progress_bar};
use crate::ops::redis::SHARDED_VALUE_BYTES_MAX;
use crate::rdb::{Contents, Entry};
use bytes::Bytes;
use destination::Destination;
use dry_run::Survey;
use endpoint::{Endpoint, TlsOptions};
use indicatif::ProgressBar;
use selection::{Selection, SelectionOptions};
use source::Source;
use std::collections::BTreeSet;
use std::io::Read;
use std::time::Duration;
use tokio::sync::mpsc;

/// The keys of a batch take about this much memory, unless the last is large.
const BATCH_BYTES: usize = 4 << 20;
/// A damaged length cannot claim more memory than this.
const SERIAL_VALUE_BYTES_MAX: u64 = 4 << 30;

/// The flags that apply only to Redis.
#[derive(clap::Args, Clone, Debug)]
#[group(id = "redis")]
pub(super) struct Options {
    /// Load into the serial databases, which also have lists, streams and large collections
    #[arg(long, conflicts_with_all = ["in_flight", "w", "r"], help_heading = "Redis")]
    pub serial: bool,
    /// Only report which port can take the keys and the commands, and how much memory it needs. Needs no cluster
    #[arg(long, conflicts_with_all = ["verify", "serial"], help_heading = "Redis")]
    pub dry_run: bool,
    /// Go on copying the keys that change. Ctrl-C catches up, and ends with exit code 0 once the writers have stopped
    #[arg(long, conflicts_with_all = ["verify", "dry_run"], help_heading = "Redis")]
    follow: bool,
    /// Read only this node of a Redis Cluster, instead of all its masters
    #[arg(long, help_heading = "Redis")]
    one_node: bool,
    #[command(flatten)]
    selection: SelectionOptions,
    #[command(flatten)]
    tls: TlsOptions,
}

/// A key of Redis, whose database henge may lack.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct KeyName {
    database: u64,
    name: Bytes,
}

/// Distinct keys.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// The keys that a server no longer has.
    missing: Vec<KeyName>,
    bytes: usize,
    /// The time of the source when it had these keys, in Unix milliseconds.
    source_ms: u64,
}

/// Takes batches, one after the other.
trait Sink {
    async fn take(&mut self, batch: Batch) -> Result<(), Exit>;
}

impl Options {
    pub fn needs_server(&self) -> bool {
        self.follow || self.one_node || self.tls.is_set()
    }

    /// True if a file must be a snapshot.
    pub fn needs_redis(&self) -> bool {
        self.serial || self.dry_run || self.selection.is_set()
    }

    /// The memory beyond which a value is passed over.
    fn value_bytes_max(&self) -> u64 {
        if self.serial || self.dry_run { SERIAL_VALUE_BYTES_MAX } else { SHARDED_VALUE_BYTES_MAX as u64 }
    }
}

impl KeyName {
    fn of(entry: &Entry) -> KeyName {
        KeyName { database: entry.database, name: entry.name.clone() }
    }
}

impl Batch {
    fn push(&mut self, entry: Entry) {
        self.bytes += size_of::<Entry>() + entry.name.len() + entry.contents.as_ref().map_or(0, Contents::bytes);
        self.bytes += entry.field_expiries.bytes();
        self.entries.push(entry);
    }

    fn push_missing(&mut self, key: KeyName) {
        self.bytes += size_of::<Entry>() + key.name.len();
        self.missing.push(key);
    }

    fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES
    }
}

/// Passes the batches of `produce` to a sink, while it reads the next.
async fn pump<T>(produce: impl AsyncFnOnce(mpsc::Sender<Batch>) -> Result<T, Exit>, sink: &mut impl Sink) -> Result<T, Exit> {
    let (sender, mut receiver) = mpsc::channel(1);
    let consume = async {
        while let Some(batch) = receiver.recv().await {
            sink.take(batch).await?;
        }
        Ok(())
    };
    tokio::try_join!(Box::pin(produce(sender)), consume).map(|(produced, ())| produced)
}

fn check_flags(args: &Args) -> Result<(), Exit> {
    if args.input.is_set() || args.paths > 0 {
        return Err(Exit::new(Exit::USAGE, "--key, --format, --encoding and --paths do not apply to the keys of Redis"));
    }
    Ok(())
}

pub(super) async fn load_snapshot(
    input: Box<dyn Read + Send>,
    length: Option<u64>,
    args: &Args,
    global: &GlobalArgs,
) -> Result<(), Exit> {
    check_flags(args)?;
    let selection = Selection::new(&args.redis.selection, None)?;
    let progress = progress_bar(length);
    let reader = snapshot::open(progress.wrap_read(input), args.redis.value_bytes_max())?;
    let read = async |sender| snapshot::read(reader, sender).await;

    if args.redis.dry_run {
        let mut survey = Survey::new(&selection);
        let end = pump(read, &mut survey).await?;
        progress.finish_and_clear();
        end.check("there is no report")?;
        survey.add_libraries(end.libraries);
        return survey.report(&end.notes, global.json);
    }

    let mut destination = Destination::connect(args, global, &progress, &selection).await?;
    let end = pump(read, &mut destination).await?;

    // Only the checksum at the end shows that a library is intact.
    let copied = if end.error.is_none() { destination.take_libraries(end.libraries.clone()).await } else { Ok(()) };
    progress.finish_and_clear();

    destination.summary.print(&end.notes, end.error.as_ref(), global.json)?;
    end.check("the summary covers only the keys that were read")?;
    copied?;
    destination.summary.check()
}

pub(super) async fn load_server(url: &str, args: &Args, global: &GlobalArgs) -> Result<(), Exit> {
    check_flags(args)?;
    let patience = Duration::from_secs(args.patience.into());
    let endpoint = Endpoint::parse(url, &args.redis.tls, patience)?;
    let selection = Selection::new(&args.redis.selection, endpoint.url.database)?;
    let mut source = Source::connect(&endpoint, &selection, &args.redis).await?;

    // The masters of a Redis Cluster mostly have the same notes.
    let mut notes = BTreeSet::new();
    let mut unchecked = BTreeSet::new();
    for server in &mut source.servers {
        if args.redis.follow {
            server.require_master()?;
        }
        server.require_current()?;
        notes.extend(server.notes(&mut unchecked).await?);
    }
    let progress = progress_bar(Some(source.count_keys()));

    if args.redis.dry_run {
        let mut survey = survey_source(&mut source, &selection, &progress).await?;
        progress.finish_and_clear();
        survey.unchecked.extend(unchecked);
        survey.add_libraries(source.libraries().await?);
        notes.extend(source.final_notes().await?);
        return survey.report(&Vec::from_iter(notes), global.json);
    }

    let mut destination = Destination::connect(args, global, &progress, &selection).await?;
    for server in &mut source.servers {
        notes.extend(server.adapt_expiries(&destination.clock));
        destination.expiry_slack_ms = destination.expiry_slack_ms.max(server.expiry_slack_ms());
    }

    copy_libraries(&mut source, &mut destination).await?;
    let result = if args.redis.follow {
        // On the heap, since this future is large, and every command would otherwise carry it on the stack.
        match Box::pin(follow::run(&mut source, &mut destination, &progress, patience, global.json)).await {
            Ok(()) if args.redis.serial => copy_libraries(&mut source, &mut destination).await,
            result => result,
        }
    } else {
        copy_once(&mut source, &mut destination, &progress).await
    };
    progress.finish_and_clear();

    // A copy that has failed may have left replies unread, and one that is whole no longer needs the server.
    if result.is_ok() {
        notes.extend(source.final_notes().await.unwrap_or_default());
    }
    destination.summary.print(&Vec::from_iter(notes), None, global.json)?;
    result?;
    destination.summary.check()
}

async fn survey_source(source: &mut Source, selection: &Selection, progress: &ProgressBar) -> Result<Survey, Exit> {
    let mut survey = Survey::new(selection);
    for server in &mut source.servers {
        server.link.run(async |connection| survey.add_server(connection).await).await?;
    }
    survey.follow = Some(follow::verdict(source).await);

    let mut scan = source.begin_scan().await?;
    pump(async |sender| source.scan(&mut scan, sender, progress).await, &mut survey).await?;
    Ok(survey)
}

async fn copy_libraries(source: &mut Source, destination: &mut Destination) -> Result<(), Exit> {
    destination.take_libraries(source.libraries().await?).await
}

async fn copy_once(source: &mut Source, destination: &mut Destination, progress: &ProgressBar) -> Result<(), Exit> {
    let mut scan = source.begin_scan().await?;
    pump(async |sender| source.scan(&mut scan, sender, progress).await, destination).await?;
    if destination.summary.is_verification {
        destination.find_extra_keys(async |database, names| source.select_missing(database, names).await).await?;
    }
    Ok(())
}
