//! Soak test: real peers under a session-store workload with rolling restarts, watched for resources that keep growing.

mod peers;
mod samples;
mod workload;

use super::program::Program;
use peers::Peers;
use samples::{Sample, growth};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep_until};
use workload::Workload;

/// Samples per run.
const SAMPLES: u32 = 60;
/// Shortest run in which growth is judged. Its first third has to cover the TTLs, the expiry grace period and a checkpoint.
const GROWTH_CHECK_DURATION_MIN: Duration = Duration::from_secs(9 * 60);
/// A run fails below this fraction of the requested write rate.
const RATE_SHARE_MIN: f64 = 0.9;

/// Parameters of a soak run.
#[derive(clap::Args, Clone, Debug)]
pub struct Options {
    /// Length of the run; growth is judged from 9 minutes up
    #[arg(long, default_value = "20", value_parser = minutes)]
    pub minutes: Duration,
    /// Writes per second
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Number of peers; from 4 up, forwarding and hinted handoff take part
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=16))]
    pub peers: u8,
    /// Graceful restarts, spread over the run; the first peer is never restarted, so that its leaks show
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(0..i64::from(SAMPLES)))]
    pub restarts: u32,
    /// Further arguments for `henge serve`, such as `-- --sync never`
    #[arg(last = true)]
    pub serve_arguments: Vec<String>,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| (0.01..=1e6).contains(minutes));
    minutes
        .map(|minutes| Duration::from_secs_f64(minutes * 60.0))
        .ok_or_else(|| "expected a number from 0.01 to 1000000".to_string())
}

/// Runs the soak test, prints a table of samples, and returns the failures.
///
/// # Errors
/// A peer could not be started, stopped or measured.
pub async fn run(program: &Program, options: &Options) -> Result<Vec<String>, String> {
    let mut peers = Peers::form(program, options).await?;
    let outcome = LocalSet::new().run_until(soak(&mut peers, options)).await;
    if !outcome.as_ref().is_ok_and(Vec::is_empty) {
        println!("logs and data are kept in {}", peers.keep_directory().display());
    }
    outcome
}

async fn soak(peers: &mut Peers<'_>, options: &Options) -> Result<Vec<String>, String> {
    let workload = Rc::new(Workload::new(peers.client().clone(), peers.addresses(), options.rate));
    let mut clients = JoinSet::new();
    workload.spawn(&mut clients);
    let (started_at, mut samples, mut restarts) = (Instant::now(), Vec::new(), 0);
    println!("{}", Sample::HEADER);
    for number in 1..=SAMPLES {
        sleep_until(started_at + options.minutes * number / SAMPLES).await;
        let sample = Sample { elapsed: started_at.elapsed(), traffic: workload.take_traffic(), peers: peers.measure().await? };
        println!("{sample}");
        samples.push(sample);
        if restarts < options.restarts && number * (options.restarts + 1) >= (restarts + 1) * SAMPLES {
            let peer = 1 + restarts as usize % usize::from(options.peers - 1);
            workload.while_avoiding(peer, peers.restart(peer)).await?;
            restarts += 1;
        }
    }
    let writes: u64 = samples.iter().map(|sample| sample.traffic.writes).sum();
    let rate = writes as f64 / started_at.elapsed().as_secs_f64();
    workload.stop();
    clients.join_all().await;
    println!("{writes} writes at {rate:.0}/s, {restarts} restarts");

    let mut failures = workload.verify().await;
    if options.minutes < GROWTH_CHECK_DURATION_MIN {
        println!("the run was too short to judge growth and rate");
        return Ok(failures);
    }
    if rate < f64::from(options.rate) * RATE_SHARE_MIN {
        failures.push(format!("the cluster sustained {rate:.0} of the requested {} writes/s", options.rate));
    }
    for trend in growth(&samples) {
        println!("{trend}");
        failures.extend(trend.keeps_growing().then(|| format!("keeps growing: {trend}")));
    }
    Ok(failures)
}
