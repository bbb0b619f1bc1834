//! `henge export`: writes keys and values as JSON Lines, in key order.

mod fetch;
mod line;
mod loss;

use super::key_filter::KeyFilterFlags;
use super::layout::{nonzero, plural};
use super::output_file::{OutputFile, STDOUT};
use super::request_flags::parse_quorum;
use super::tally::Tally;
use super::transfer::check_written;
use super::{Exit, GlobalArgs, output};
use crate::gateway::json::KeyJson;
use crate::message::{DatabaseId, Quorum};
use bytes::Bytes;
use fetch::{Exported, Fetcher, Scan};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use loss::Loss;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The flags of `henge export`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Each line is an object like {\"key\": …, \"value\": …}, which `henge load` reads back. An export is not a \
                  snapshot, but it has every key that exists throughout. Large objects, older siblings, and the types and \
                  expiries of a document's parts cannot be exported; `henge backup` keeps them. The summary goes to standard \
                  error, or with -o to standard output. Exit code 0: no loss was found; 3: the cluster stayed down; 4: the \
                  output cannot be written; 5: the export is complete, but the listed keys were changed or omitted."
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
}

/// A key that was changed or omitted, and how.
struct InexactKey {
    key: Bytes,
    losses: Vec<Loss>,
}

/// Connects and exports.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let path = &args.output;
    let is_stdout = [STDOUT, "/dev/stdout", "/dev/fd/1"].iter().any(|name| path == Path::new(name));
    let path = if is_stdout { Path::new(STDOUT) } else { path };
    let file = match OutputFile::create(path) {
        Ok(file) => file,
        Err(error) => return check_written(path, Err(error)),
    };

    let patience = Duration::from_secs(args.patience.into());
    let fetcher =
        Fetcher { filter: args.filter.parse()?, client: global.connect().await?, r: args.r, patience, inspects: !args.no_inspect };
    let scan = Scan::start(fetcher);

    let started = Instant::now();
    let mut summary = Summary::default();
    let progress = if is_stdout && io::stdout().is_terminal() { ProgressBar::hidden() } else { progress_bar() };
    let written = copy(scan, file, &mut summary, &progress).await;
    progress.finish_and_clear();

    let outcome = if is_stdout { "the output is incomplete".into() } else { format!("{} is unchanged", path.display()) };
    let written = written.map_err(|exit| Exit::new(exit.code, format!("{}; {outcome}", exit.message.unwrap_or_default())))?;
    if written.is_err() {
        return check_written(path, written);
    }

    let report = if global.json { summary.json(started.elapsed()).to_string() } else { summary.print_findings(started.elapsed()) };
    if is_stdout {
        output::eprint_line(report)
    } else {
        output::print_line(report)?
    }

    match summary.inexact.count {
        0 => Ok(()),
        _ if global.json && is_stdout => Err(Exit::silent(Exit::SIBLINGS)),
        count => Err(Exit::new(Exit::SIBLINGS, format!("{} changed or omitted; `henge backup` is lossless", plural(count, "key")))),
    }
}

/// Writes every line and commits the file. The outer error is the cluster's, and the inner one the output's.
async fn copy(mut scan: Scan, mut file: OutputFile, summary: &mut Summary, progress: &ProgressBar) -> Result<io::Result<()>, Exit> {
    let mut block = Vec::new();
    while let Some(exported) = scan.next().await? {
        block.extend(&exported.line);
        summary.add(exported);
        if block.len() >= BLOCK_BYTES {
            if let Err(error) = file.write(&block) {
                return Ok(Err(error));
            }
            block.clear();
            progress.set_position(summary.keys);
            progress.set_message(output::bytes_text(summary.bytes));
        }
    }
    Ok(file.write(&block).and_then(|()| file.commit()))
}

fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {pos} keys  {msg}  {elapsed} elapsed").expect("the template is valid");
    let bar = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

impl Summary {
    fn add(&mut self, Exported { key, line, losses, is_uninspected }: Exported) {
        self.keys += u64::from(!line.is_empty());
        self.bytes += line.len() as u64;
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
            "uninspected": self.uninspected, "seconds": elapsed.as_secs_f64(),
        })
    }
}
