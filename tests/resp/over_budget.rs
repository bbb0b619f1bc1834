//! Peers hold ballast that no account shows. Only a build with the hooks of mutants can do that.

use super::serial::{connect, integer_reply};
use super::{assert_replies, info_number};
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::Redis;
use henge::unstable::limits::MEMORY_BYTES_MIN;

#[tokio::test]
async fn three_peers_over_their_budget_refuse_only_growth_and_recover_by_deletes() {
    const LARGE_KEYS: usize = 25;
    const EXCESS_BYTES: u64 = 6 << 20;
    let mut cluster = Cluster::new("resident-over", 3).serving(&[Frontend::Resp, Frontend::Serial, Frontend::Http]);
    for peer in &mut cluster.peers {
        peer.wrapper = vec!["env".into(), format!("HENGE_BALLAST={}", peer.dir.with_extension("ballast").display())];
    }
    let cluster = cluster.flags(&["--memory", "128MiB", "--sync", "never"]).form_with(&["--partitions", "16"]).await;
    let mut serial = connect(&cluster, 0).await;
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    let health = async || henge(&["status", "--peer", &cluster.peers[0].address]).await.stdout;

    assert_replies(&mut sharded, &[("SET kept 1", "+OK"), ("SET doomed 2", "+OK")]).await;
    assert_eq!(serial.call("RPUSH jobs a b").await, ":2");
    serial.pipeline(&Vec::from_iter((0..LARGE_KEYS).map(|key| format!("SETRANGE {key} 999999 x")))).await;

    for (index, peer) in cluster.peers.iter().enumerate() {
        assert_eq!(integer_reply(&mut connect(&cluster, index).await, "DBSIZE").await, LARGE_KEYS + 1);
        let measured = async || {
            let metrics = peer.http().metrics().await;
            metrics.lines().find_map(|line| line.strip_prefix("henge_memory_measured_bytes ")?.parse::<u64>().ok()).unwrap()
        };
        let ballast = MEMORY_BYTES_MIN - (12 << 20) + EXCESS_BYTES - measured().await;
        std::fs::write(peer.dir.with_extension("ballast"), ballast.to_string()).unwrap();
    }
    until("three alarms", async || (health().await.matches("resident size is near --memory").count() == 3).then_some(())).await;

    assert_contains(&serial.call("SET new v").await, &["-OOM", "raise --memory"]);
    assert_contains(&sharded.call("SET new v").await, &["-OOM", "larger --memory"]);
    assert_contains(&cluster.peers[1].http().send_json("PUT", "/doc/new", "{}").await.lossy_text(), &["larger --memory"]);
    assert_replies(&mut sharded, &[("GET kept", "1"), ("SET kept 3", "+OK"), ("DEL doomed", ":1")]).await;
    assert_replies(&mut serial, &[("STRLEN 0", ":1000000"), ("LPOP jobs", "a"), ("HSET active a 1", ":1")]).await;

    serial.pipeline(&Vec::from_iter((0..LARGE_KEYS).map(|key| format!("DEL {key}")))).await;
    until("the alarms end", async || (!health().await.contains("--memory")).then_some(())).await;
    assert_eq!(sharded.call("SET new v").await, "+OK");
    until("the limits return", async || (info_number(&mut serial, "maxmemory").await > 30 << 20).then_some(())).await;
    assert_eq!(serial.call("SET new v").await, "+OK");
    cluster.check_events();
}
