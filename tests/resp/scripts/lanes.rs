//! Scripts that need much time or memory, and what they leave to others.

use super::ARGUMENTS;
use crate::harness::{Cluster, Frontend, machine};
use crate::resp::last_reply;
use crate::resp_client::{Redis, encoded};
use std::collections::BTreeSet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The last key doubles the table, where all collide. That one instruction takes many seconds.
const REHASH: &str =
    "local t = {} for i = 1, 131073 do t[2^52 + (i % 12000 + 1) * 262143 + math.floor(i / 12000) * (2^32 - 1)] = true end";

#[tokio::test]
async fn a_script_that_is_stuck_in_one_instruction_holds_up_nothing() {
    // This much memory gives the heavy lane one thread.
    let arguments = [ARGUMENTS, &["--frontend-threads", "0", "--memory", "256MiB"]].concat();
    let cluster = Cluster::new("resp-scripts-stuck", 1).serving(&[Frontend::Resp]).flags(&arguments).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut other = Redis::connect(cluster.peers[0].resp()).await;

    let reply = redis.call_args(&["EVAL", &format!("redis.call('set', KEYS[1], 7) {REHASH}"), "1", "k"]).await;
    assert!(reply.starts_with("-ERR the script or its MULTI block ran for more than"), "{reply}");

    assert_eq!(other.call("INCR k").await, ":1");
    assert_eq!(other.call("EVAL return(redis.call('incr',KEYS[1])) 1 k").await, ":2");
    assert_eq!(redis.call("EVAL return(redis.call('incr',KEYS[1])) 1 k").await, ":3");

    assert_eq!(other.call("EVAL return(('x'):rep(1000):rep(140)) 0").await.len(), 140_000);

    // So the thread was stuck all along, and has not been replaced.
    let reply = other.call("EVAL return(#('x'):rep(2e6)) 0").await;
    assert!(reply.starts_with("-RETRY too many long scripts"), "{reply}");
    cluster.check_events();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn pipelined_scripts_with_large_results_stay_within_the_memory_limit() {
    const SCRIPT: &str = "local s, t = ('x'):rep(1000):rep(1000), {} for i = 1, 14 do t[i] = s end return t";
    assert_within_memory("resp-scripts-large", SCRIPT, &["x".repeat(1_000_000).as_str(); 14], &[64, 2, 2, 2, 2, 2]).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn many_pipelines_with_medium_results_stay_within_the_memory_limit() {
    assert_within_memory("resp-scripts-medium", "return {('x'):rep(1000):rep(120)}", &[&"x".repeat(120_000)], &[128; 24]).await;
}

/// Runs a pipeline of each length on a connection of its own.
#[cfg(target_os = "linux")]
async fn assert_within_memory(name: &str, script: &'static str, result: &[&str], pipelines: &[usize]) {
    machine::reserve_a_core();
    let cluster =
        Cluster::new(name, 1).serving(&[Frontend::Resp]).flags(&[ARGUMENTS, &["--memory", "256MiB"]].concat()).form().await;
    let expected = encoded(result);

    let mut clients = JoinSet::new();
    for &count in pipelines {
        let mut stream = TcpStream::connect(cluster.peers[0].resp()).await.unwrap();
        let expected = expected.clone();
        clients.spawn(async move {
            // Small replies first, after which a connection admits a whole pipeline.
            stream.write_all(&encoded(&["EVAL", "return 1", "0"]).repeat(64)).await.unwrap();
            stream.read_exact(&mut [0; 64 * 4]).await.unwrap();

            stream.write_all(&encoded(&["EVAL", script, "0"]).repeat(count)).await.unwrap();
            stream.shutdown().await.unwrap();
            let mut reply = vec![0; expected.len()];
            for _ in 0..count {
                let read = stream.read_exact(&mut reply).await;
                assert!(read.is_ok() && reply == expected, "{}", reply[..100].escape_ascii());
            }
        });
    }
    clients.join_all().await;

    cluster.peers[0].assert_peak_memory_below(256 << 20);
    cluster.check_events();
}

#[tokio::test]
async fn a_block_that_starts_over_in_the_heavy_lane_applies_once_and_in_order() {
    const LIGHT: &str = "EVAL return(redis.call('incr',KEYS[1])) 1 n";
    const HEAVY: &str = "EVAL return(redis.call('incr',KEYS[1])),('x'):rep(2e6) 1 n";

    let arguments = ["--resp-allow", "scripts,batch-multi", "--sync", "never"];
    let cluster = Cluster::new("resp-scripts-heavy", 1).serving(&[Frontend::Resp]).flags(&arguments).form().await;

    let mut clients = JoinSet::new();
    for _ in 0..6 {
        let mut redis = Redis::connect(cluster.peers[0].resp()).await;
        let commands = [LIGHT, HEAVY, "MULTI", "INCR n", HEAVY, "EXEC", "MULTI", "INCR n", "EXEC", LIGHT].map(String::from);
        clients.spawn(async move { redis.pipeline(&commands).await.join(" ") });
    }

    let mut all = BTreeSet::new();
    for replies in clients.join_all().await {
        let counts = Vec::from_iter(replies.split([' ', ':', ']']).filter_map(|word| word.parse::<u32>().ok()));
        assert!(counts.is_sorted() && counts[3] == counts[2] + 1, "{replies}");
        all.extend(counts);
    }
    assert_eq!(all, (1..=36).collect());

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(last_reply(&mut redis, &format!("MULTI; {HEAVY}; {HEAVY}2; {HEAVY}3; EXEC")).await, "[:37 :1 :1]");
    cluster.check_events();
}

#[tokio::test]
async fn a_batch_ends_if_its_last_script_is_the_first_to_become_heavy() {
    const LONG: &str = "for i = 1, 3e6 do end return 1";
    const LARGE: &str = "local s = ('x'):rep(1000):rep(2000) for i = 1, 3e6 do end return 2";

    let cluster = Cluster::new("resp-scripts-overtaken", 1)
        .serving(&[Frontend::Resp])
        .flags(&["--resp-allow", "scripts,batch-multi"])
        .form()
        .await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for _ in 0..5 {
        redis.call("MULTI").await;
        redis.call_args(&["EVAL", LONG, "1", "a"]).await;
        redis.call_args(&["EVAL", LARGE, "1", "b"]).await;
        assert_eq!(redis.call("EXEC").await, "[:1 :2]");
    }
    cluster.check_events();
}

#[tokio::test]
async fn the_scripts_of_a_batch_share_one_limit_on_their_results() {
    const LARGE: &str = "EVAL return(('x'):rep(1000):rep(6000)) 1";

    let flags = ["--resp-allow", "scripts,batch-multi", "--memory", "256MiB"];
    let cluster = Cluster::new("resp-scripts-batch-results", 1).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for _ in 0..2 {
        let reply = last_reply(&mut redis, &format!("MULTI; {LARGE} a; {LARGE} b; {LARGE} c; EXEC")).await;
        assert_eq!(reply.len() / 6_000_000, 2);
        assert!(reply.contains("send smaller blocks"));
    }
}

#[tokio::test]
async fn a_block_with_a_script_compares_a_large_value() {
    let cluster = Cluster::new("resp-scripts-objects", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let value = "x".repeat(1_100_000);

    assert_eq!(redis.call(&format!("SET k {value}a")).await, "+OK");
    let block = format!("MULTI; DELIFEQ k {value}b; DELIFEQ k {value}a; EVAL return(redis.call('incr',KEYS[1])) 1 k; EXEC");
    assert_eq!(last_reply(&mut redis, &block).await, "[:0 :1 :1]");
    cluster.check_events();
}
