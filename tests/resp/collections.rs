//! Sets and hashes that are large enough to be changed through deltas and read in part.

use super::{assert_replies, last_reply, resp_cluster};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::until;
use crate::resp_client::Redis;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

#[tokio::test]
async fn a_large_set_keeps_its_members_type_and_expiry_through_a_kill_of_every_peer() {
    let (mut cluster, addresses) = resp_cluster("resp-collections", 3, &[]).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    let fill = format!("SADD s {}", Vec::from_iter((0..2_000).map(|number| format!("m{number}"))).join(" "));
    let too_long = format!("SISMEMBER s {}", "x".repeat(5_000));
    assert_replies(
        &mut redis,
        &[
            (&fill, ":2000"),
            ("EXPIREAT s 4000000000", ":1"),
            ("SADD s m7 a.b \\* new", ":3"),
            ("SREM s m0 m1999 absent", ":2"),
            ("SMISMEMBER s m0 m1 a.b a", "[:0 :1 :1 :0]"),
            (&too_long, ":0"),
            ("INCR s", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ],
    )
    .await;
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    for peer in &mut cluster.peers {
        peer.start().await;
    }
    let mut redis = Redis::connect(&addresses[1]).await;
    until("a quorum", async || (redis.call("SCARD s").await == ":2001").then_some(())).await;
    assert_replies(&mut redis, &[("SMISMEMBER s new m1999 \\*", "[:1 :0 :1]"), ("EXPIRETIME s", ":4000000000")]).await;
}

#[tokio::test]
async fn blocks_on_members_of_a_large_hash_are_serializable_and_leave_the_others() {
    let (cluster, addresses) = resp_cluster("resp-hash-blocks", 3, &["--sync", "never"]).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    let fill = format!("HSET h {}", Vec::from_iter((0..2_000).map(|number| format!("f{number} {number}"))).join(" "));
    assert_replies(&mut redis, &[(&fill, ":2000"), ("EXPIREAT h 4000000000", ":1")]).await;
    let mut clients = JoinSet::new();
    for (client, address) in addresses.iter().enumerate() {
        let mut redis = Redis::connect(address).await;
        clients.spawn(async move {
            let mut replies = Vec::new();
            for round in 0..10 {
                // The first block needs only the type of the key, and the second the exact fields.
                let own = client * 10 + round;
                replies.push(last_reply(&mut redis, "MULTI; HINCRBY h n 1; HGET h n; EXEC").await);
                let removed = last_reply(&mut redis, &format!("MULTI; HINCRBY h n 1; HDEL h f{own} absent; HGET h n; EXEC")).await;
                replies.push(removed.replacen(" :1 ", " ", 1));
            }
            replies
        });
    }
    let replies: BTreeSet<String> = clients.join_all().await.into_iter().flatten().collect();
    assert_eq!(replies, (1..=60).map(|n| format!("[:{n} {n}]")).collect());
    let writes = Vec::from_iter((0..250).map(|number| format!("HSET h f{} x", 1_000 + number))).join("; ");
    assert_eq!(last_reply(&mut redis, &format!("MULTI; {writes}; EXEC")).await, format!("[{}]", [":0"; 250].join(" ")));
    assert!(last_reply(&mut redis, "MULTI; SADD h a; EXEC").await.starts_with("[-WRONGTYPE"));
    let checks =
        [("HLEN h", ":1971"), ("HMGET h f29 f30 f1249", "[nil 30 x]"), ("EXPIRETIME h", ":4000000000"), ("EXISTS h g", ":1")];
    assert_replies(&mut redis, &checks).await;
    cluster.check_events();
}

#[tokio::test]
async fn online_and_offline_backups_hold_the_latest_changes_to_a_large_hash() {
    let (mut source, addresses) = resp_cluster("resp-hash-source", 1, &[]).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    let fill = format!("HSET h {}", Vec::from_iter((0..2_000).map(|number| format!("f{number} {number}"))).join(" "));
    let changes = [("HSET h f1 one é.x \u{10ffff}", ":1"), ("HINCRBY h f2 40", ":42"), ("HDEL h f3 f4", ":2")];
    assert_replies(&mut redis, &[(&fill, ":2000"), ("EXPIREAT h 4000000000", ":1")]).await;
    assert_replies(&mut redis, &changes).await;
    let henge = async |arguments: &[&str]| assert_eq!(run(command(PROGRAM).args(arguments)).await.code, Some(0), "{arguments:?}");
    let [online, offline] = ["online", "offline"].map(|name| source.folder.path().join(name).display().to_string());
    henge(&["backup", &online, "--peer", &source.peers[0].address]).await;
    // A clean stop would write the whole hash back.
    source.peers[0].kill().await;
    henge(&["backup", &offline, "--from-dir", &source.peers[0].dir.display().to_string()]).await;

    let (target, addresses) = resp_cluster("resp-hash-target", 1, &[]).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    for file in [online, offline] {
        henge(&["restore", &file, "--peer", &target.peers[0].address]).await;
        let fields = ("HMGET h f1 f2 f5 é.x", "[one 42 5 \u{10ffff}]");
        assert_replies(&mut redis, &[("HLEN h", ":1999"), fields, ("EXPIRETIME h", ":4000000000"), ("DEL h", ":1")]).await;
    }
}
