//! `henge load`: bulk-loads records from a file, retrying until each is acknowledged. `redis` loads the keys of Redis instead.

mod key_set;
pub(crate) mod redis;
mod report;
mod sample;
mod source;
mod verify;
mod write;

use super::clock::RemoteClock;
use super::load_input::{self, Record};
use super::request_flags::parse_quorum;
use super::{Exit, GlobalArgs, round_trips};
use crate::client::Client;
use crate::hedging::round_trip::window_factor;
use crate::message::Quorum;
use crate::rdb;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use redis::append_only;
use source::Source;
use std::future::Future;
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use verify::Verify;
use write::Load;

/// The default of `--in-flight` within one site.
const IN_FLIGHT_DEFAULT: usize = 256;

/// The flags of `henge load`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "A snapshot of Redis, Valkey or KeyDB (dump.rdb) is recognized by its contents. A running server is \
                  given as redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], with rediss:// for TLS, or as the path of its \
                  Unix socket; REDISCLI_AUTH may hold the password. \
                  With --key, the file holds JSON Lines, a JSON array of objects, or CSV or TSV. Without it, \
                  lines look like {\"key\": …, \"value\": …}, as from `henge export`, or like 'key1' : {'city': 'Rome'} with \
                  single or double quotes. Malformed records are reported and skipped. Repeated keys are reported, and the last \
                  one wins. A write with an unknown outcome is resent as a new write and counted. Exit code 0: every record \
                  was acknowledged (with --verify: matched); 2: the file cannot be read to its end; 3: the cluster stayed down \
                  and records remain unacknowledged; 4: some records were malformed, were rejected or did not match.")]
pub struct Args {
    /// Input file, or the URL or socket of a Redis server; - reads standard input
    file: PathBuf,
    /// Number of concurrent requests [default: 256, and up to 2048 between distant sites]
    #[arg(long, value_name = "REQUESTS", value_parser = clap::value_parser!(u16).range(1..=8_192))]
    in_flight: Option<u16>,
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
    #[command(flatten)]
    redis: redis::Options,
    #[command(flatten)]
    input: load_input::Options,
}

/// Connects, and loads or verifies.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    if let Some(url) = args.file.to_str().filter(|text| redis::is_server(text)) {
        return redis::load_server(url, &args, global).await;
    }

    let Input { reader: input, length, head } = open(&args.file)?;
    append_only::refuse_file(&args.file, &head)?;
    if args.redis.needs_server() {
        return Err(Exit::new(
            Exit::USAGE,
            "--follow, --one-node and the --redis-tls flags need a running server, such as redis://HOST:6379",
        ));
    }
    if rdb::is_snapshot(&head) || args.redis.needs_redis() {
        return redis::load_snapshot(input, length, &args, global).await;
    }

    let client = global.connect().await?;
    let clock = RemoteClock::of_cluster(&client).await?;
    let workers = requests_in_flight(&client, &args, global).await;

    let started = Instant::now();
    let bar = progress_bar(length);
    let source = Source::start(input, args.input, bar.clone());
    if args.verify {
        let verify = Arc::new(Verify::new(client, clock, source, args.r, args.paths as usize));
        run_workers(workers, |_| verify_records(verify.clone())).await?;
        run_workers(workers, |nth| verify_paths(verify.clone(), nth, workers)).await?;
        bar.finish_and_clear();
        report::verification(&verify, started.elapsed(), global.json)
    } else {
        let retry_timeout = Duration::from_secs(args.patience.into());
        let load = Arc::new(Load::new(client, clock, source, args.w, retry_timeout));
        run_workers(workers, |_| load_records(load.clone())).await?;
        bar.finish_and_clear();
        report::load(&load, started.elapsed(), global.json)
    }
}

async fn requests_in_flight(client: &Client, args: &Args, global: &GlobalArgs) -> usize {
    match args.in_flight {
        Some(requests) => usize::from(requests),
        None => IN_FLIGHT_DEFAULT * window_factor(round_trips::longest_ms(client, &global.peer).await),
    }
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

struct Input {
    reader: Box<dyn Read + Send>,
    /// The input's size in bytes, if it is a regular file.
    length: Option<u64>,
    /// The first bytes, which tell the format. `reader` returns them too.
    head: Vec<u8>,
}

fn open(path: &Path) -> Result<Input, Exit> {
    let unreadable = |error| Exit::new(Exit::USAGE, format!("cannot read {}: {error}", path.display()));
    if path.as_os_str() == "-" {
        return Input::of(std::io::stdin(), None).map_err(unreadable);
    }

    let file = std::fs::File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if metadata.is_dir() {
        append_only::refuse_directory(path)?;
        return Err(Exit::new(Exit::USAGE, format!("{} is a directory; expected a file of records", path.display())));
    }

    if metadata.is_file() {
        redis::check_snapshot(&file)?;
    }
    Input::of(file, metadata.is_file().then_some(metadata.len())).map_err(unreadable)
}

impl Input {
    fn of(mut reader: impl Read + Send + 'static, length: Option<u64>) -> std::io::Result<Input> {
        let mut head = Vec::new();
        reader.by_ref().take(rdb::HEADER_BYTES as u64).read_to_end(&mut head)?;

        // A terminal would wait for a second end of file.
        let rest = reader.take(if head.len() < rdb::HEADER_BYTES { 0 } else { u64::MAX });
        Ok(Input { reader: Box::new(Cursor::new(head.clone()).chain(rest)), length, head })
    }
}

/// A progress bar on standard error; nothing is drawn unless that is a terminal.
fn progress_bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:32} {percent:>3} %  {msg}  {elapsed} elapsed, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {msg}  {elapsed} elapsed"),
    };
    let bar = bar.with_style(ProgressStyle::with_template(template).expect("the template is valid"));
    bar.enable_steady_tick(Duration::from_millis(200));
    bar.with_finish(ProgressFinish::AndClear)
}

/// True if the record's expiry has passed. Writing it would delete whatever the key holds now.
fn is_expired(record: &Record, clock: &RemoteClock) -> bool {
    record.expiry_ms != 0 && clock.earliest_ms() >= record.expiry_ms
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
