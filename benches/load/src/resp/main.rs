//! The Redis load generator of `benches/throughput.sh`. Prints a JSON line.
//!
//! As in redis-benchmark, each client sends a pipeline and waits for all its replies. This one can also mix commands, skew the
//! keys, spread its clients over peers and end a pipeline with WAITAOF, and it counts errors and misses.

mod replies;
mod requests;

use clap::Parser;
use replies::{Replies, Verdict};
use requests::{Batch, Requests, Workload};
use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    workload: Workload,
    /// Redis ports on 127.0.0.1; clients are spread over them
    #[arg(long, required = true, num_args = 1..)]
    ports: Vec<u16>,
    /// Connections
    #[arg(long, default_value = "50")]
    clients: NonZeroUsize,
    /// Measure the pipelines that are sent within this time
    #[arg(long, required_unless_present = "requests")]
    seconds: Option<f64>,
}

#[derive(Default)]
struct Tally {
    /// Requests without an error, including the misses.
    completed: usize,
    misses: usize,
    errors: usize,
    first_error: Option<String>,
    /// The sum of the clients' rates.
    per_second: f64,
    /// Of whole pipelines.
    latencies: Vec<Duration>,
}

impl Tally {
    fn count(&mut self, verdict: Verdict) {
        if let Verdict::Error(message) = verdict {
            self.errors += 1;
            self.first_error.get_or_insert(message);
        } else {
            self.completed += 1;
            self.misses += usize::from(verdict == Verdict::Miss);
        }
    }

    fn report(mut self, elapsed: Duration) -> serde_json::Value {
        self.latencies.sort_unstable();
        let percentile_ms = |percent: usize| {
            self.latencies.get(self.latencies.len() * percent / 100).map(|latency| latency.as_secs_f64() * 1_000.0)
        };

        serde_json::json!({
            "seconds": elapsed.as_secs_f64(),
            "per_second": self.per_second,
            "completed": self.completed,
            "misses": self.misses,
            "errors": self.errors,
            "first_error": self.first_error,
            "p50_ms": percentile_ms(50),
            "p99_ms": percentile_ms(99),
        })
    }
}

/// What the clients share.
struct Run {
    requests: RefCell<Requests>,
    tally: RefCell<Tally>,
    started_at: Instant,
    duration: Duration,
    measuring_clients: Cell<usize>,
}

struct Client {
    run: Rc<Run>,
    stream: TcpStream,
    batch: Batch,
    replies: Replies,
    completed: usize,
}

impl Client {
    async fn drive(mut self) -> Result<()> {
        let run = self.run.clone();
        while run.started_at.elapsed() < run.duration
            && let Some(latency) = self.send_next().await?
        {
            run.tally.borrow_mut().latencies.push(latency);
        }

        run.tally.borrow_mut().per_second += self.completed as f64 / run.started_at.elapsed().as_secs_f64();
        run.measuring_clients.update(|count| count - 1);

        // Keep up the load for those that still measure. Once writes cease, Valkey takes up to a second to answer the last WAITAOF.
        while run.measuring_clients.get() > 0 && self.send_next().await?.is_some() {}
        Ok(())
    }

    /// Returns the pipeline's latency, or `None` if no requests are left.
    async fn send_next(&mut self) -> Result<Option<Duration>> {
        if !self.run.requests.borrow_mut().refill(&mut self.batch) {
            return Ok(None);
        }

        let sent_at = Instant::now();
        tokio::time::timeout(REPLY_TIMEOUT, self.exchange()).await.map_err(|_| format!("no reply in {REPLY_TIMEOUT:?}"))??;
        Ok(Some(sent_at.elapsed()))
    }

    async fn exchange(&mut self) -> Result<()> {
        self.stream.write_all(&self.batch.bytes).await?;
        for &commands in &self.batch.commands_per_request {
            let verdict = self.replies.read(&mut self.stream, commands).await?;
            self.completed += usize::from(!matches!(verdict, Verdict::Error(_)));
            self.run.tally.borrow_mut().count(verdict);
        }

        if self.batch.waits {
            let verdict = self.replies.read(&mut self.stream, 1).await?;
            if verdict != Verdict::Hit {
                return Err(format!("the command of --after failed: {verdict:?}").into());
            }
        }
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let duration = arguments.seconds.map_or(Ok(Duration::MAX), Duration::try_from_secs_f64)?;
    let requests = RefCell::new(Requests::new(arguments.workload)?);

    let mut streams = Vec::new();
    for &port in arguments.ports.iter().cycle().take(arguments.clients.get()) {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
        let stream = stream.map_err(|error| format!("cannot connect to port {port}: {error}"))?;
        stream.set_nodelay(true)?;
        streams.push(stream);
    }

    let measuring_clients = Cell::new(streams.len());
    let run = Rc::new(Run { requests, tally: RefCell::default(), started_at: Instant::now(), duration, measuring_clients });

    let thread = LocalSet::new();
    let mut clients = JoinSet::new();
    for stream in streams {
        let client = Client { run: run.clone(), stream, batch: Batch::default(), replies: Replies::default(), completed: 0 };
        clients.spawn_local_on(client.drive(), &thread);
    }
    while let Some(result) = thread.run_until(clients.join_next()).await {
        result??;
    }

    println!("{}", run.tally.take().report(run.started_at.elapsed()));
    Ok(())
}
