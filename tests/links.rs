//! Linking when the recorded addresses are stale or wrong, and TCP keepalive.

use crate::harness::process::run;
use crate::harness::{Cluster, TIMEOUT, connect, free_address, free_ports, read_all, tools, until, write};
use henge::client::Options;
use henge::message::{ClusterId, MemberInfo};
use henge::unstable::client::Connection;
use henge::unstable::client::RawClient;
use henge::unstable::membership::PROTOCOL;
use henge::unstable::ring::Change;
use std::process::Command;
use tokio::net::TcpListener;

/// Starts the peers and forms them with the `recorded` addresses, which is the state after a corrected `--advertise`.
async fn form_with(cluster: &mut Cluster, recorded: &[String]) {
    cluster.start().await;
    let client = connect(&cluster.addresses()).await;
    let mut founders = Vec::new();
    for (peer, address) in cluster.peers.iter().zip(recorded) {
        founders.push(MemberInfo { address: address.clone(), ..client.describe_at(&peer.address).await.unwrap().info });
    }
    let cluster_id = ClusterId::with_protocol(rand::random(), PROTOCOL);
    let change = Change::Formed { cluster: cluster_id, secret: [1; 16], partitions: 4, replicas: 3, placement_rule: 1, founders };
    for peer in &cluster.peers {
        client.form_at(&peer.address, change.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn one_live_seed_reconnects_peers_that_all_moved() {
    let mut cluster = Cluster::formed("links-seeds", 3).await;
    write(&cluster.client().await, 0..20).await;
    for peer in &mut cluster.peers {
        assert!(peer.stop().await.success());
        peer.address = free_address();
    }
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let foreign = Cluster::formed("links-seeds-foreign", 1).await;
    let seeds = format!("{},{},{}", silent.local_addr().unwrap(), foreign.peers[0].address, cluster.peers[2].address);
    // The live seed starts last. The second round shows that the new addresses were stored.
    for arguments in [vec!["--seeds".to_string(), seeds], Vec::new()] {
        for peer in &mut cluster.peers {
            peer.arguments = arguments.clone();
            peer.start().await;
        }
        cluster.linked().await;
        read_all(&cluster.client().await, 0..20).await;
        for peer in &mut cluster.peers {
            assert!(peer.stop().await.success());
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn searching_for_a_member_leaves_other_links_alone() {
    let mut cluster = Cluster::new("links-alias", 3);
    // Other spellings of the same addresses, as a host name would be.
    let aliases: Vec<String> = cluster.addresses().iter().map(|address| address.replace(':', ":0")).collect();
    cluster.peers.iter_mut().for_each(|peer| peer.arguments = vec!["--seeds".into(), aliases.join(",")]);
    form_with(&mut cluster, &aliases).await;
    cluster.linked().await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    let links_opened = || cluster.peers[0].stderr().matches("link up").count();
    let before = links_opened();
    // Dials to the stopped peer's port count the rounds of the search.
    let listener = TcpListener::bind(&cluster.peers[2].address).await.unwrap();
    for _ in 0..24 {
        tokio::time::timeout(TIMEOUT, listener.accept()).await.expect("another dial").unwrap();
    }
    assert_eq!(links_opened(), before, "{}", cluster.peers[0].stderr());
}

#[tokio::test]
async fn peers_formed_with_wrong_addresses_link_if_one_address_was_right() {
    let mut cluster = Cluster::new("links-wrong", 3);
    let recorded = ["127.0.0.1".into(), "127.0.0.1:0".into(), cluster.peers[2].address.clone()];
    form_with(&mut cluster, &recorded).await;
    cluster.linked().await;
    write(&cluster.client().await, 0..5).await;
}

/// Only Linux routes all of 127.0.0.0/8 to loopback.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn peers_formed_without_ports_link_on_their_common_port() {
    let mut cluster = Cluster::new("links-no-port", 2);
    let (hosts, port) = (["127.0.0.1", "127.0.0.2"].map(String::from), free_ports(1));
    for (peer, host) in cluster.peers.iter_mut().zip(&hosts) {
        peer.address = format!("{host}:{port}");
    }
    form_with(&mut cluster, &hosts).await;
    cluster.linked().await;
    write(&cluster.client().await, 0..5).await;
}

#[tokio::test]
async fn both_ends_of_links_and_client_connections_use_keepalive() {
    if !tools::available("ss", &["--version"]) {
        return;
    }
    let cluster = Cluster::formed("links-keepalive", 2).await;
    let _client = Connection::open(&cluster.peers[0].address, &Options::default()).await.unwrap();
    let filter =
        cluster.addresses().iter().map(|address| format!("src {address} or dst {address}")).collect::<Vec<_>>().join(" or ");
    until("keepalive timers on all four sockets", async || {
        let sockets = run(Command::new("ss").args(["-Htno", "state", "established", &filter])).await.stdout;
        (sockets.lines().count() == 4 && sockets.lines().all(|socket| socket.contains("keepalive"))).then_some(())
    })
    .await;
}
