//! Clients that time out at a frozen peer, close their connections and write again at the next peer, as Sentinel clients do.
//!
//! The other workloads wait for every reply. Here the last write that was acknowledged must stay when the frozen peer wakes.

use super::client::{Client, Environment};
use super::idioms::Report;
use super::resp::Reply;
use crate::chaos::cluster::{Cluster, ClusterConfig, name};
use crate::chaos::program::Program;
use crate::chaos::wait_until;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

const PEERS: usize = 3;
const CLIENTS: usize = 24;
/// The range of the clients' timeout (milliseconds).
const TIMEOUT_MS: (u64, u64) = (400, 1_200);

/// `$` stands for the client's key, and several commands are a block.
const WRITES: [&[&str]; 6] =
    [&["SET $ old"], &["DEL $"], &["PEXPIRE $ 1"], &["GETDEL $"], &["APPEND $ old"], &["SET $ old", "EXPIRE $ 900"]];

/// Freezes a random peer of a new cluster in each round.
///
/// # Errors
/// The cluster does not start or recover, or a healthy peer fails a command.
pub async fn run(program: &Program, rounds: u32, seed: u64) -> Result<Report, String> {
    let config = ClusterConfig { peers: PEERS, has_frontends: true, ..ClusterConfig::default() };
    let mut cluster = Cluster::form(program, config).await?;
    let environment = Arc::new(Environment::new((0..PEERS).map(|peer| cluster.frontends(peer)).collect()));
    let connect = |peer| Client::new(0, peer, SimRng::new(seed, 0), environment.clone(), Arc::default());

    let mut rng = SimRng::new(seed, 1);
    let mut report = Report::default();
    for round in 0..rounds {
        let frozen = rng.between(0, PEERS as u64 - 1) as usize;
        let patience = Duration::from_millis(rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1));
        let keys = Vec::from_iter((0..CLIENTS).map(|client| format!("timeouts:{round}:{client}")));

        // Some clients have a connection already, and the others wait to be accepted.
        let mut clients = Vec::new();
        for key in &keys {
            let mut client = connect(frozen);
            command(&mut client, &format!("SET {key} first")).await?;
            clients.push(if rng.chance(0.5) { client } else { connect(frozen) });
        }

        cluster.pause(frozen);
        let is_frozen = async || timeout(patience, connect(frozen).command("PING")).await.err();
        wait_until("a peer to freeze", is_frozen).await?;

        let abandon = |(index, mut client): (usize, Client)| {
            let write = write_of(index, &keys[index]);
            async move { timeout(patience, client.command_or_block(&write)).await.is_err() }
        };
        if JoinSet::from_iter(clients.into_iter().enumerate().map(abandon)).join_all().await.contains(&false) {
            return Err(format!("a write at the frozen peer {} did not time out", name(frozen)));
        }

        let mut next = connect((frozen + 1) % PEERS);
        for key in &keys {
            command(&mut next, &format!("SET {key} new")).await?;
        }

        cluster.resume(frozen);
        wait_for_backlog(&cluster, &mut connect(frozen)).await?;
        for (index, key) in keys.iter().enumerate() {
            let value = command(&mut next, &format!("GET {key}")).await?;
            report.replies += 1;
            if value != Reply::Text("new".to_string()) {
                let write = write_of(index, key);
                report.violations.push(format!("{key} is {value:?}: {} has run the abandoned {write:?}", name(frozen)));
            }
        }
    }

    report.violations.extend(cluster.crashes());
    Ok(report)
}

fn write_of(client: usize, key: &str) -> Request {
    let mut commands = Vec::from_iter(WRITES[client % WRITES.len()].iter().map(|command| command.replace('$', key)));
    if commands.len() == 1 { Request::Command(commands.remove(0)) } else { Request::Block(commands) }
}

async fn command(client: &mut Client, command: &str) -> Result<Reply, String> {
    client.command(command).await.map_err(|failure| format!("{command} at {}: {failure:?}", name(client.peer)))
}

/// A peer closes an abandoned connection once its commands have ended.
async fn wait_for_backlog(cluster: &Cluster, client: &mut Client) -> Result<(), String> {
    let is_alone = |reply| matches!(reply, Reply::Text(info) if info.lines().any(|line| line == "connected_clients:1"));
    wait_until("the abandoned connections to end", async || is_alone(client.command("INFO clients").await.ok()?).then_some(()))
        .await?;
    cluster.wait_for_links().await
}
