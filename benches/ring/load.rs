//! The load generator of `resize.py`: equal shares of puts and gets of existing keys, through the client that applications use.
//! Prints one JSON line per second, and stops at the end of standard input.

use clap::Parser;
use hdrhistogram::Histogram;
use henge::Db;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Requests in flight in the closed loop; the same as in `henge load`.
const CLOSED_LOOP_REQUESTS: usize = 256;
/// Beyond this many requests in flight, the open loop counts new ones as failed.
const BACKLOG_MAX: usize = 100_000;

#[derive(Parser)]
struct Arguments {
    /// Comma-separated addresses
    peers: String,
    /// The keys `key:0` and so on, which must exist
    keys: NonZeroU64,
    /// Length of each value
    value_bytes: usize,
    /// Requests per second in an open loop [default: a closed loop]
    rate: Option<u64>,
}

/// The requests that completed since the last report.
struct Window {
    latency_us: Histogram<u64>,
    failed: u64,
    last_error: Option<String>,
}

struct Load {
    db: Db,
    keys: u64,
    value: String,
    window: Mutex<Window>,
    backlog: Semaphore,
    is_stopped: AtomicBool,
}

impl Load {
    /// Latency counts from `due`, so a stall is charged to every request that it delays.
    async fn measure(&self, due: Instant) {
        let result = self.request().await;
        let mut window = self.window.lock().expect("no holder panics");
        window.latency_us.record(due.elapsed().as_micros() as u64).expect("the histogram resizes");
        if let Err(error) = result {
            window.failed += 1;
            window.last_error = Some(error.to_string());
        }
    }

    async fn request(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let _permit = self.backlog.try_acquire().map_err(|_| "too many requests are in flight")?;
        let key = format!("key:{}", rand::random_range(0..self.keys));
        if rand::random() {
            self.db.put_json(&key, &self.value).await?;
        } else if self.db.get(&key).last_writer_wins().await?.is_none() {
            return Err(format!("{key} is missing").into());
        }
        Ok(())
    }

    async fn closed_loop(self: Arc<Self>) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            self.measure(Instant::now()).await;
        }
    }

    /// Starts a batch every millisecond. Runs on its own thread, since Tokio's timer would add up to a millisecond of latency.
    fn open_loop(self: Arc<Self>, rate: u64, runtime: &Handle) {
        let started_at = Instant::now();
        for ms in (0..).take_while(|_| !self.is_stopped.load(Ordering::Relaxed)) {
            let due = started_at + Duration::from_millis(ms);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let load = self.clone();
            // One wake-up per batch.
            runtime.spawn(async move {
                for _ in rate * ms / 1_000..rate * (ms + 1) / 1_000 {
                    let load = load.clone();
                    tokio::spawn(async move { load.measure(due).await });
                }
            });
        }
    }

    fn report(&self, elapsed: Duration) {
        let mut window = self.window.lock().expect("no holder panics");
        let buckets: Vec<_> =
            window.latency_us.iter_recorded().map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value())).collect();
        let (failed, error) = (std::mem::take(&mut window.failed), window.last_error.take());
        window.latency_us.reset();
        println!(
            "{}",
            serde_json::json!({ "end": elapsed.as_secs_f64(), "latency_us": buckets, "failed": failed, "error": error })
        );
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Arguments::parse();
    let load = Arc::new(Load {
        db: henge::connect(&arguments.peers).await?,
        keys: arguments.keys.get(),
        value: "y".repeat(arguments.value_bytes),
        window: Mutex::new(Window { latency_us: Histogram::new(2)?, failed: 0, last_error: None }),
        backlog: Semaphore::new(BACKLOG_MAX),
        is_stopped: AtomicBool::new(false),
    });
    let started_at = tokio::time::Instant::now();
    if let Some(rate) = arguments.rate {
        let (load, runtime) = (load.clone(), Handle::current());
        std::thread::spawn(move || load.open_loop(rate, &runtime));
    } else {
        (0..CLOSED_LOOP_REQUESTS).for_each(|_| drop(tokio::spawn(load.clone().closed_loop())));
    }
    let input = std::thread::spawn(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    for second in (1..).take_while(|_| !input.is_finished()) {
        tokio::time::sleep_until(started_at + Duration::from_secs(second)).await;
        load.report(started_at.elapsed());
    }
    load.is_stopped.store(true, Ordering::Relaxed);
    // Every task holds a reference. The last report covers the requests that were still in flight.
    while Arc::strong_count(&load) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    load.report(started_at.elapsed());
    Ok(())
}
