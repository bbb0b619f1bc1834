//! The INFO fields that monitoring tools read.

use super::{assert_replies, info_number, last_reply, serial};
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

#[tokio::test]
async fn the_serial_port_counts_each_hit_and_miss_once() {
    let cluster = serial::start("resp-info-serial", 1, &[]).await;
    let mut redis = serial::connect(&cluster, 0).await;

    // With a subscriber, a request that publishes runs twice: its first run only finds the channel.
    let mut subscriber = serial::connect(&cluster, 0).await;
    subscriber.call("SUBSCRIBE news").await;

    for (commands, hits, misses) in [
        ("SET a v; HSET h f v; RPUSH l x; INCR n", 0, 0),
        ("GET a; GET x; MGET a n x", 3, 2),
        ("HGETALL h; LLEN l; ZCARD x", 2, 1),
        ("GETSET a w; GETDEL x", 1, 1),
        ("MULTI; GET a; GET x; PUBLISH news m; EXEC", 1, 1),
        ("EVAL return(redis.call('GET','a')) 0", 1, 0),
    ] {
        let earlier_hits = info_number(&mut redis, "keyspace_hits").await;
        let earlier_misses = info_number(&mut redis, "keyspace_misses").await;
        redis.pipeline(&Vec::from_iter(commands.split("; ").map(String::from))).await;

        assert_eq!(info_number(&mut redis, "keyspace_hits").await - earlier_hits, hits, "{commands}");
        assert_eq!(info_number(&mut redis, "keyspace_misses").await - earlier_misses, misses, "{commands}");
    }
}

#[tokio::test]
async fn both_ports_report_what_the_prometheus_exporter_reads() {
    let cluster = serial::start("resp-info-exporter", 1, &["--resp-allow", "scripts"]).await;
    for frontend in [Frontend::Resp, Frontend::Serial] {
        let mut redis = Redis::connect(cluster.peers[0].address_of(frontend)).await;
        for commands in [
            "LATENCY LATEST; LATENCY HISTOGRAM; SET a v; GET; SADD a m; EVAL return{err=ARGV[1]} 0 LOCKED",
            "MULTI; GET a; GET {a}x; SADD a m; GETSET a w; EXEC",
            "EVAL return(redis.call('GET',KEYS[1])) 1 a; RENAME a {a}b",
        ] {
            last_reply(&mut redis, commands).await;
        }

        let info = redis.call("INFO").await;
        assert_contains(&info, &["keyspace_hits:3\r", "keyspace_misses:1\r", "expired_keys:0\r", "total_error_replies:4\r"]);
        assert_contains(&info, &["# Errorstats\r\nerrorstat_ERR:count=1\r", "_LOCKED:count=1\r", "_WRONGTYPE:count=2\r"]);
        if cfg!(target_os = "linux") {
            assert_contains(&info, &["# CPU\r\nused_cpu_sys:", "used_cpu_user:"]);
        }
    }
}

#[tokio::test]
async fn the_serial_port_counts_keys_that_expire_whether_or_not_they_are_read() {
    let cluster = serial::start("resp-info-expired", 1, &[]).await;
    let mut redis = serial::connect(&cluster, 0).await;
    last_reply(&mut redis, "SET deleted v EX 1000; DEL deleted; SET read v PX 1; SET unread v PX 1").await;

    until("a key has expired", async || (redis.call("GET read").await == "nil").then_some(())).await;
    until("both are deleted", async || redis.call("INFO keyspace").await.contains("db0:keys=0,").then_some(())).await;
    assert_eq!(info_number(&mut redis, "expired_keys").await, 2);
}
