//! The INFO fields that monitoring tools read.

use super::{assert_replies, info_number};
use crate::harness::process::run;
use crate::harness::{Cluster, Frontend, assert_contains, tools, until};
use crate::resp_client::Redis;
use std::process::Command;

#[tokio::test]
async fn info_reports_memory_and_expiring_keys() {
    let cluster = Cluster::new("resp-info", 1).serving(&[Frontend::Resp]).flags(&["--memory", "256MiB"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(&mut redis, &[("SET a v", "+OK"), ("SET b v EX 1000", "+OK"), ("INCR c", ":1"), ("EXPIRE c 1000", ":1")]).await;
    assert_contains(&redis.call("INFO keyspace").await, &["db0:keys=3,expires=2,"]);
    assert_replies(&mut redis, &[("PERSIST b", ":1"), ("DEL a", ":1")]).await;
    assert_contains(&redis.call("INFO keyspace").await, &["db0:keys=2,expires=1,"]);
    assert_eq!(info_number(&mut redis, "arch_bits").await, u64::from(usize::BITS));
    assert_eq!(info_number(&mut redis, "maxmemory").await, 256 << 20);
    let pid = info_number(&mut redis, "process_id").await.to_string();
    let arguments = ["-o", "rss=", "-p", &pid];
    if tools::available("ps", &arguments) {
        until("used_memory near the resident size", async || {
            let resident = run(Command::new("ps").args(arguments)).await.stdout.trim().parse::<u64>().expect("KiB") << 10;
            (info_number(&mut redis, "used_memory").await.abs_diff(resident) < resident / 10).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn info_counts_hits_misses_and_commands() {
    let cluster = Cluster::new("resp-info-commands", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let commands =
        ["SET a v", "SETEX b 99 v", "GET a", "GET x", "GET", "nothing", "MGET a b x", "HGETALL x", "INCR a", "HSET h f v"];
    redis.pipeline(&commands.map(String::from)).await;

    assert_eq!(info_number(&mut redis, "keyspace_hits").await, 3);
    assert_eq!(info_number(&mut redis, "keyspace_misses").await, 3);
    assert!(!redis.call("INFO").await.contains("cmdstat"));

    let all = redis.call("INFO ALL").await;
    for (name, calls, rejected, failed) in [("set", 1, 0, 0), ("setex", 1, 0, 0), ("get", 2, 1, 0), ("incr", 1, 0, 1)] {
        let line = all.lines().find(|line| line.starts_with(&format!("cmdstat_{name}:calls={calls},usec="))).expect(&all);
        assert!(line.ends_with(&format!(",rejected_calls={rejected},failed_calls={failed}")), "{line}");
    }
}
