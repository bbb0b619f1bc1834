//! `henge export`: writes keys and values as JSON Lines or as Redis commands.

mod backup;
mod commands;
mod fetch;
mod line;
mod loss;

use super::backup::summary::progress;
use super::key_filter::{KeyFilter, KeyFilterFlags};
use super::layout::{nonzero, plural};
use super::output_file::{OutputFile, STDOUT};
use super::patience::Patience;
use super::point_in_time::PointInTime;
use super::request_flags::parse_quorum;
use super::serial::SerialSource;
use super::serial_keys::SerialReader;
use super::tally::Tally;
use super::transfer::check_written;
use super::{Exit, GlobalArgs, libraries, output};
use crate::client::Client;
use crate::gateway::json::KeyJson;
use crate::message::browse::KeySearch;
use crate::message::{DatabaseId, Failure, Quorum};
use crate::ops::Retry;
use crate::serial::Dataset;
use crate::wire::{escaped_except, escaped_json};
use backup::Backup;
use bytes::Bytes;
use fetch::{Exported, Fetcher};
use futures_util::TryStreamExt;
use indicatif::ProgressBar;
use loss::Loss;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant};

/// The flags of `henge export`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "By default each line is an object like {\"key\": …, \"value\": …}, which `henge load` reads back. An export is not a \
                  snapshot, but it has every key that exists throughout. Large objects, older siblings, and the types and \
                  expiries of a document's parts cannot be exported; `henge backup` keeps them. The summary goes to standard \
                  error, or with -o to standard output. Exit code 0: no loss was found; 3: the cluster stayed down; 4: the \
                  output cannot be written; 5: the export is complete, but the listed keys were changed or omitted, or the \
                  cluster also has serial databases."
)]
pub struct Args {
    #[command(flatten)]
    filter: KeyFilterFlags,
    /// Write to this file, which is replaced only when the export is complete
    #[arg(short, long, value_name = "FILE", default_value = STDOUT)]
    output: PathBuf,
    /// Replicas that must respond: one, quorum, all, or a number
    #[arg(short, default_value = "quorum", value_parser = parse_quorum)]
    r: Quorum,
    /// Give up when a request has kept failing for this long
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    patience: u32,
    /// Do not check documents for counters, sets and mixed expiries, which saves a request per document
    #[arg(long)]
    no_inspect: bool,
    /// Lines for `henge load`, or commands for `redis-cli --pipe` [default: jsonl, and resp with --serial]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Export the serial databases and the function libraries instead of the other keys
    #[arg(long)]
    serial: bool,
    /// Export only the keys outside the serial databases, and do not count those as omitted
    #[arg(long, conflicts_with = "serial")]
    sharded: bool,
    /// Read this backup instead of a cluster: a file, - for standard input, or the directory of a continuous backup
    #[arg(long, value_name = "BACKUP", conflicts_with_all = ["r", "patience", "no_inspect"], help_heading = "Backup")]
    from: Option<PathBuf>,
    /// Export that directory's state at a time like 2027-01-09T14:30:00Z, or like 10m for that long ago [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = PointInTime::parse, requires = "from", help_heading = "Backup")]
    at: Option<PointInTime>,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Format {
    Jsonl,
    Resp,
}

/// Output is written in blocks of about this size.
const BLOCK_BYTES: usize = 64 << 10;

#[derive(Default)]
struct Summary {
    keys: u64,
    bytes: u64,
    /// The keys that were changed or omitted.
    inexact: Tally<InexactKey>,
    losses: BTreeMap<Loss, u64>,
    uninspected: u64,
    /// The serial databases that have keys, and are not in this export.
    serial_databases: Vec<usize>,
}

/// The output of an export that is under way.
struct Sink<'a> {
    file: OutputFile,
    /// Present for a terminal.
    escape: Option<fn(&[u8]) -> String>,
    block: Vec<u8>,
    /// The database of the last SELECT.
    selected: Option<DatabaseId>,
    summary: &'a mut Summary,
    progress: &'a ProgressBar,
}

/// Why an export has ended early.
enum Stop {
    Source(Exit),
    Output(io::Error),
}

/// Where the keys come from.
enum Source {
    Cluster(Client),
    Backup(Box<Backup>),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Source(failure.into())
    }
}

/// A key that was changed or omitted, and how.
struct InexactKey {
    key: Bytes,
    losses: Vec<Loss>,
}

/// Connects and exports.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let format = match (args.format, args.serial) {
        (Some(Format::Jsonl), true) => return Err(Exit::new(Exit::USAGE, "serial databases are exported only with --format resp")),
        (None, true) => Format::Resp,
        (format, _) => format.unwrap_or(Format::Jsonl),
    };

    let path = &args.output;
    let is_stdout = [STDOUT, "/dev/stdout", "/dev/fd/1"].iter().any(|name| path == Path::new(name));
    let path = if is_stdout { Path::new(STDOUT) } else { path };
    let file = match OutputFile::create(path) {
        Ok(file) => file,
        Err(error) => return check_written(path, Err(error)),
    };

    let retry = Retry::for_up_to(Duration::from_secs(args.patience.into()));
    let filter = args.filter.parse()?;
    let is_of_everything = filter == KeyFilter::AllDatabases && !args.sharded;
    let source = match &args.from {
        Some(path) => Source::Backup(Box::new(Backup::open(path, &args, &filter)?)),
        None => Source::Cluster(global.connect().await?),
    };

    let started = Instant::now();
    let mut summary = Summary::default();
    let progress = if is_stdout && io::stdout().is_terminal() { ProgressBar::hidden() } else { progress(None) };
    let escape = if format == Format::Jsonl { escaped_json } else { |resp: &[u8]| escaped_except(resp, &['\n']) };
    let mut sink = Sink {
        escape: file.file().is_terminal().then_some(escape),
        file,
        block: Vec::new(),
        selected: None,
        summary: &mut summary,
        progress: &progress,
    };
    let copied = match source {
        Source::Backup(backup) => backup.copy(&filter, format, args.serial, &mut sink),
        Source::Cluster(client) => {
            copy(Fetcher { filter, client, r: args.r, retry, format, inspects: !args.no_inspect }, &args, &mut sink).await
        }
    };
    let written = copied.and_then(|()| sink.commit());
    progress.finish_and_clear();

    match written {
        Ok(()) => {}
        Err(Stop::Output(error)) => return check_written(path, Err(error)),
        Err(Stop::Source(exit)) => {
            let outcome = if is_stdout { "the output is incomplete".into() } else { format!("{} is unchanged", path.display()) };
            return Err(Exit { message: exit.message.map(|message| format!("{message}; {outcome}")), ..exit });
        }
    }

    if !global.json {
        args.filter.explain_if_empty(summary.keys);
    }
    let report = if global.json { summary.json(started.elapsed()).to_string() } else { summary.print_findings(started.elapsed()) };
    if is_stdout {
        output::eprint_line(report)
    } else {
        output::print_line(report)?
    }

    let shortfall = match summary.inexact.count {
        0 if !is_of_everything || summary.serial_databases.is_empty() => return Ok(()),
        0 => "the serial databases were omitted; export them with --serial, and the other keys with --sharded".to_string(),
        count => format!("{} changed or omitted; `henge backup` is lossless", plural(count, "key")),
    };
    Err(if global.json && is_stdout { Exit::silent(Exit::SIBLINGS) } else { Exit::new(Exit::SIBLINGS, shortfall) })
}

/// Writes every key of a cluster.
async fn copy(fetcher: Fetcher, args: &Args, sink: &mut Sink<'_>) -> Result<(), Stop> {
    let patience = Patience::new(args.patience, sink.progress);
    let source = SerialSource { client: &fetcher.client, filter: &fetcher.filter, patience: &patience };
    let used = source.databases(args.r).await?;

    if args.serial {
        if let Some(failure) = used.denial {
            return Err(failure.into());
        }
        if fetcher.filter == KeyFilter::AllDatabases {
            for source in libraries::read_sources(&fetcher.client, &patience, args.r).await? {
                sink.write(&commands::of_library(source))?;
            }
        }
        for database in used.readable {
            sink.write_dataset(database, &source.read(database).await?)?;
        }
    } else {
        for database in used.readable {
            if may_have_keys(&fetcher.client, database).await {
                sink.summary.serial_databases.push(database.index());
            }
        }
        let mut keys = pin!(fetcher.all());
        while let Some(exported) = keys.try_next().await? {
            sink.write_key(exported, fetcher.format)?;
        }
    }
    Ok(())
}

/// False only if a peer reports that a serial database is empty. Its journal outlasts its keys.
async fn may_have_keys(client: &Client, database: DatabaseId) -> bool {
    let first = SerialReader::new(client, database).keys(KeySearch { prefix: Bytes::new(), cursor: 0, limit: 1 }).await;
    !matches!(first, Ok((keys, None)) if keys.is_empty())
}

impl Sink<'_> {
    fn write_key(&mut self, exported: Exported, format: Format) -> Result<(), Stop> {
        let database = DatabaseId::of(&exported.key);
        if format == Format::Resp && self.selected.replace(database) != Some(database) {
            self.write(&commands::select(database))?;
        }
        self.write(&exported.line)?;
        self.summary.add(exported);
        Ok(())
    }

    fn write_dataset(&mut self, database: DatabaseId, dataset: &Dataset) -> Result<(), Stop> {
        self.write(&commands::select(database))?;
        for (name, item) in dataset.keys().iter() {
            commands::of_item(&name, &item).try_for_each(|command| self.write(&command))?;
            self.summary.keys += 1;
        }
        Ok(())
    }

    fn commit(mut self) -> Result<(), Stop> {
        self.file.write(&self.block).and_then(|()| self.file.commit()).map_err(Stop::Output)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        match self.escape {
            Some(escape) => self.block.extend(escape(bytes).bytes()),
            None => self.block.extend(bytes),
        }
        self.summary.bytes += bytes.len() as u64;

        if self.block.len() >= BLOCK_BYTES {
            self.file.write(&self.block).map_err(Stop::Output)?;
            self.block.clear();
            self.progress.set_message(format!("{}, {}", plural(self.summary.keys, "key"), output::bytes_text(self.summary.bytes)));
        }
        Ok(())
    }
}

impl Summary {
    fn add(&mut self, Exported { key, line, losses, is_uninspected, .. }: Exported) {
        self.keys += u64::from(!line.is_empty());
        self.uninspected += u64::from(is_uninspected);

        for loss in &losses {
            *self.losses.entry(*loss).or_default() += 1;
        }
        if !losses.is_empty() {
            // A copy, so that it does not keep a page of keys alive.
            self.inexact.add(|| InexactKey { key: Bytes::copy_from_slice(&key), losses });
        }
    }

    /// Prints the warnings, and returns the summary line.
    fn print_findings(&self, elapsed: Duration) -> String {
        self.inexact.print("key", |InexactKey { key, losses }| {
            let consequences = Vec::from_iter(losses.iter().map(|loss| loss.consequence())).join("; ");
            format!("key {}: {consequences}", output::key_label(key))
        });
        if !self.serial_databases.is_empty() {
            output::eprint_line("note: the cluster also has serial databases, which `henge export --serial` writes");
        }
        if self.uninspected > 0 {
            let count = plural(self.uninspected, "value");
            output::eprint_line(format!("note: {count} not checked for nested counters, nested sets and mixed expiries"));
        }

        let losses: Vec<_> = self.losses.iter().map(|(loss, count)| (*count, loss.label())).collect();
        let losses = nonzero(&losses).map(|losses| format!("; {losses}")).unwrap_or_default();
        let keys = plural(self.keys, "key");
        let seconds = elapsed.as_secs_f64();
        let per_second = self.keys as f64 / seconds.max(0.001);
        format!("{keys} exported, {}{losses}; {seconds:.1} s, {per_second:.0}/s", output::bytes_text(self.bytes))
    }

    fn json(&self, elapsed: Duration) -> Json {
        let describe = |InexactKey { key, losses }: &InexactKey| match DatabaseId::split(key) {
            (DatabaseId::DEFAULT, name) => json!({ "key": KeyJson::new(name), "losses": losses }),
            (database, name) => json!({ "key": KeyJson::new(name), "db": database.index(), "losses": losses }),
        };
        let listed: Json = self.inexact.first.iter().map(describe).collect();
        json!({
            "keys": self.keys, "bytes": self.bytes, "inexact": self.inexact.count, "inexact_keys": listed, "losses": self.losses,
            "uninspected": self.uninspected, "serial_dbs": self.serial_databases, "seconds": elapsed.as_secs_f64(),
        })
    }
}
