//! Loads the keys of Redis, from a snapshot or from a running server.
//!
//! ```text
//! snapshot ─────────────────┐           ┌─ destination ─┬─ sharded_port
//! server: a scan, or the    ├─ batches ─┤               └─ serial
//! changes that follow finds ┘           └─ dry_run
//! ```

mod changes;
mod commands;
mod connection;
mod destination;
mod dry_run;
mod endpoint;
mod follow;
mod pipelines;
mod record;
pub(crate) mod reply;
mod serial;
mod server;
mod sharded_port;
mod snapshot;
mod summary;

pub(super) use endpoint::is_url;
pub(super) use snapshot::check as check_snapshot;

use super::{Args, Exit, GlobalArgs, progress_bar};
use crate::ops::redis::SHARDED_VALUE_BYTES_MAX;
use crate::rdb::{Contents, Entry};
use bytes::Bytes;
use destination::Destination;
use dry_run::Survey;
use endpoint::Endpoint;
use indicatif::ProgressBar;
use server::Server;
use std::io::Read;
use std::path::PathBuf;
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
    /// Read only this node of a Redis Cluster; repeat the command for each of its masters
    #[arg(long, help_heading = "Redis")]
    one_node: bool,
    /// With rediss://, trust the CAs in this PEM file [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "Redis")]
    redis_tls_ca: Option<PathBuf>,
    /// With rediss://, present this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "redis_tls_key", help_heading = "Redis")]
    redis_tls_cert: Option<PathBuf>,
    /// The PEM private key of --redis-tls-cert
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert", help_heading = "Redis")]
    redis_tls_key: Option<PathBuf>,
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
        self.follow || self.one_node || self.has_tls_files()
    }

    fn has_tls_files(&self) -> bool {
        self.redis_tls_ca.is_some() || self.redis_tls_cert.is_some()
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
    tokio::try_join!(produce(sender), consume).map(|(produced, ())| produced)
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
    let progress = progress_bar(length);
    let reader = snapshot::open(progress.wrap_read(input), args.redis.value_bytes_max())?;
    let read = async |sender| snapshot::read(reader, sender).await;

    if args.redis.dry_run {
        let mut survey = Survey::default();
        let end = pump(read, &mut survey).await?;
        progress.finish_and_clear();
        end.check("there is no report")?;
        return survey.report(&end.notes, global.json);
    }

    let mut destination = Destination::connect(args, global, &progress, None).await?;
    let end = pump(read, &mut destination).await?;
    progress.finish_and_clear();

    destination.summary.print(&end.notes, end.error.as_ref(), global.json)?;
    end.check("the summary covers only the keys that were read")?;
    destination.summary.check()
}

pub(super) async fn load_server(url: &str, args: &Args, global: &GlobalArgs) -> Result<(), Exit> {
    check_flags(args)?;
    let endpoint = Endpoint::parse(url, &args.redis, Duration::from_secs(args.patience.into()))?;
    let mut server = Server::connect(&endpoint, args.redis.value_bytes_max()).await?;
    if !args.redis.one_node {
        server.require_all_slots().await?;
    }
    // --follow refuses every replica, with a reason of its own.
    if !args.redis.follow {
        server.require_current().await?;
    }
    let mut notes = server.notes().await?;
    let progress = progress_bar(Some(server.count_keys().await?));

    if args.redis.dry_run {
        let mut survey = Survey::of_commands(commands::served(&mut server).await?);
        pump(async |sender| server.read_all(sender, &progress).await, &mut survey).await?;
        progress.finish_and_clear();
        notes.extend(server.final_notes().await?);
        return survey.report(&notes, global.json);
    }

    let mut destination = Destination::connect(args, global, &progress, Some(&mut server)).await?;
    let result = if args.redis.follow {
        follow::run(&endpoint, &mut server, &mut destination, &progress, global.json).await
    } else {
        copy_once(&mut server, &mut destination, &progress).await
    };
    progress.finish_and_clear();

    // A copy that has failed may have left replies unread, and one that is whole no longer needs the server.
    if result.is_ok() {
        notes.extend(server.final_notes().await.unwrap_or_default());
    }
    destination.summary.print(&notes, None, global.json)?;
    result?;
    destination.summary.check()
}

async fn copy_once(server: &mut Server, destination: &mut Destination, progress: &ProgressBar) -> Result<(), Exit> {
    pump(async |sender| server.read_all(sender, progress).await, destination).await?;
    if destination.summary.is_verification {
        destination.find_extra_keys(server).await?;
    }
    Ok(())
}
