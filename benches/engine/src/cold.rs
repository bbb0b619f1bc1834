//! Uncached gets, compared with raw random reads of the same size from the same files at queue depth 16.

use crate::engine::Engine;
use crate::{Args, fill, median, names, value};
use bytes::Bytes;
use henge::message::SyncMode;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
#[cfg(target_os = "linux")]
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Concurrent raw reads. A peer's own concurrency is limited by its disk threads.
const DEPTH: usize = 16;
/// Concurrent gets. More than there are disk threads, so that no thread goes idle.
const GETS: usize = 8 * DEPTH;
/// Each round reads one key in this many, so that reads rarely hit pages cached by another.
const KEYS_PER_READ: usize = 15;

pub fn run(args: &Args) {
    let value = value(args);
    let dir = args.dir.join("henge");
    let mut engine = Engine::open(&dir, SyncMode::Never, 1 << 20);
    fill(&mut engine, names(args, 1), &value);
    engine.stop();
    let mut engine = Engine::open(&dir, SyncMode::Never, 1 << 20);
    let keys: Vec<Bytes> = names(args, 1).collect();
    let log = dir.join("log");
    // Skip the newest segments, which are not full.
    let mut names: Vec<_> =
        std::fs::read_dir(&log).expect("the log directory exists").flatten().map(|entry| entry.path()).collect();
    names.sort();
    names.truncate(names.len() - 2);
    let open = |path| {
        let file = File::open(path).expect("the read succeeds");
        let length = file.metadata().expect("an open descriptor").len();
        (file, length)
    };
    let files: Vec<(File, u64)> = names.iter().map(open).collect();
    let mut random = ChaCha8Rng::seed_from_u64(3);
    let reads = args.count / KEYS_PER_READ;
    let mut rounds = Vec::new();
    for _ in 0..args.rounds {
        evict_page_cache(&log);
        let requested: Vec<Bytes> = (0..reads).map(|_| keys[random.next_u64() as usize % keys.len()].clone()).collect();
        let started = Instant::now();
        assert_eq!(engine.get_all(&requested, GETS), reads, "keys are missing");
        let ours = reads as f64 / started.elapsed().as_secs_f64();
        evict_page_cache(&log);
        let started = Instant::now();
        read(&files, args.value, reads, random.next_u64());
        rounds.push((ours, reads as f64 / started.elapsed().as_secs_f64()));
    }
    println!("| cold gets, against raw reads at depth {DEPTH} | henge /s | raw reads /s | ratio |\n|---|---|---|---|");
    for (number, (ours, plain)) in rounds.iter().enumerate() {
        println!("| round {} | {ours:.0} | {plain:.0} | {:.2} |", number + 1, ours / plain);
    }
    println!("| median | | | {:.2} |", median(rounds.iter().map(|round| round.0 / round.1)));
}

/// Evicts a directory's files from the page cache.
#[cfg(target_os = "linux")]
fn evict_page_cache(dir: &Path) {
    for entry in std::fs::read_dir(dir).expect("the path exists").flatten() {
        let file = File::open(entry.path()).expect("the read succeeds");
        file.sync_all().expect("fsync succeeds");
        fadvise(&file, 0, None, Advice::DontNeed).expect("fadvise succeeds");
    }
}

#[cfg(not(target_os = "linux"))]
fn evict_page_cache(_: &Path) {
    let purged = std::process::Command::new("purge").status().is_ok_and(|status| status.success());
    assert!(purged, "cold reads need an empty page cache, and `purge` failed; run as root");
}

/// Issues raw random reads. `files` pairs each file with its length.
fn read(files: &[(File, u64)], bytes: usize, reads: usize, seed: u64) {
    let count = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for thread in 0..DEPTH as u64 {
            let count = &count;
            scope.spawn(move || {
                let (mut random, mut into) = (ChaCha8Rng::seed_from_u64(seed ^ thread), vec![0; bytes]);
                while count.fetch_add(1, Ordering::Relaxed) < reads as u64 {
                    let (file, length) = &files[random.next_u64() as usize % files.len()];
                    let at = random.next_u64() % (length - bytes as u64);
                    file.read_exact_at(&mut into, at).expect("the read succeeds");
                }
            });
        }
    });
}
