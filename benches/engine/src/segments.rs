//! The cost of a write as a store grows. Small, fully live segments stand for those of 32 MiB.

use crate::engine::{Engine, wall_ms};
use crate::{Args, fill, median};
use bytes::Bytes;
use henge::message::SyncMode;
use henge::unstable::storage::{OpenOptions, StoreOptions};
use std::path::Path;

const COUNTS: [usize; 2] = [400, 40_000];
const SEGMENT_BYTES: u64 = 32 << 10;
/// Room for the headers of a segment and of its record.
const HEADER_BYTES: u64 = 4_608;
/// Per round, in values of 64 KiB.
const WRITTEN_MIB: usize = 512;

pub fn run(args: &Args) {
    let mut engines = COUNTS.map(|count| store_of(&args.dir.join(count.to_string()), count));
    let value = Bytes::from(vec![1; 64 << 10]);

    let mut rounds = Vec::new();
    for round in 0..args.rounds {
        rounds.push(engines.each_mut().map(|engine| {
            let before_ms = thread_cpu_ms();
            for mib in 0..WRITTEN_MIB {
                for number in 0..16 {
                    engine.put(&format!("{round}:{mib}:{number}").into(), &value);
                    engine.poll();
                }
            }
            engine.flush();
            (thread_cpu_ms() - before_ms) / WRITTEN_MIB as f64
        }));
    }

    println!("| Segments | Core thread, ms per MiB |\n|---|---|");
    for (at, count) in COUNTS.iter().enumerate() {
        println!("| {count} | {:.2} |", median(rounds.iter().map(|round| round[at])));
    }
}

/// A store with this many small segments, which continues with ordinary ones.
fn store_of(dir: &Path, segments: usize) -> Engine {
    let log = OpenOptions { segment_bytes_min: SEGMENT_BYTES, segment_bytes_max: SEGMENT_BYTES, ..OpenOptions::new(wall_ms(), 1) };
    let mut engine = Engine::open_with(dir, &StoreOptions { sync: SyncMode::Never, cache_bytes: 0, log });
    let value = Bytes::from(vec![1; (SEGMENT_BYTES - HEADER_BYTES) as usize]);
    fill(&mut engine, (0..segments).map(|number| number.to_string().into()), &value);
    engine.stop();
    Engine::open(dir, SyncMode::Never, 1 << 20)
}

fn thread_cpu_ms() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("this needs Linux");
    text.split(' ').next().and_then(|ns| ns.parse::<f64>().ok()).expect("a time in nanoseconds") / 1e6
}
