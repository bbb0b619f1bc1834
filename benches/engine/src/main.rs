//! Compares henge's storage engine with fjall in alternating rounds; the ratio is the result. The comparison runs without syncs.
//! See `benches/log.rs` for synced writes against the raw disk.
//!
//! ```sh
//! cd benches/engine
//! cargo run --release -- puts                  # 256-byte values, random 16-byte keys, one writer
//! cargo run --release -- gets                  # random cached reads
//! cargo run --release -- cold --value 1000     # random uncached reads against raw reads at queue depth 16
//! cargo run --release -- keys --count 10000000 # memory per key, scans and startup, before and after three overwrites
//! cargo run --release -- churn --count 200000 --value 1000 # disk use and write amplification, 90% of writes to 10% of keys
//! cargo run --release -- segments              # CPU time of the core per MiB written, beside 400 and 40,000 segments
//! ```
//! `--dir` selects the disk. That directory is deleted before and after the run.

mod churn;
mod cold;
mod engine;
mod segments;

use bytes::Bytes;
use clap::Parser;
use engine::Engine;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use henge::message::SyncMode;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::path::{Path, PathBuf};
use std::time::Instant;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CACHE_BYTES: usize = 1 << 30;
/// Operations per batch. Like a peer, the benchmark prefetches a batch, applies it, then submits disk jobs.
const BATCH: usize = 64;

#[derive(Parser)]
#[command(version, about = "Compares henge's storage engine with fjall and the raw disk")]
struct Args {
    /// Benchmark to run
    #[arg(value_enum)]
    what: Benchmark,
    /// Number of keys
    #[arg(long, default_value_t = 1_000_000)]
    count: usize,
    /// Value size in bytes
    #[arg(long, default_value_t = 256)]
    value: usize,
    /// Number of alternating rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// `random`: 16 random bytes; `user`: `user:00000123:profile`
    #[arg(long, value_enum, default_value_t = Names::Random)]
    names: Names,
    /// Directory in which a scratch directory is created
    #[arg(long, default_value = "target")]
    dir: PathBuf,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Benchmark {
    Puts,
    Gets,
    Cold,
    Keys,
    Churn,
    Segments,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Names {
    Random,
    User,
}

fn main() {
    let mut args = Args::parse();
    args.dir.push("bench-engine");
    let _ = std::fs::remove_dir_all(&args.dir);
    match args.what {
        Benchmark::Puts => puts(&args),
        Benchmark::Gets => gets(&args),
        Benchmark::Cold => cold::run(&args),
        Benchmark::Keys => keys(&args),
        Benchmark::Churn => churn::run(&args),
        Benchmark::Segments => segments::run(&args),
    }
    let _ = std::fs::remove_dir_all(&args.dir);
}

/// Generates keys deterministically.
fn names(args: &Args, seed: u64) -> impl Iterator<Item = Bytes> + use<> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let names = args.names;
    (0..args.count).map(move |number| match names {
        Names::Random => {
            let mut key = [0; 16];
            random.fill_bytes(&mut key);
            Bytes::copy_from_slice(&key)
        }
        Names::User => Bytes::from(format!("user:{number:08}:profile")),
    })
}

fn value(args: &Args) -> Bytes {
    let mut value = vec![0; args.value];
    ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut value);
    Bytes::from(value)
}

fn median(samples: impl Iterator<Item = f64>) -> f64 {
    let mut samples: Vec<f64> = samples.collect();
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

fn table(what: &str, rounds: &[(f64, f64)]) {
    println!("| {what} | henge /s | fjall /s | ratio |\n|---|---|---|---|");
    for (number, (ours, theirs)) in rounds.iter().enumerate() {
        println!("| round {} | {ours:.0} | {theirs:.0} | {:.2} |", number + 1, ours / theirs);
    }
    let (ours, theirs) = (median(rounds.iter().map(|round| round.0)), median(rounds.iter().map(|round| round.1)));
    println!("| median | {ours:.0} | {theirs:.0} | {:.2} |", median(rounds.iter().map(|round| round.0 / round.1)));
}

fn open_fjall(dir: &Path) -> (Database, Keyspace) {
    let _ = std::fs::remove_dir_all(dir);
    let database = Database::builder(dir).cache_size(CACHE_BYTES as u64).open().expect("fjall opens");
    let keyspace = database.keyspace("values", KeyspaceCreateOptions::default).expect("a keyspace");
    (database, keyspace)
}

fn fill(engine: &mut Engine, keys: impl Iterator<Item = Bytes>, value: &Bytes) {
    let mut keys = keys.peekable();
    while keys.peek().is_some() {
        let batch: Vec<Bytes> = keys.by_ref().take(BATCH).collect();
        engine.prefetch(&batch, false);
        batch.iter().for_each(|key| engine.put(key, value));
        engine.poll();
    }
    engine.flush();
}

fn puts(args: &Args) {
    let value = value(args);
    let (ours, theirs) = (args.dir.join("henge"), args.dir.join("fjall"));
    let mut rounds = Vec::new();
    for round in 0..args.rounds as u64 {
        let _ = std::fs::remove_dir_all(&ours);
        let mut engine = Engine::open(&ours, SyncMode::Never, 64 << 20);
        engine.flush();
        let started = Instant::now();
        fill(&mut engine, names(args, round), &value);
        let henge = args.count as f64 / started.elapsed().as_secs_f64();
        drop(engine);
        let (database, keyspace) = open_fjall(&theirs);
        let started = Instant::now();
        for key in names(args, round) {
            keyspace.insert(&key[..], &value[..]).expect("fjall writes");
        }
        rounds.push((henge, args.count as f64 / started.elapsed().as_secs_f64()));
        drop((keyspace, database));
    }
    table("puts", &rounds);
}

fn gets(args: &Args) {
    let value = value(args);
    let keys: Vec<Bytes> = names(args, 1).collect();
    let mut engine = Engine::open(&args.dir.join("henge"), SyncMode::Never, CACHE_BYTES);
    fill(&mut engine, keys.iter().cloned(), &value);
    let (_database, keyspace) = open_fjall(&args.dir.join("fjall"));
    for key in &keys {
        keyspace.insert(&key[..], &value[..]).expect("fjall writes");
    }
    let mut random = ChaCha8Rng::seed_from_u64(9);
    let mut sample = || (0..args.count).map(|_| keys[random.next_u64() as usize % keys.len()].clone()).collect::<Vec<_>>();
    let mut rounds = Vec::new();
    // Round 0 reads every key to warm the caches.
    for round in 0..=args.rounds {
        let requested = if round == 0 { keys.clone() } else { sample() };
        let started = Instant::now();
        let found = |batch: &[Bytes]| {
            engine.prefetch(batch, true);
            batch.iter().filter(|key| engine.get(key).is_some_and(|found| found.len() == value.len())).count()
        };
        let found: usize = requested.chunks(BATCH).map(found).sum();
        let henge = requested.len() as f64 / started.elapsed().as_secs_f64();
        let started = Instant::now();
        let theirs = requested
            .iter()
            .filter(|key| keyspace.get(&key[..]).expect("fjall reads").is_some_and(|found| found.len() == value.len()));
        assert_eq!((found, theirs.count()), (requested.len(), requested.len()), "keys are missing");
        if round > 0 {
            rounds.push((henge, requested.len() as f64 / started.elapsed().as_secs_f64()));
        }
    }
    table("gets", &rounds);
}

/// Resident bytes of this process.
fn resident() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * 4_096
}

fn disk_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let size = |path: PathBuf| if path.is_dir() { disk_bytes(&path) } else { path.metadata().map_or(0, |found| found.len()) };
    entries.map(|entry| size(entry.path())).sum()
}

fn keys(args: &Args) {
    let value = value(args);
    let dir = args.dir.join("henge");
    let key_bytes: u64 = names(args, 1).map(|key| key.len() as u64).sum();
    let live_bytes = key_bytes + (args.count * args.value) as u64;
    println!("| | time s | memory overhead, bytes/key | space amplification | scan, keys/s |\n|---|---|---|---|---|");
    let mut engine = Engine::open(&dir, SyncMode::Never, 1 << 20);
    let before = resident();
    for round in 0..4 {
        let started = Instant::now();
        fill(&mut engine, names(args, 1), &value);
        let (elapsed, memory) = (started.elapsed().as_secs_f64(), resident().saturating_sub(before + key_bytes));
        let what = if round == 0 { "written".to_string() } else { format!("overwritten {round}") };
        println!(
            "| {what} | {elapsed:.1} | {:.1} | {:.2} | |",
            memory as f64 / args.count as f64,
            disk_bytes(&dir) as f64 / live_bytes as f64
        );
        if round == 0 || round == 3 {
            engine.stop();
            let started = Instant::now();
            engine = Engine::open(&dir, SyncMode::Never, 1 << 20);
            let elapsed = started.elapsed().as_secs_f64();
            let started = Instant::now();
            let (mut after, mut scanned) = (Vec::new(), 0);
            for partition in 0..256u16 {
                after.clear();
                loop {
                    let (listed, more) = engine.store.list(&[partition], &[], &after, 10_000);
                    scanned += listed.len();
                    if let Some(last) = listed.last() {
                        after.clone_from(&last.key);
                    }
                    if !more {
                        break;
                    }
                }
            }
            assert_eq!(scanned, args.count, "keys are missing");
            let rate = scanned as f64 / started.elapsed().as_secs_f64();
            println!("| started | {elapsed:.2} | | {:.2} | {rate:.0} |", disk_bytes(&dir) as f64 / live_bytes as f64);
        }
    }
    let mut random = ChaCha8Rng::seed_from_u64(5);
    let sample: Vec<Bytes> = names(args, 1).filter(|_| random.next_u64() % 1_000 == 0).collect();
    assert!(sample.iter().all(|key| engine.get(key).as_ref() == Some(&value)), "a written value is missing");
}
