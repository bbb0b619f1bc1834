//! `henge bench`: one load generator for both henge clusters and Redis servers.

mod command;
mod keys;
mod schedule;
mod stats;
mod transport;
mod worker;

use super::request_flags::parse_quorum;
use super::{Exit, GlobalArgs, build_profile, output};
use crate::client::{Client, Connection};
use crate::limits::{CLIENT_IN_FLIGHT_MAX, VALUE_BYTES_MAX};
use crate::message::Quorum;
use bytes::Bytes;
use keys::{KeySet, Keys, SplitMix64};
use schedule::Schedule;
use stats::Stats;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use transport::{RequestTemplate, Transport};
use worker::{Worker, populate};

/// The flags of `henge bench`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "By default each connection targets one peer and uses keys whose first owner is that peer, like a \
                  ring-aware client. With --route any it uses all keys, so peers forward requests. With --route client each \
                  connection is a full client that routes each key and may hedge. Keys are named bench:0000000000 and so on; \
                  they are populated before reads are measured and are not deleted afterwards. With --rate the benchmark is \
                  open-loop: latency is measured from each operation's scheduled send time.")]
pub struct Args {
    /// Workload: put, get, or percentages such as put:50,get:50
    #[arg(long, default_value = "put:50,get:50", value_name = "MIX", value_parser = parse_mix, help_heading = "Workload")]
    mix: Mix,
    /// Number of connections
    #[arg(short, long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4_096), help_heading = "Load")]
    connections: u16,
    /// Operations in flight per connection
    #[arg(short = 'P', long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=CLIENT_IN_FLIGHT_MAX as i64))]
    #[arg(help_heading = "Load")]
    pipeline: u16,
    /// Value size
    #[arg(short = 's', long, default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX as i64))]
    #[arg(help_heading = "Workload")]
    value_size: u32,
    /// Number of distinct keys
    #[arg(short, long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    #[arg(help_heading = "Workload")]
    keys: u32,
    /// Replicas that must respond to a read: one, quorum, all, or a number
    #[arg(short, default_value = "quorum", value_parser = parse_quorum, help_heading = "Request")]
    r: Quorum,
    /// Replicas that must acknowledge a write: one, quorum, all, or a number
    #[arg(short, default_value = "quorum", value_parser = parse_quorum, help_heading = "Request")]
    w: Quorum,
    /// Duration of the measurement
    #[arg(long, default_value_t = 10.0, value_parser = parse_seconds, help_heading = "Load")]
    seconds: f64,
    /// Warm-up time before the measurement
    #[arg(long, default_value_t = 1.0, value_name = "SECONDS", value_parser = parse_warm_up, help_heading = "Load")]
    warm_up: f64,
    /// Run open-loop at this total rate across all connections
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate, help_heading = "Load")]
    rate: Option<f64>,
    /// How connections choose keys and peers (see below)
    #[arg(long, default_value = "owner", value_name = "owner|any|client", value_parser = ["owner", "any", "client"])]
    #[arg(help_heading = "Request")]
    route: String,
    /// With --route client: disable hedged requests
    #[arg(long, help_heading = "Request")]
    no_hedge: bool,
    /// Do not populate the keys before measuring reads
    #[arg(long, help_heading = "Workload")]
    no_fill: bool,
    /// Benchmark this Redis server instead
    #[arg(long, value_name = "ADDR", help_heading = "Redis")]
    redis: Option<String>,
    /// With --redis: send `WAIT N 0` after each batch of SETs and count them as complete when it returns
    #[arg(long, value_name = "N", requires = "redis", help_heading = "Redis")]
    wait: Option<u8>,
}

/// The percentage of puts; the remaining operations are gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mix {
    put_percent: u32,
}

fn parse_mix(text: &str) -> Result<Mix, String> {
    let invalid = || "expected put, get, mixed, or percentages that sum to 100, such as put:50,get:50".to_string();
    let put_percent = match text {
        "put" => 100,
        "get" => 0,
        "mixed" => 50,
        shares => {
            let mut put = 0_u32;
            let mut get = 0_u32;
            for share in shares.split(',') {
                let (name, percent) = share.split_once(':').ok_or_else(invalid)?;
                let percent: u32 = percent.parse().ok().filter(|percent| *percent <= 100).ok_or_else(invalid)?;
                match name {
                    "put" => put += percent,
                    "get" => get += percent,
                    _ => return Err(invalid()),
                }
            }

            if put + get != 100 {
                return Err(invalid());
            }
            put
        }
    };
    Ok(Mix { put_percent })
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    number_in(text, 0.1, 86_400.0)
}

fn parse_warm_up(text: &str) -> Result<f64, String> {
    number_in(text, 0.0, 3_600.0)
}

fn parse_rate(text: &str) -> Result<f64, String> {
    number_in(text, 0.1, 10_000_000.0)
}

fn number_in(text: &str, min: f64, max: f64) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

/// Connects, populates the keys, runs the benchmark and prints the results.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    build_profile::warn_if_unoptimized();

    let keys = Keys::new(args.keys);
    let mut transports = connect(&args, global, keys).await?;
    if args.mix.put_percent < 100 && !args.no_fill {
        transports = populate_all(&args, keys, transports).await?;
    }

    let stats = measure(&args, keys, transports).await;
    let stats = stats.lock().unwrap_or_else(|poisoned| poisoned.into_inner());

    if global.json {
        let mut line = stats.json(args.seconds);
        line["target"] = if args.redis.is_some() { "redis" } else { "henge" }.into();
        line["connections"] = args.connections.into();
        line["pipeline"] = args.pipeline.into();
        line["value_bytes"] = args.value_size.into();
        output::print_line(line)?;
    } else {
        output::print_line(stats.text(args.seconds))?;
    }

    let done = stats.puts.count() + stats.gets.count();
    match (stats.connection_errors.first(), done) {
        (Some(reason), 0) => Err(Exit::new(Exit::UNAVAILABLE, format!("no operation completed: {reason}"))),
        (None, 0) if stats.failed() == 0 => Err(Exit::new(Exit::UNAVAILABLE, "no operation completed")),
        (None, 0) => Err(Exit::new(Exit::UNAVAILABLE, format!("no operation succeeded; {} failed", stats.failed()))),
        _ => Ok(()),
    }
}

/// A connection, and the keys that it uses.
type Connected = (Transport, KeySet);

fn value(args: &Args) -> Bytes {
    // Random data, because some stores and file systems compress zeros.
    let mut rng = SplitMix64(0xda7a);
    (0..args.value_size).map(|_| b'a' + rng.below(26) as u8).collect::<Vec<u8>>().into()
}

async fn connect(args: &Args, global: &GlobalArgs, keys: Keys) -> Result<Vec<Connected>, Exit> {
    let template = RequestTemplate { value: value(args), r: args.r, w: args.w, wait: args.wait };
    let unavailable = |reason: String| Exit::new(Exit::UNAVAILABLE, reason);
    let mut transports = Vec::new();
    if let Some(address) = &args.redis {
        for _ in 0..args.connections {
            transports.push((Transport::redis(address, &template).await.map_err(unavailable)?, KeySet::All(keys.count())));
        }
        return Ok(transports);
    }

    let mut connector = global.connector()?;
    connector.options.hedges = !args.no_hedge;
    if args.route == "client" {
        for _ in 0..args.connections {
            transports.push((
                Transport::client(&global.peer, &connector, &template).await.map_err(unavailable)?,
                KeySet::All(keys.count()),
            ));
        }
        return Ok(transports);
    }

    let client = Client::connect_with(&global.peer, connector.clone()).await?;
    let ring = client.ring_table().await?;
    let mut is_up = Vec::new();
    for member in &ring.members {
        let is_reachable = Connection::open_with(&member.address, &connector).await.is_ok();
        if !is_reachable {
            output::eprint_line(format!("{} at {} is unreachable; skipping it", member.name, member.address));
        }
        is_up.push(is_reachable);
    }

    let owned = keys.by_first_owner(&ring, &is_up).ok_or_else(|| Exit::new(Exit::REFUSED, "the peer's ring is malformed"))?;
    let members: Vec<(String, KeySet)> = ring
        .members
        .iter()
        .zip(owned)
        .filter(|(_, owned)| !owned.is_empty())
        .map(|(member, owned)| {
            let key_set = if args.route == "any" { KeySet::All(keys.count()) } else { KeySet::Subset(Arc::new(owned)) };
            (member.address.clone(), key_set)
        })
        .collect();

    for (address, key_set) in members.iter().cycle().take(args.connections.into()) {
        transports.push((Transport::henge(address, client.clone(), &template).await.map_err(unavailable)?, key_set.clone()));
    }

    if args.connections < members.len() as u16 && args.route != "any" {
        output::eprint_if_terminal(format!(
            "{} connections to {} peers: some peers receive no client requests",
            args.connections,
            members.len()
        ));
    }
    Ok(transports)
}

/// Writes every key once. Connections that use the same keys share the work.
async fn populate_all(args: &Args, keys: Keys, transports: Vec<Connected>) -> Result<Vec<Connected>, Exit> {
    let same = |a: &KeySet, b: &KeySet| match (a, b) {
        (KeySet::All(_), KeySet::All(_)) => true,
        (KeySet::Subset(a), KeySet::Subset(b)) => Arc::ptr_eq(a, b),
        _ => false,
    };
    let key_sets: Vec<KeySet> = transports.iter().map(|(_, key_set)| key_set.clone()).collect();

    let mut tasks = Vec::new();
    for (nth, (mut transport, key_set)) in transports.into_iter().enumerate() {
        let shard = key_sets[..nth].iter().filter(|other| same(other, &key_set)).count();
        let shards = key_sets.iter().filter(|other| same(other, &key_set)).count();
        let value = value(args);
        tasks.push(tokio::spawn(async move {
            let filled = populate(&mut transport, keys, &key_set, &value, shard, shards).await;
            filled.map(|()| (transport, key_set))
        }));
    }

    let mut transports = Vec::new();
    for filled in tasks {
        let filled = filled.await.map_err(|error| error.to_string()).and_then(|filled| filled);
        transports.push(filled.map_err(|reason| Exit::new(Exit::UNAVAILABLE, format!("cannot populate the keys: {reason}")))?);
    }
    Ok(transports)
}

async fn measure(args: &Args, keys: Keys, transports: Vec<Connected>) -> Arc<Mutex<Stats>> {
    let stats = Arc::new(Mutex::new(Stats::new()));
    let start = Instant::now();
    let measure_from = start + Duration::from_secs_f64(args.warm_up);
    let end = measure_from + Duration::from_secs_f64(args.seconds);
    let schedule = args.rate.map(|rate| Schedule::start(start, end, rate, transports.len()));

    let mut tasks = Vec::new();
    for (number, (transport, key_set)) in transports.into_iter().enumerate() {
        let worker = Worker {
            number,
            keys,
            key_set,
            value: value(args),
            pipeline: args.pipeline.into(),
            put_percent: args.mix.put_percent,
            measure_from,
            end,
            schedule: schedule.clone(),
            stats: stats.clone(),
        };
        tasks.push(tokio::spawn(worker.run(transport)));
    }

    for worker in tasks {
        if let Err(error) = worker.await {
            stats.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).connection_errors.push(error.to_string());
        }
    }
    stats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mix_accepts_names_or_percentages_summing_to_100() {
        for (text, put_percent) in
            [("put", 100), ("get", 0), ("mixed", 50), ("put:50,get:50", 50), ("get:95,put:5", 5), ("put:100", 100)]
        {
            assert_eq!(parse_mix(text), Ok(Mix { put_percent }), "{text}");
        }
        for text in ["", "put:50", "put:60,get:60", "scan:100", "put:x,get:50", "put:200"] {
            assert!(parse_mix(text).is_err(), "{text}");
        }
    }
}
