//! MULTI blocks and flushing: atomicity under concurrency, the options, limits and rights.

use super::{assert_replies, info_number, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::Redis;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

#[tokio::test]
async fn concurrent_blocks_at_different_peers_are_serializable() {
    let cluster = Cluster::new("resp-multi", 4).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let addresses = cluster.resp_addresses();
    let mut clients = JoinSet::new();
    for address in addresses.iter().cycle().take(6) {
        let mut redis = Redis::connect(address).await;
        clients.spawn(async move {
            let mut replies = Vec::new();
            for _ in 0..8 {
                // The first block needs only the types of its keys, and the second their exact values.
                let counted = last_reply(&mut redis, "MULTI; INCR {a}n; HINCRBY {a}h n 1; EXPIRE {a}n 5000; GET {a}n; EXEC").await;
                replies.push((counted, last_reply(&mut redis, "MULTI; APPEND {b}x .; APPEND {b}y .; EXEC").await));
                loop {
                    let count = last_reply(&mut redis, "WATCH c; GET c").await.parse().unwrap_or(0);
                    match last_reply(&mut redis, &format!("MULTI; SET c {}; EXEC", count + 1)).await.as_str() {
                        "[+OK]" => break,
                        other => assert_eq!(other, "nil"),
                    }
                }
            }
            replies
        });
    }
    let (counted, appended): (BTreeSet<String>, BTreeSet<String>) = clients.join_all().await.into_iter().flatten().unzip();
    assert_eq!(counted, (1..=48).map(|n| format!("[:{n} :{n} :1 {n}]")).collect());
    assert_eq!(appended, (1..=48).map(|n| format!("[:{n} :{n}]")).collect());
    assert_eq!(Redis::connect(&addresses[0]).await.call("GET c").await, "48");
    cluster.check_events();
}

/// Blocks that cannot be one write, and the start of their errors. Each sets the key `a`.
fn non_atomic_blocks() -> [(String, &'static str); 4] {
    [
        ("MULTI; SET a 1; SET b 1; EXEC".to_string(), "-CROSSSLOT "),
        ("MULTI; SET a 1; DBSIZE; EXEC".to_string(), "-CROSSSLOT "),
        (format!("MULTI; {}EXEC", "INCR a; ".repeat(300)), "-EXECABORT "),
        (format!("MULTI; SET a {}; EXPIRE a 5000; EXEC", "x".repeat(1_100_000)), "-EXECABORT "),
    ]
}

#[tokio::test]
async fn an_mset_is_atomic_or_refused() {
    let cluster = Cluster::new("resp-mset", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let many = String::from_iter((0..257).map(|number| format!(" {{t}}{number} v")));
    let large = format!(" {{t}}a 1 {{t}}b {}", "x".repeat(2 << 20));
    for (pairs, code) in [(" a 1 b 2", "-CROSSSLOT"), (&many, "-ERR"), (&large, "-ERR")] {
        let refused = redis.call(&format!("MSET{pairs}")).await;
        assert!(refused.starts_with(code) && refused.contains("--resp-allow batch-multi"), "{refused}");
    }

    let accepted = [("DBSIZE", ":0"), ("MSET {t}a 1 {t}b 2", "+OK"), ("MSET a 1 a 2", "+OK"), ("MGET {t}a {t}b a", "[1 2 2]")];
    assert_replies(&mut redis, &accepted).await;
}

#[tokio::test]
async fn blocks_that_cannot_be_atomic_are_refused_by_default() {
    let cluster = Cluster::new("resp-multi-refused", 1)
        .serving(&[Frontend::Resp])
        .flags(&["--resp-allow", "flush", "--memory", "128MiB"])
        .form()
        .await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for (block, code) in non_atomic_blocks() {
        let refused = last_reply(&mut redis, &block).await;
        assert!(refused.starts_with(code) && refused.contains("--resp-allow batch-multi"), "{refused}");
    }
    let watches: String = (0..257).map(|number| format!(" {{a}}{number}")).collect();
    for refused in [format!("WATCH{watches}; MULTI"), "WATCH a b; MULTI".into(), "MULTI; LPUSH a x".into()] {
        assert!(last_reply(&mut redis, &format!("{refused}; SET a 1; EXEC")).await.starts_with("-EXECABORT "));
    }

    // An open block counts towards the buffer budget of 8 MiB, and is dropped when it exhausts it.
    let (mut observer, set) = (Redis::connect(cluster.peers[0].resp()).await, format!("SET a {}", "x".repeat(1_000_000)));
    assert_eq!(last_reply(&mut redis, &format!("MULTI; {set}; {set}; {set}")).await, "+QUEUED");
    assert!(info_number(&mut observer, "used_memory_buffers").await > 3_000_000);
    let replies = redis.pipeline(&vec![set; 8]).await;
    assert_eq!(replies.iter().filter(|reply| reply.starts_with("-RETRY ")).count(), 1, "{replies:?}");
    assert!(redis.call("EXEC").await.starts_with("-EXECABORT "));
    until("free buffers", async || (info_number(&mut observer, "used_memory_buffers").await < 1_000_000).then_some(())).await;
    assert_eq!(redis.call("DBSIZE").await, ":0");
    cluster.check_events();
}

#[tokio::test]
async fn the_options_allow_batches_and_flushing_within_a_tokens_rights() {
    let cluster = Cluster::new("resp-multi-allowed", 1)
        .serving(&[Frontend::Resp])
        .flags(&["--resp-allow", "batch-multi,flush", "--sync", "never"])
        .form()
        .await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for (block, code) in non_atomic_blocks() {
        assert!(last_reply(&mut redis, &format!("DEL a; WATCH a; {block}")).await.starts_with(code));
        assert_eq!(redis.call("EXISTS a").await, ":0");
        let replies = last_reply(&mut redis, &block).await;
        assert!(replies.starts_with('[') && !replies.contains('-'), "{replies}");
    }
    // A large value, nested in two arrays.
    let replies = last_reply(&mut redis, "MULTI; MGET {a}none a; STRLEN a; GETDEL a; EXEC").await;
    assert!(replies == format!("[[nil {0}] :1100000 {0}]", "x".repeat(1_100_000)));

    let pairs: String = (0..1_100).map(|number| format!(" k{number} v")).collect();
    assert_eq!(last_reply(&mut redis, &format!("MSET{pairs}; DBSIZE")).await, ":1101");
    let mut limited = Redis::connect(cluster.peers[0].resp()).await;
    for (name, grant) in [("reader", &["--rights", "read"][..]), ("app", &["--rights", "write", "--prefix", "{a}k"])] {
        let created = henge(&[&["token", "create", name, "--peer", &cluster.peers[0].address], grant].concat()).await;
        assert_eq!(limited.call(&format!("AUTH {}", created.stdout.trim())).await, "+OK", "{created:?}");
        assert_contains(&limited.call("FLUSHDB").await, &["-NOPERM ", "write rights on all keys"]);
        assert!(last_reply(&mut limited, "MULTI; SET {a}k 1; SET {a}other 1; EXEC").await.starts_with("-EXECABORT "));
        assert_eq!(last_reply(&mut limited, "WATCH {a}k; MULTI; GET {a}k; EXEC").await, "[nil]");
    }
    assert!(limited.call("WATCH {a}other").await.starts_with("-NOPERM "));
    assert_eq!(redis.call("DBSIZE").await, ":1101");
    assert_eq!(last_reply(&mut redis, "FLUSHALL; DBSIZE").await, ":0");
    cluster.check_events();
}

#[tokio::test]
async fn exec_fails_if_a_read_under_watch_saw_another_state() {
    let cluster = Cluster::new("resp-watch-reads", 4).serving(&[Frontend::Resp]).form().await;
    let (mut watcher, mut other) = (Redis::connect(cluster.peers[0].resp()).await, Redis::connect(cluster.peers[1].resp()).await);
    for (create, read, seen) in [("SET k 1", "GET k", "1"), ("SET k 1", "MGET x k", "[nil 1]"), ("HSET k f 1", "HGET k f", "1")] {
        assert_eq!(watcher.call("WATCH k").await, "+OK");
        other.call(create).await;
        assert_eq!(watcher.call(read).await, seen);
        other.call("DEL k").await;
        assert_eq!(last_reply(&mut watcher, "MULTI; SET k 2; EXEC").await, "nil", "{read}");
    }
    assert_eq!(last_reply(&mut watcher, "WATCH k; GET k; MULTI; SET k 2; EXEC").await, "[+OK]");
    cluster.check_events();
}

#[tokio::test]
async fn a_command_that_repeats_a_large_key_is_refused() {
    let cluster = Cluster::new("resp-repeats", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let members: String = (0..200).map(|number| format!(" {number:04000}")).collect();
    assert_eq!(redis.call(&format!("SADD s{members}")).await, ":200");
    let keys = " s".repeat(50_000);
    assert_contains(&redis.call(&format!("MGET{keys}")).await, &["-ERR the response exceeds"]);
    assert_contains(
        &last_reply(&mut redis, &format!("MULTI; EXISTS{keys}; EXEC")).await,
        &["-EXECABORT", "one command reads more"],
    );
    for command in ["KEYS", "SCAN 0 MATCH", "SSCAN s 0 MATCH", "CONFIG GET", "COMMAND LIST FILTERBY PATTERN"] {
        let reply = redis.call(&format!("{command} *[{}]", "#".repeat(100_000))).await;
        assert_eq!(reply, "-ERR a pattern must be at most 16384 bytes", "{command}");
    }
    assert_eq!(redis.call(&format!("KEYS *[{}s]", "#".repeat(16_000))).await, "[s]");
    cluster.check_events();
}

#[tokio::test]
async fn a_block_bounds_the_replies_that_describe_the_server() {
    let cluster = Cluster::new("resp-block-info", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for (command, executed) in [("COMMAND DOCS", "Appends to a value."), ("INFO", "redis_version")] {
        let reply =
            last_reply(&mut redis, &format!("MULTI; {}SET k v; ECHO end; EXEC", format!("{command}; ").repeat(2_000))).await;
        assert_contains(&reply, &[executed, "-ERR not executed: too many", "+OK end]"]);
        assert!(reply.len() < 2 << 20, "{command}: {} bytes", reply.len());
    }
    cluster.check_events();
}
