//! A peer whose clock is an hour off. `sim/` runs applications under smaller skews.

use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Peer, assert_contains, free_ports, tools, until};
use crate::resp_client::Redis;
use std::process::Command;

struct Listeners {
    resp: String,
    http: String,
}

/// The first peer's clock has this offset, in the syntax of libfaketime. `None` if a tool is missing.
async fn cluster_with_offset(size: usize, offset: &str) -> Option<(Cluster, Vec<Listeners>)> {
    tools::available("curl", &["--version"]).then_some(())?;
    let mut libraries = std::fs::read_dir("/usr/lib").unwrap().flatten().map(|dir| dir.path().join("faketime/libfaketime.so.1"));
    let Some(library) = libraries.find(|path| path.exists()) else {
        tools::skip("libfaketime is not installed");
        return None;
    };

    let folder = Folder::new(&format!("clocks-{size}{offset}"));
    let address = || format!("127.0.0.1:{}", free_ports(1));
    let listeners = Vec::from_iter((0..size).map(|_| Listeners { resp: address(), http: address() }));
    let mut peers = Vec::new();
    for Listeners { resp, http } in &listeners {
        let mut peer = Peer::new(folder.path(), &format!("peer-{}", peers.len() + 1));
        peer.arguments = ["--resp", resp, "--http", http, "--resp-allow", "scripts"].map(String::from).into();
        peers.push(peer);
    }
    let preload = format!("LD_PRELOAD={}", library.display());
    peers[0].wrapper = vec!["env".into(), preload, format!("FAKETIME={offset}"), "FAKETIME_DONT_FAKE_MONOTONIC=1".into()];

    let cluster = Cluster::from_peers(peers, folder).await;
    for peer in &cluster.peers {
        let is_measured = async || peer.status().await?.gossip.others.iter().try_for_each(|view| view.wall_offset_ms.map(drop));
        until("all clocks are compared", is_measured).await;
    }
    Some((cluster, listeners))
}

/// The body and status of `/readyz`.
async fn readiness(listeners: &Listeners) -> String {
    run(Command::new("curl").args(["-s", "-w", "%{http_code}", &format!("http://{}/readyz", listeners.http)])).await.stdout
}

async fn assert_wrong_clock_does_no_harm(offset: &str) {
    let Some((_cluster, listeners)) = cluster_with_offset(4, offset).await else { return };
    assert_contains(&readiness(&listeners[0]).await, &["503", "the clock of this machine is"]);
    for other in &listeners[1..] {
        assert_eq!(readiness(other).await, "ready\n200");
    }

    let mut wrong = Redis::connect(&listeners[0].resp).await;
    let mut right = Redis::connect(&listeners[1].resp).await;
    until("the peer acts on its clock", async || wrong.call("TTL 0").await.contains("Correct its clock").then_some(())).await;

    // Some of these keys have the first peer as an owner, and some do not.
    for key in 0..30 {
        assert_eq!(right.call(&format!("SET {key} value EX 600")).await, "+OK");
        assert_contains(&wrong.call(&format!("EXPIRE {key} 600")).await, &["-UNAVAILABLE", "Correct its clock"]);
        for redis in [&mut wrong, &mut right] {
            assert_eq!(redis.call(&format!("GET {key}")).await, "value");
            assert_eq!(redis.call(&format!("EXISTS {key}")).await, ":1");
        }
    }
    for command in [&["KEYS", "*"][..], &["EVAL", "return redis.call('TIME')", "0"]] {
        assert_contains(&wrong.call_args(command).await, &["-UNAVAILABLE", "Correct its clock"]);
    }
    assert_eq!(right.call("DBSIZE").await, ":30");
}

#[tokio::test]
async fn a_peer_that_is_an_hour_ahead_is_not_ready_and_hides_no_key() {
    assert_wrong_clock_does_no_harm("+1h").await;
}

#[tokio::test]
async fn a_peer_that_is_an_hour_behind_is_not_ready_and_deletes_no_key() {
    assert_wrong_clock_does_no_harm("-1h").await;
}

#[tokio::test]
async fn two_peers_that_disagree_both_stay_ready() {
    let Some((_cluster, listeners)) = cluster_with_offset(2, "+1h").await else { return };
    for peer in &listeners {
        assert_eq!(readiness(peer).await, "ready\n200");
    }
}
