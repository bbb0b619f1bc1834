//! Runs the everyday [idioms](crate::idioms) against real processes, without faults and with skewed clocks.

use super::client::{Client, Environment};
use crate::chaos::cluster::{Cluster, ClusterConfig};
use crate::chaos::program::{Launch, Program};
use crate::chaos::{capabilities, wait_until};
use crate::idioms::{self, Application, Idiom, Reply};
use crate::rng::SimRng;
use crate::workload::redis::Request;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::LocalSet;

/// The peers whose clocks are ahead.
const SKEWED_PEERS: [usize; 2] = [0, 2];
/// A busy host can stall a peer for long enough that racing commands lose their order, so only the simulator has rivals.
const RIVALS: usize = 1;

/// The result of a run.
#[derive(Default, Debug)]
pub struct Report {
    /// The number of requests that were answered.
    pub replies: u64,
    /// The failures of the applications' checks.
    pub violations: Vec<String>,
}

/// Runs every idiom on a new cluster whose clocks are this far apart.
///
/// # Errors
/// The cluster does not start, or a skew needs libfaketime and that is missing.
pub async fn run(program: &Program, skew_ms: u64, seed: u64) -> Result<Report, String> {
    let mut cluster = start_cluster(program, skew_ms).await?;
    let environment = Arc::new(Environment::new((0..cluster.len()).map(|peer| cluster.frontends(peer)).collect()));
    let applications = Application::all(&Idiom::ALL, skew_ms, RIVALS);

    let tasks = LocalSet::new();
    let mut clients = Vec::new();
    for application in &applications {
        for _ in 0..application.clients {
            let application = application.clone();
            let mut pool = Pool::new(&environment, SimRng::new(seed, clients.len() as u64));
            clients.push(tasks.spawn_local(async move { (application.run(&mut pool).await, pool.replies) }));
        }
    }
    tasks.await;

    let mut report = Report::default();
    for client in clients {
        let (result, replies) = client.await.map_err(|error| error.to_string())?;
        report.replies += replies;
        report.violations.extend(result.err());
    }
    report.violations.extend(applications.iter().filter_map(|application| application.check().err()));
    report.violations.extend(cluster.crashes());
    Ok(report)
}

async fn start_cluster(program: &Program, skew_ms: u64) -> Result<Cluster, String> {
    let mut cluster = Cluster::form(program, ClusterConfig { has_frontends: true, ..ClusterConfig::default() }).await?;
    if skew_ms > 0 {
        let launch = Launch::Clock { library: capabilities::faketime().await?, offset_ms: skew_ms as i64 };
        for peer in SKEWED_PEERS {
            cluster.kill(peer);
            cluster.start_with(program, peer, &launch).await?;
        }
        cluster.wait_for_links().await?;
    }

    for peer in 0..cluster.len() {
        let measured = async || cluster.status(peer).await?.gossip.others.iter().find_map(|view| view.wall_offset_ms);
        wait_until("a peer to compare its clock with another", measured).await?;
    }
    Ok(cluster)
}

/// A connection to each peer.
struct Pool {
    connections: Vec<Client>,
    rng: SimRng,
    replies: u64,
}

impl Pool {
    fn new(environment: &Arc<Environment>, mut rng: SimRng) -> Pool {
        let connect = |peer| Client::new(0, peer, SimRng::new(rng.next_u64(), 0), environment.clone(), Arc::default());
        let connections = (0..environment.frontends.len()).map(connect).collect();
        Pool { connections, rng, replies: 0 }
    }
}

impl idioms::Client for Pool {
    async fn send(&mut self, request: Request) -> Result<Reply, String> {
        let peer = self.rng.below(self.connections.len() as u64) as usize;
        let connection = &mut self.connections[peer];
        let reply = match &request {
            Request::Command(command) => connection.command(command).await,
            Request::Block(commands) => connection.block(commands).await.map(|replies| replies.map_or(Reply::Null, Reply::Array)),
        };

        self.replies += u64::from(reply.is_ok());
        reply.map_err(|failure| format!("{request:?} failed: {failure:?}"))
    }

    async fn sleep(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn now_ms(&self) -> u64 {
        self.connections[0].now().as_millis() as u64
    }

    fn rng(&mut self) -> &mut SimRng {
        &mut self.rng
    }
}
