//! `henge load`: bulk-loads records from a file, retrying until each is acknowledged.

mod source;
mod verify;
mod write;

use super::layout::{nonzero, plural};
use super::request_flags::parse_quorum;
use super::{Exit, Global, output};
use crate::message::Quorum;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use source::{BadLine, Source};
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use verify::Verify;
use write::Load;

/// The flags of `henge load`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Lines look like 'key1' : {'name': {'age': 22}, 'city': 'Rome'} with single or double quotes, or like \
                  {\"key\": …, \"value\": …}. Malformed lines are reported and skipped. A write with an unknown outcome is \
                  resent as a new write and counted. Exit code 0: every record was acknowledged (with --verify: matched); 2: \
                  the file is unreadable; 3: the cluster stayed down and records remain unacknowledged; 4: some lines were \
                  malformed, were rejected or did not match.")]
pub struct Args {
    /// Input file; - reads standard input
    file: PathBuf,
    /// Number of concurrent requests
    #[arg(long, default_value_t = 256, value_name = "REQUESTS", value_parser = clap::value_parser!(u16).range(1..=8_192))]
    in_flight: u16,
    /// Replicas that must acknowledge each write: one, quorum, all, or a number
    #[arg(short, default_value = "quorum", value_parser = parse_quorum, help_heading = "Writing")]
    w: Quorum,
    /// With --verify, replicas that must respond: one, quorum, all, or a number
    #[arg(short, default_value = "quorum", value_parser = parse_quorum, help_heading = "Verification")]
    r: Quorum,
    /// Give up when nothing has been acknowledged for this long
    #[arg(long, default_value_t = 120, value_name = "SECONDS", help_heading = "Writing")]
    patience: u32,
    /// Compare the stored records with the file instead of writing
    #[arg(long, help_heading = "Verification")]
    verify: bool,
    /// With --verify, also check this many randomly sampled document paths
    #[arg(long, default_value_t = 0, value_name = "PATHS", requires = "verify", help_heading = "Verification")]
    paths: u32,
}

/// Connects, and loads or verifies.
pub async fn run(args: Args, global: &Global) -> Result<(), Exit> {
    let (source, bar) = open(&args)?;
    let client = global.connect().await?;
    let started = Instant::now();
    let progress_task = tokio::spawn(update_progress(bar.clone(), source.clone()));
    let workers = usize::from(args.in_flight);
    let exit = if args.verify {
        let verify = Arc::new(Verify::new(client, source.clone(), args.r, args.paths as usize));
        run_workers(workers, |_| verify_records(verify.clone())).await?;
        run_workers(workers, |nth| verify_paths(verify.clone(), nth, workers)).await?;
        progress_task.abort();
        bar.finish_and_clear();
        report_verify(&verify, started.elapsed(), global.json)?
    } else {
        let retry_timeout = Duration::from_secs(args.patience.into());
        let load = Arc::new(Load::new(client, source.clone(), args.w, retry_timeout));
        run_workers(workers, |_| load_records(load.clone())).await?;
        progress_task.abort();
        bar.finish_and_clear();
        report_load(&load, started.elapsed(), global.json)?
    };
    exit.map_or(Ok(()), Err)
}

async fn load_records(load: Arc<Load>) {
    load.work().await;
}

async fn verify_records(verify: Arc<Verify>) {
    verify.work().await;
}

async fn verify_paths(verify: Arc<Verify>, nth: usize, workers: usize) {
    verify.verify_paths(nth, workers).await;
}

/// Runs `workers` tasks concurrently and waits for all of them.
async fn run_workers<F: Future<Output = ()> + Send + 'static>(workers: usize, worker: impl Fn(usize) -> F) -> Result<(), Exit> {
    let tasks: Vec<_> = (0..workers).map(|nth| tokio::spawn(worker(nth))).collect();
    for task in tasks {
        task.await.map_err(|error| Exit::new(Exit::UNAVAILABLE, error.to_string()))?;
    }
    Ok(())
}

fn open(args: &Args) -> Result<(Arc<Source>, ProgressBar), Exit> {
    if args.file.as_os_str() == "-" {
        return Ok((Source::start(std::io::stdin()), bar(None)));
    }
    let unreadable = |error| Exit::new(Exit::USAGE, format!("cannot read {}: {error}", args.file.display()));
    let file = std::fs::File::open(&args.file).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(Exit::new(
            Exit::USAGE,
            format!("{} is a directory; expected a file with one record per line", args.file.display()),
        ));
    }
    Ok((Source::start(file), bar(metadata.is_file().then_some(metadata.len()))))
}

/// A progress bar on standard error; nothing is drawn unless that is a terminal.
fn bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:32} {percent:>3} %  {msg}  {elapsed} elapsed, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {msg}  {elapsed} elapsed"),
    };
    bar.set_draw_target(ProgressDrawTarget::stderr());
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

async fn update_progress(bar: ProgressBar, source: Arc<Source>) {
    loop {
        bar.set_position(source.progress.bytes.load(Relaxed));
        bar.set_message(format!("{} lines", source.progress.lines.load(Relaxed)));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Reports malformed input lines on stderr.
fn report_bad_lines(source: &Source) {
    let (bad, count) = source.bad_lines();
    for BadLine { number, column, reason } in &bad {
        output::eprint_line(format!("line {number}, column {column}: {reason}"));
    }
    if count > bad.len() as u64 {
        output::eprint_line(format!("and {}", plural(count - bad.len() as u64, "more malformed line")));
    }
}

fn summary(lines: u64, counts: &[(u64, &str)], elapsed: Duration) -> String {
    format!("{}: {}; {:.1} s", plural(lines, "line"), nonzero(counts).as_deref().unwrap_or("no records"), elapsed.as_secs_f64())
}

fn bad_json(bad: &[BadLine]) -> serde_json::Value {
    bad.iter().map(|bad| json!({ "line": bad.number, "column": bad.column, "reason": bad.reason })).collect()
}

fn report_load(load: &Load, elapsed: Duration, json: bool) -> Result<Option<Exit>, Exit> {
    let (counts, source) = (&load.counts, &load.source);
    let [acked, resent, retried, rejected, unacked] =
        [&counts.acked, &counts.resent, &counts.retried, &counts.rejected, &counts.unacked].map(|count| count.load(Relaxed));
    let (lines, (bad, bad_count), input_error) = (source.progress.lines.load(Relaxed), source.bad_lines(), source.input_error());
    let rejections = load.rejected();
    if json {
        let rejections: Vec<_> =
            rejections.iter().map(|record| json!({ "line": record.number, "key": record.key, "reason": record.reason })).collect();
        output::print_line(json!({
            "lines": lines, "acked": acked, "issued_again": resent, "retried": retried, "refused": rejected, "unacked": unacked,
            "bad": bad_count, "bad_lines": bad_json(&bad), "refused_lines": rejections, "seconds": elapsed.as_secs_f64(),
            "given_up": load.is_aborted(), "input_error": input_error,
        }))?;
    } else {
        report_bad_lines(source);
        rejections
            .iter()
            .for_each(|record| output::eprint_line(format!("line {}, key {}: {}", record.number, record.key, record.reason)));
        let per_second = acked as f64 / elapsed.as_secs_f64().max(0.001);
        let counts = [
            (acked, "acknowledged"),
            (resent, "resent after an unknown outcome"),
            (retried, "retried"),
            (rejected, "rejected"),
            (bad_count, "malformed"),
            (unacked, "unacknowledged"),
        ];
        output::print_line(format!("{}, {per_second:.0}/s", summary(lines, &counts, elapsed)))?;
    }
    Ok(if let Some(error) = input_error {
        Some(Exit::new(Exit::USAGE, format!("cannot read the input at line {}: {error}", lines + 1)))
    } else if load.is_aborted() || unacked > 0 {
        let rest = if load.is_aborted() { " and the rest of the file skipped" } else { "" };
        let message =
            format!("{} unacknowledged{rest}: the cluster stayed down; rerun the load when it is up", plural(unacked, "line"));
        Some(Exit::new(Exit::UNAVAILABLE, message))
    } else {
        (bad_count + rejected > 0).then(|| Exit::new(Exit::REFUSED, format!("{} not loaded", plural(bad_count + rejected, "line"))))
    })
}

fn report_verify(verify: &Verify, elapsed: Duration, json: bool) -> Result<Option<Exit>, Exit> {
    let (differing, first) = verify.differences();
    let (lines, (bad, bad_count)) = (verify.source.progress.lines.load(Relaxed), verify.source.bad_lines());
    let (equal, paths) = (verify.equal.load(Relaxed), verify.sampled());
    if json {
        output::print_line(json!({
            "lines": lines, "equal": equal, "paths": paths, "different": differing, "differences": first, "bad": bad_count,
            "bad_lines": bad_json(&bad), "seconds": elapsed.as_secs_f64(), "input_error": verify.source.input_error(),
        }))?;
    } else {
        report_bad_lines(&verify.source);
        first.iter().for_each(output::eprint_line);
        let counts =
            [(paths as u64, "paths sampled"), (equal, "reads matched"), (differing, "mismatched"), (bad_count, "malformed")];
        output::print_line(summary(lines, &counts, elapsed))?;
    }
    Ok(match verify.source.input_error() {
        Some(error) => Some(Exit::new(Exit::USAGE, format!("cannot read the input: {error}"))),
        None => nonzero(&[(differing, "mismatched"), (bad_count, "malformed")])
            .map(|counts| Exit::new(Exit::REFUSED, format!("verification failed: {counts}"))),
    })
}
