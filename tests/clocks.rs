//! A peer whose clock is an hour off. `sim/` runs applications under smaller skews.

use crate::harness::http::Endpoint;
use crate::harness::{Cluster, Frontend, Peer, assert_contains, tools, until};
use crate::resp_client::Redis;

/// A wrapper that runs a peer under libfaketime, with these variables. `None` if the library is missing.
fn fake_time(variables: &[&str]) -> Option<Vec<String>> {
    let mut libraries = std::fs::read_dir("/usr/lib").unwrap().flatten().map(|dir| dir.path().join("faketime/libfaketime.so.1"));
    let Some(library) = libraries.find(|path| path.exists()) else {
        tools::skip("libfaketime is not installed");
        return None;
    };

    let preload = format!("LD_PRELOAD={}", library.display());
    Some(["env", &preload, "FAKETIME_DONT_FAKE_MONOTONIC=1"].iter().chain(variables).map(|word| word.to_string()).collect())
}

/// The first peer's clock has this offset, in the syntax of libfaketime. `None` if that is missing.
async fn cluster_with_offset(size: usize, offset: &str) -> Option<Cluster> {
    let wrapper = fake_time(&[&format!("FAKETIME={offset}")])?;
    let mut cluster =
        Cluster::new(&format!("clocks-{size}{offset}"), size).serving(&[Frontend::Resp, Frontend::Http, Frontend::S3]);
    cluster.peers[0].wrapper = wrapper;

    let cluster = cluster.flags(&["--resp-allow", "scripts"]).form().await;
    for peer in &cluster.peers {
        let is_measured = async || peer.status().await?.gossip.others.iter().try_for_each(|view| view.wall_offset_ms.map(drop));
        until("all clocks are compared", is_measured).await;
    }
    Some(cluster)
}

async fn assert_ready(peer: &Peer) {
    assert_eq!(peer.http().get("/readyz").await.assert_status(200, "").text(), "ready\n");
}

async fn assert_wrong_clock_does_no_harm(offset: &str) {
    let Some(cluster) = cluster_with_offset(4, offset).await else { return };
    let readiness = cluster.peers[0].http().get("/readyz").await;
    assert_contains(&readiness.assert_status(503, "").text(), &["the clock of this machine is"]);
    for other in &cluster.peers[1..] {
        assert_ready(other).await;
    }

    // Without the second peer, S3 would depend on the first.
    let s3 = Endpoint(cluster.peers[1].address_of(Frontend::S3).to_string());
    s3.get("/minio/health/cluster").await.assert_status(200, "");
    assert_eq!(s3.get("/minio/health/cluster?maintenance=true").await.status, 412);

    let mut wrong = Redis::connect(cluster.peers[0].resp()).await;
    let mut right = Redis::connect(cluster.peers[1].resp()).await;
    until("the peer acts on its clock", async || wrong.call("TTL 0").await.contains("Correct its clock").then_some(())).await;

    // Some of these keys have the first peer as an owner, and some do not.
    for key in 0..30 {
        assert_eq!(right.call(&format!("SET {key} value EX 600")).await, "+OK");
        // It may leave the command to the key's proposer, whose clock then counts.
        let reply = wrong.call(&format!("EXPIRE {key} 600")).await;
        assert!(reply == ":1" || reply.starts_with("-UNAVAILABLE") && reply.contains("Correct its clock"), "{reply}");
        for redis in [&mut wrong, &mut right] {
            assert_eq!(redis.call(&format!("GET {key}")).await, "value");
            assert_eq!(redis.call(&format!("EXISTS {key}")).await, ":1");
        }
    }
    for command in [&["KEYS", "*"][..], &["EVAL", "return redis.call('TIME')", "0"]] {
        assert_contains(&wrong.call_args(command).await, &["-UNAVAILABLE", "Correct its clock"]);
    }
    assert_eq!(right.call("DBSIZE").await, ":30");

    let named = wrong.call("SENTINEL get-master-addr-by-name mymaster").await;
    assert!(cluster.peers[1..].iter().any(|peer| named == format!("[{}]", peer.resp().replace(':', " "))), "{named}");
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
async fn a_clock_that_jumps_or_starts_an_hour_ahead_deletes_no_serial_key() {
    let mut cluster = Cluster::new("clocks-serial", 3).serving(&[Frontend::Serial]);
    let file = cluster.folder.path().join("offset");
    let set_offset = |offset: &str| {
        std::fs::write(file.with_extension("new"), offset).unwrap();
        std::fs::rename(file.with_extension("new"), &file).unwrap();
    };
    set_offset("+0");
    let Some(wrapper) = fake_time(&[&format!("FAKETIME_TIMESTAMP_FILE={}", file.display()), "FAKETIME_NO_CACHE=1"]) else { return };
    cluster.peers[0].wrapper = wrapper;

    let mut cluster = cluster.form().await;
    let mut right = Redis::connect(cluster.peers[1].address_of(Frontend::Serial)).await;
    assert_eq!(right.call("SET session ada EX 1800").await, "+OK");

    for restarts in [false, true] {
        set_offset("+1h");
        if restarts {
            cluster.peers[0].kill().await;
            cluster.peers[0].start().await;
        }
        let get = async || {
            let mut redis = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
            redis.send(b"GET session\r\n").await;
            redis.next().await.filter(|reply| !reply.starts_with('-'))
        };

        assert_eq!(get().await, None);
        assert_eq!(right.call("GET session").await, "ada");
        set_offset("+0");
        assert_eq!(until("the peer serves again", get).await, "ada");
    }
}

#[tokio::test]
async fn two_peers_that_disagree_both_stay_ready() {
    let Some(cluster) = cluster_with_offset(2, "+1h").await else { return };
    for peer in &cluster.peers {
        assert_ready(peer).await;
    }
}
