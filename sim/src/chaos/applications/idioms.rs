//! Runs the everyday [idioms](crate::idioms) against real processes, with skewed clocks or across a cut.

use super::client::{Client, Environment};
use crate::chaos::cluster::{Cluster, ClusterConfig};
use crate::chaos::program::{Launch, Program};
use crate::chaos::{capabilities, wait_until};
use crate::idioms::splits::{self, Phase, SITE};
use crate::idioms::{self, Application, Idiom, Reply};
use crate::rng::SimRng;
use crate::workload::redis::Request;
use henge::message::{Get, Quorum};
use henge::unstable::client::RawClient;
use henge::unstable::message::Reply as NativeReply;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::LocalSet;

/// The peers whose clocks are ahead.
const SKEWED_PEERS: [usize; 2] = [0, 2];
/// A busy host can stall a peer for long enough that racing commands lose their order, so only the simulator has rivals.
const RIVALS: usize = 1;

/// The time for the first two phases of the splits.
const SPLIT_TTL: Duration = Duration::from_secs(25);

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

/// Runs the scripted races across a cut, on a new cluster.
///
/// # Errors
/// The cluster does not start or does not heal.
pub async fn run_splits(program: &Program) -> Result<Report, String> {
    let config = ClusterConfig { peers: 3, has_frontends: true, local_peer: Some(SITE), ..ClusterConfig::default() };
    let mut cluster = Cluster::form(program, config).await?;
    let environment = Arc::new(Environment::new((0..cluster.len()).map(|peer| cluster.frontends(peer)).collect()));
    let mut pool = Pool::new(&environment, SimRng::new(0, 0));
    let mut violations = Vec::new();

    let soon = SystemTime::now() + SPLIT_TTL;
    let soon_ms = soon.duration_since(UNIX_EPOCH).map_err(|error| error.to_string())?.as_millis() as u64;
    for phase in [Phase::Connected, Phase::Cut, Phase::Expired, Phase::Healed] {
        match phase {
            Phase::Connected => cluster.wait_for_links().await?,
            Phase::Cut => {
                wait_for_equal_replicas(&cluster).await?;
                cluster.link_faults().cut(cluster.links().filter(|link| link.from == SITE || link.to == SITE));
                cluster.link_faults().reset();
                for (peer, links) in [(SITE, 0), (0, 1), (1, 1)] {
                    let count = async || Some(cluster.status(peer).await?.links.iter().filter(|link| link.up).count());
                    wait_until("the cut to be noticed", async || count().await.filter(|up| *up == links)).await?;
                }
            }
            Phase::Expired => tokio::time::sleep(soon.duration_since(SystemTime::now()).unwrap_or_default()).await,
            Phase::Healed => {
                cluster.link_faults().heal();
                cluster.wait_for_links().await?;
                wait_for_equal_replicas(&cluster).await?;
            }
        }

        for step in splits::steps(phase, soon_ms, true) {
            violations.extend(step.check(pool.send_to(step.peer, &step.request).await).err());
            // Timestamps order the writes of different sites.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    violations.extend(cluster.crashes());
    Ok(Report { replies: pool.replies, violations })
}

/// Reads from all owners, which repairs them, until they agree on every key of the cases.
async fn wait_for_equal_replicas(cluster: &Cluster) -> Result<(), String> {
    let client = henge::client::Client::connect(&[cluster.client_address(0).to_string()], Default::default())
        .await
        .map_err(|error| error.to_string())?;
    for key in splits::keys() {
        let get = Get {
            key: key.into(),
            path: String::new(),
            r: Quorum::All,
            session: Default::default(),
            last_writer_wins: false,
            deadline_ms: 0,
            wants_context: false,
        };
        // Each owner's read also repairs its own replica.
        for peer in 0..cluster.len() {
            let agree = async || match client.request_at(cluster.client_address(peer), get.clone().into()).await {
                NativeReply::Found(found) => (found.agreed == found.answered).then_some(()),
                NativeReply::Missing(_) => Some(()),
                _ => None,
            };
            wait_until("the replicas to agree", agree).await?;
        }
    }
    Ok(())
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

    async fn send_to(&mut self, peer: usize, request: &Request) -> Result<Reply, String> {
        let reply = self.connections[peer].command_or_block(request).await;
        self.replies += u64::from(reply.is_ok());
        reply.map_err(|failure| format!("{request:?} failed: {failure:?}"))
    }
}

impl idioms::Client for Pool {
    async fn send(&mut self, request: Request) -> Result<Reply, String> {
        let peer = self.rng.below(self.connections.len() as u64) as usize;
        self.send_to(peer, &request).await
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
