//! A cluster whose stored protocol is older than this release supports.

use super::{membership, run};
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::Redis;
use henge::unstable::membership::PROTOCOL_MIN;

const REASON: &str = "serves only plain reads until its cluster is upgraded, which waits for peer-3";
const CREATE_EXPIRING_TOKEN: &str = "token create brief --rights read --ttl 1h";

async fn without_third_peer(name: &str) -> Cluster {
    Cluster::new(name, 3).serving(&[Frontend::Http, Frontend::Serial]).form_old_without(2).await
}

/// Waits for the upgrade, and checks that all kinds of writes work without a restart.
async fn assert_writable(cluster: &Cluster) {
    let peer = &cluster.peers[0];
    peer.upgraded().await;
    cluster.peers[1].upgraded().await;
    assert_eq!(membership(&peer.address).await["protocol"], PROTOCOL_MIN);

    until("readiness", async || (peer.http().get("/readyz").await.status == 200).then_some(())).await;
    run(&peer.address, "put key value", 0).await;
    assert_eq!(Redis::connect(peer.address_of(Frontend::Serial)).await.call("RPUSH jobs a").await, ":1");
    assert_contains(&run(&peer.address, CREATE_EXPIRING_TOKEN, 0).await.stderr, &["expires in 1 h"]);
    cluster.check_events();
}

#[tokio::test]
async fn writes_wait_for_every_member_and_the_peers_say_so() {
    let mut cluster = without_third_peer("membership-upgrade").await;
    let at = cluster.addresses();
    assert_contains(&run(&at[0], "cluster status", 0).await.stdout, &["minimum protocol 1"]);
    run(&at[0], "get key", 1).await;
    assert_contains(&run(&at[0], "put key value", 3).await.stderr, &["until its cluster is upgraded"]);

    let probe = cluster.peers[0].http().get("/readyz").await;
    assert_eq!(probe.status, 503);
    assert_contains(&probe.text(), &[REASON]);
    let status = henge(&["--peer", &at[0], "status"]).await.stdout;
    assert_contains(&Vec::from_iter(status.split_whitespace()).join(" "), &[REASON]);

    // An old member would ignore the expiry.
    assert_contains(&run(&at[0], CREATE_EXPIRING_TOKEN, 4).await.stderr, &[REASON]);
    run(&at[0], "token create lasting --rights read", 0).await;
    run(&at[0], "token revoke lasting", 0).await;

    cluster.peers[2].start().await;
    run(&at[0], "cluster wait", 0).await;
    assert_writable(&cluster).await;
    assert_contains(&run(&at[0], "cluster upgrade --yes", 0).await.stdout, &["require protocol 10"]);
}

#[tokio::test]
async fn the_removal_of_a_lost_member_ends_the_wait() {
    let cluster = without_third_peer("membership-upgrade-removal").await;
    run(&cluster.peers[0].address, "cluster remove peer-3 --yes --wait --allow-fewer-replicas", 0).await;
    assert_writable(&cluster).await;
}
