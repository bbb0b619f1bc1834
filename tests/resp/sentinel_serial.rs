//! The one master that Sentinel names at the serial port.

use super::serial::{connect, start};
use crate::harness::sentinel::Applications;
use crate::harness::{Cluster, Frontend, assert_contains, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use serde_json::json;
use std::collections::BTreeSet;

const ALL: [usize; 3] = [0, 1, 2];
const GET_ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";

fn all_but(peer: usize) -> Vec<usize> {
    ALL.into_iter().filter(|other| *other != peer).collect()
}

fn host_and_port(cluster: &Cluster, peer: usize) -> String {
    cluster.peers[peer].address_of(Frontend::Serial).replace(':', " ")
}

/// `None` if the peer closes the connection instead.
async fn try_call(redis: &mut Redis, command: &str) -> Option<String> {
    redis.send(format!("{command}\r\n").as_bytes()).await;
    redis.next().await
}

/// Waits until `peers` are ready and all name the same one of them, each after the commands of `handshake`.
async fn master_after(handshake: &[&str], cluster: &Cluster, peers: &[usize]) -> usize {
    until("the peers name one master", async || {
        let mut replies = BTreeSet::new();
        for peer in peers {
            let mut redis = connect(cluster, *peer).await;
            try_call(&mut redis, "PING").await.filter(|reply| reply == "+PONG")?;
            for command in handshake {
                try_call(&mut redis, command).await?;
            }
            replies.insert(try_call(&mut redis, GET_ADDRESS).await?);
        }
        peers.iter().copied().find(|peer| replies == BTreeSet::from([format!("[{}]", host_and_port(cluster, *peer))]))
    })
    .await
}

async fn master_of(cluster: &Cluster, peers: &[usize]) -> usize {
    master_after(&[], cluster, peers).await
}

#[tokio::test]
async fn all_peers_name_one_master_which_stays_when_a_killed_or_frozen_one_returns() {
    let mut cluster = start("sentinel-serial-master", 3, &["--sync", "never"]).await;
    let first = master_of(&cluster, &ALL).await;
    let mut subscribers = Vec::new();
    for peer in all_but(first) {
        let mut redis = connect(&cluster, peer).await;
        for command in ["SENTINEL MASTERS", "SENTINEL MASTER mymaster"] {
            assert_contains(&redis.call(command).await, &[&host_and_port(&cluster, first).replace(' ', " port ")]);
        }
        assert_contains(&redis.call("ROLE").await, &["master"]);
        redis.call("SUBSCRIBE +switch-master").await;
        subscribers.push(redis);
    }

    cluster.peers[first].kill().await;
    let second = master_of(&cluster, &all_but(first)).await;
    let address = host_and_port(&cluster, second);
    let switch = format!("[message +switch-master mymaster {address} {address}]");
    for redis in &mut subscribers {
        // The message about the first master may still be unread.
        until("the switch is published", async || redis.next().await.filter(|message| *message == switch)).await;
    }
    cluster.peers[first].start().await;
    assert_eq!(master_of(&cluster, &ALL).await, second);

    cluster.peers[second].signal(Signal::STOP);
    let third = master_of(&cluster, &all_but(second)).await;
    cluster.peers[second].signal(Signal::CONT);
    assert_eq!(master_of(&cluster, &ALL).await, third);
}

#[tokio::test]
async fn libraries_gather_at_the_master_and_then_at_its_successor() {
    let mut cluster = start("sentinel-serial-libraries", 3, &["--sync", "never"]).await;
    let first = master_of(&cluster, &ALL).await;
    let others = all_but(first);
    let sentinels = Vec::from_iter(others.iter().map(|peer| &cluster.peers[*peer]));
    let settings = json!({"name": "mymaster"});
    let Some(mut applications) = Applications::start_at(Frontend::Serial, cluster.folder.path(), &sentinels, settings) else {
        return;
    };
    assert_eq!(applications.arrive_at(&cluster.peers[first]).await, [""; 0]);

    assert!(cluster.peers[first].stop().await.success());
    let second = master_of(&cluster, &others).await;
    let problems = applications.arrive_at(&cluster.peers[second]).await;
    assert!(!problems.iter().any(|problem| problem.ends_with(": skipped")), "{problems:#?}");
    cluster.check_events();
}

#[tokio::test]
async fn each_site_has_its_own_master_except_for_a_client_that_polls() {
    let mut cluster = Cluster::new("sentinel-serial-sites", 3).serving(&[Frontend::Serial]);
    for (peer, zone) in cluster.peers.iter_mut().zip(["east", "east", "west"]) {
        peer.add_flags(&["--zone", zone, "--zone-delay", "20ms", "--sync", "never"]);
    }
    let cluster = cluster.form_with(&["--partitions", "16"]).await;

    master_after(&[GET_ADDRESS, "SENTINEL SENTINELS mymaster", "SENTINEL SENTINELS mymaster"], &cluster, &ALL).await;
    master_of(&cluster, &[0, 1]).await;
    master_of(&cluster, &[2]).await;
    cluster.check_events();
}

/// No SENTINEL command is sent, since any would make its peer close its connections later.
#[tokio::test]
async fn a_master_that_only_a_switch_has_named_closes_its_connections_when_it_is_cut_off() {
    let mut cluster = start("sentinel-serial-referral", 3, &["--sync", "never"]).await;
    let mut clients = Vec::new();
    let mut switches = Vec::new();
    for (peer, other) in [(0, 1), (1, 0)] {
        let mut subscriber = connect(&cluster, peer).await;
        subscriber.call("SUBSCRIBE +switch-master").await;
        let address = host_and_port(&cluster, other);
        switches.push(Box::pin(async move {
            while !subscriber.next().await.unwrap().ends_with(&format!("{address}]")) {}
            (peer, other)
        }));

        clients.push(connect(&cluster, peer).await);
        assert_eq!(clients[peer].call("SET k v").await, "+OK");
    }

    cluster.peers[2].kill().await;
    let ((referrer, master), ..) = futures_util::future::select_all(switches).await;

    // This write needs the master's vote, so it follows the referral over their link.
    until("a write succeeds", async || (clients[referrer].call("SET k w").await == "+OK").then_some(())).await;
    cluster.peers[referrer].kill().await;
    assert_eq!(clients[master].next().await, None);
}
