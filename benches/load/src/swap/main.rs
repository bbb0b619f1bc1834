//! The load generator of `benches/beside_etcd.sh`: closed-loop compare-and-swap on new keys. Verifies them and prints a JSON line.

mod etcd;
mod grpc;
mod http;
mod store;

use clap::Parser;
use std::collections::{HashMap, HashSet};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};
use store::{Link, Outcome, Store, Swap, Version};
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const VALUE_BYTES: usize = 100;

#[derive(Parser)]
struct Arguments {
    /// The API to use
    store: Store,
    /// The members' addresses; clients are spread over them
    #[arg(required = true)]
    addresses: Vec<String>,
    /// Clients, each with one request in flight
    #[arg(long)]
    clients: NonZeroUsize,
    /// Keys; each client uses one
    #[arg(long)]
    keys: NonZeroUsize,
    /// Duration
    #[arg(long)]
    seconds: f64,
    /// Read the version before each attempt, instead of taking it from the last response
    #[arg(long)]
    read_first: bool,
}

/// A successful swap.
struct Swapped {
    from: Version,
    to: Version,
    /// Determines the value.
    nonce: u64,
}

#[derive(Default)]
struct Tally {
    swaps: Vec<Swapped>,
    conflicts: usize,
    unknown: usize,
    refused: usize,
    latencies: Vec<Duration>,
}

struct Client {
    link: Link,
    key: String,
    reads_first: bool,
    version: Version,
    tally: Tally,
}

impl Client {
    async fn run_until(mut self, end: Instant) -> Result<Client> {
        loop {
            let started_at = Instant::now();
            self.attempt().await?;
            self.tally.latencies.push(started_at.elapsed());
            if Instant::now() >= end {
                return Ok(self);
            }
        }
    }

    async fn attempt(&mut self) -> Result<()> {
        if self.reads_first {
            let Some((version, _)) = self.link.read(&self.key).await? else {
                self.tally.refused += 1;
                return Ok(());
            };
            self.version = version;
        }
        let nonce = rand::random();
        let swap = Swap { key: &self.key, expected: &self.version, value: &value(nonce), wants_version: !self.reads_first };
        match self.link.swap(swap).await? {
            Outcome::Swapped(to) => {
                let from = std::mem::replace(&mut self.version, to.clone());
                self.tally.swaps.push(Swapped { from, to, nonce });
            }
            Outcome::Conflict(current) => {
                self.version = current;
                self.tally.conflicts += 1;
            }
            Outcome::Unknown => self.tally.unknown += 1,
            Outcome::Refused => self.tally.refused += 1,
        }
        Ok(())
    }
}

fn value(nonce: u64) -> String {
    format!("{nonce:0VALUE_BYTES$}")
}

/// Checks that the swaps of one key form a single chain from absence to its final value. Each unknown outcome excuses one gap.
async fn verify(clients: &mut [Client]) -> Result<()> {
    let Client { link, key, .. } = &mut clients[0];
    let (last, stored) = link.read(key).await?.ok_or("the final read failed")?;
    let swaps = || clients.iter().flat_map(|client| &client.tally.swaps);
    let written: HashMap<&Version, u64> = swaps().map(|swap| (&swap.to, swap.nonce)).collect();
    let observed: HashSet<&Version> = swaps().map(|swap| &swap.from).chain([&last]).collect();
    let gaps = written.keys().filter(|version| !observed.contains(**version)).count();
    let problem = if observed.len() != swaps().count() + 1 {
        "a version was replaced twice, or was replaced and is still current"
    } else if gaps > clients.iter().map(|client| client.tally.unknown).sum() {
        "a successful swap was lost"
    } else if written.get(&last).is_some_and(|nonce| value(*nonce).as_bytes() != stored) {
        "the final value is not that of the last swap"
    } else {
        return Ok(());
    };
    Err(format!("{}: {problem}", clients[0].key).into())
}

fn report(clients: &[Client], elapsed: Duration) -> serde_json::Value {
    let total = |count: fn(&Tally) -> usize| clients.iter().map(|client| count(&client.tally)).sum::<usize>();
    let mut latencies: Vec<&Duration> = clients.iter().flat_map(|client| &client.tally.latencies).collect();
    latencies.sort_unstable();
    let percentile_ms = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1_000.0;
    serde_json::json!({
        "seconds": elapsed.as_secs_f64(),
        "swapped": total(|tally| tally.swaps.len()),
        "conflicts": total(|tally| tally.conflicts),
        "unknown": total(|tally| tally.unknown),
        "refused": total(|tally| tally.refused),
        "p50_ms": percentile_ms(50),
        "p99_ms": percentile_ms(99),
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let duration = Duration::try_from_secs_f64(arguments.seconds)?;
    let run: u64 = rand::random();
    let mut clients: Vec<Client> = Vec::new();
    for (index, address) in (0..arguments.clients.get()).zip(arguments.addresses.iter().cycle()) {
        let first_at_member = clients.get(index % arguments.addresses.len());
        let link = match first_at_member.and_then(|client| client.link.share()) {
            Some(shared) => shared,
            None => Link::open(arguments.store, address).await?,
        };
        clients.push(Client {
            link,
            key: format!("swap-{run:x}-{}", index % arguments.keys),
            reads_first: arguments.read_first,
            version: None,
            tally: Tally::default(),
        });
    }
    let started_at = Instant::now();
    let running: JoinSet<_> = clients.into_iter().map(|client| client.run_until(started_at + duration)).collect();
    let mut clients = running.join_all().await.into_iter().collect::<Result<Vec<Client>>>()?;
    let elapsed = started_at.elapsed();
    clients.sort_by(|left, right| left.key.cmp(&right.key));
    for rivals in clients.chunk_by_mut(|left, right| left.key == right.key) {
        verify(rivals).await?;
    }
    println!("{}", report(&clients, elapsed));
    Ok(())
}
