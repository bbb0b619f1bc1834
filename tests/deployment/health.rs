//! The health that `henge status`, the console and the metrics report after losses.

use super::{cli, status_containing};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, until};

async fn assert_reports(peer: &Peer, level: &str, partitions_without_majority: usize) {
    let gauge = format!("\nhenge_partitions_without_majority {partitions_without_majority}\n");
    assert_contains(&peer.http().metrics().await, &[&gauge]);

    // The console's survey may be a moment old.
    let level = format!(r#""level":"{level}""#);
    until(&level, async || peer.http().get("/overview").await.text().contains(&level).then_some(())).await;
}

#[tokio::test]
async fn a_lost_majority_is_an_alarm_and_a_recovered_cluster_is_degraded_until_n_is_met() {
    let mut cluster = Cluster::new("deploy-majority", 3).serving(&[Frontend::Http]).form_with(&["--partitions", "8"]).await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    status_containing(&cluster.peers[0], "Health: DEGRADED (1 peer down").await;
    assert_reports(&cluster.peers[0], "degraded", 0).await;

    cluster.peers[1].kill().await;
    cluster.linked().await;
    let survivor = &cluster.peers[0];
    let status = status_containing(survivor, "no majority of the owners is reachable in 8 of 8 partitions").await;
    assert_contains(&status, &["Health: ALARM (1 alarm, 2 peers down"]);
    assert_reports(survivor, "alarm", 8).await;

    let recover = ["cluster", "recover", "--force", "--yes", "--wait", "--allow-fewer-replicas", "--accept-loss"];
    let recovered = cli(survivor, &recover).await;
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    let status = status_containing(survivor, "Health: DEGRADED (1 warning)").await;
    assert_contains(&status, &["only 1 of 3 replicas; join 2 more peers"]);
    assert_reports(survivor, "degraded", 0).await;

    assert_eq!(cli(survivor, &["cluster", "set", "--replicas", "1", "--yes", "--wait"]).await.code, Some(0));
    status_containing(survivor, "Health: OK (1 peer up)").await;
}
