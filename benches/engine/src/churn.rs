//! Space and write amplification under sustained overwrites.

use crate::engine::{BytesWritten, Engine};
use crate::{Args, BATCH, disk_bytes, fill, names, value};
use bytes::Bytes;
use henge::message::SyncMode;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::time::{Duration, Instant};

/// Each round writes as much as the live data set.
const ROUNDS: usize = 12;
/// Idle periods in which the store can reclaim space. Disk usage is printed after each.
const IDLE_PERIODS: [Duration; 3] = [Duration::from_secs(3), Duration::from_secs(7), Duration::from_secs(10)];

/// Loads all keys, then issues that many writes per round, 90% of them to 10% of the keys.
pub fn run(args: &Args) {
    let value = value(args);
    let dir = args.dir.join("henge");
    let keys: Vec<Bytes> = names(args, 1).collect();
    let live = keys.iter().map(|key| (key.len() + value.len()) as u64).sum::<u64>();
    let mut random = ChaCha8Rng::seed_from_u64(2);
    let mut engine = Engine::open(&dir, SyncMode::Interval(1_000), 1 << 20);
    fill(&mut engine, keys.iter().cloned(), &value);
    println!("Live: {} MB. Sizes are multiples of that. Stall: longest handling of a disk completion, in ms.\n", live / 1_000_000);
    println!("| round | s | disk | written | log | checkpoints | copies | zeros | stall |\n|---|---|---|---|---|---|---|---|---|");
    let ratio = |bytes: u64| bytes as f64 / live as f64;
    let print = |label: &str, elapsed: Duration, disk: u64, (from, to): (BytesWritten, BytesWritten), longest: Duration| {
        println!(
            "| {label} | {:.1} | {:.2} | {:.2} | {:.2} | {:.2} | {:.2} | {:.2} | {:.2} |",
            elapsed.as_secs_f64(),
            ratio(disk),
            ratio(to.all() - from.all()),
            ratio(to.log - from.log),
            ratio(to.checkpoints - from.checkpoints),
            ratio(to.copies - from.copies),
            ratio(to.zeros - from.zeros),
            longest.as_secs_f64() * 1_000.0
        );
    };
    let loaded = engine.written;
    print("load", Duration::ZERO, disk_bytes(&dir), (BytesWritten::default(), loaded), std::mem::take(&mut engine.longest));
    for round in 1..=ROUNDS {
        let (started, before, mut peak) = (Instant::now(), engine.written, 0);
        for number in 0..keys.len() {
            let hot = keys.len() / 10;
            let at = match random.next_u64() % 10 {
                0 => hot + random.next_u64() as usize % (keys.len() - hot),
                _ => random.next_u64() as usize % hot,
            };
            engine.put(&keys[at], &value);
            if number % BATCH == BATCH - 1 {
                engine.poll();
            }
            if number % (keys.len() / 8) == 0 {
                peak = disk_bytes(&dir).max(peak);
            }
        }
        print(&round.to_string(), started.elapsed(), peak, (before, engine.written), std::mem::take(&mut engine.longest));
    }
    for idle in IDLE_PERIODS {
        let (started, before) = (Instant::now(), engine.written);
        while started.elapsed() < idle {
            engine.poll();
            std::thread::sleep(Duration::from_millis(1));
        }
        print("idle", idle, disk_bytes(&dir), (before, engine.written), std::mem::take(&mut engine.longest));
    }
    let all = (engine.written.all() - loaded.all()) as f64 / (live * ROUNDS as u64) as f64;
    println!("\nWrite amplification over all rounds: {all:.2}");
}
