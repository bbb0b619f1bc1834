//! Sets and hashes that are large enough to be changed through deltas and read in part.

use super::{assert_replies, last_reply};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Cluster, Frontend, machine};
use crate::resp_client::Redis;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

#[tokio::test]
async fn a_large_set_keeps_its_members_type_and_expiry_through_a_kill_of_every_peer() {
    let mut cluster = Cluster::new("resp-collections", 3).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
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
    cluster.start().await;
    cluster.linked().await;
    let mut redis = Redis::connect(cluster.peers[1].resp()).await;
    assert_eq!(redis.call("SCARD s").await, ":2001");
    assert_replies(&mut redis, &[("SMISMEMBER s new m1999 \\*", "[:1 :0 :1]"), ("EXPIRETIME s", ":4000000000")]).await;
}

#[tokio::test]
async fn blocks_on_members_of_a_large_hash_are_serializable_and_leave_the_others() {
    let cluster = Cluster::new("resp-hash-blocks", 3).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let addresses = cluster.resp_addresses();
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
    let mut source = Cluster::new("resp-hash-source", 1).serving(&[Frontend::Resp]).form().await;
    let addresses = source.resp_addresses();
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

    let target = Cluster::new("resp-hash-target", 1).serving(&[Frontend::Resp]).form().await;
    let addresses = target.resp_addresses();
    let mut redis = Redis::connect(&addresses[0]).await;
    for file in [online, offline] {
        henge(&["restore", &file, "--peer", &target.peers[0].address]).await;
        let fields = ("HMGET h f1 f2 f5 é.x", "[one 42 5 \u{10ffff}]");
        assert_replies(&mut redis, &[("HLEN h", ":1999"), fields, ("EXPIRETIME h", ":4000000000"), ("DEL h", ":1")]).await;
    }
}

#[tokio::test]
async fn counts_types_and_pages_of_large_collections_are_right_at_owners_and_others() {
    let cluster = Cluster::new("resp-cardinality", 4).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let addresses = cluster.resp_addresses();
    let names = BTreeSet::from_iter((0..3_000).map(|number| format!("m{number}")));
    let pairs = Vec::from_iter(names.iter().map(|name| format!("{name} v"))).join(" ");
    let mut redis = Redis::connect(&addresses[0]).await;
    assert_replies(&mut redis, &[(&format!("HSET h {pairs}"), ":3000"), (&format!("SADD s {pairs}"), ":3001"), ("SREM s v", ":1")])
        .await;
    let wrong_type = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    for address in &addresses {
        let mut redis = Redis::connect(address).await;
        let counts = [("HLEN h", ":3000"), ("SCARD s", ":3000"), ("TYPE h", "+hash"), ("TYPE s", "+set")];
        assert_replies(&mut redis, &counts).await;
        assert_replies(&mut redis, &["HLEN s", "SCARD h", "HSCAN s 0", "SSCAN h 0"].map(|command| (command, wrong_type))).await;
        // Another member than the first makes it a document.
        let number = [("JSON.SET h $.m999 1", "+OK"), ("TYPE h", "+string"), ("HSET h m999 v", ":0"), ("TYPE h", "+hash")];
        assert_replies(&mut redis, &number).await;
        for scan in ["HSCAN h # NOVALUES", "SSCAN s #"] {
            let (mut cursor, mut listed) = (None, Vec::new());
            while cursor.as_deref() != Some("0") {
                let page = redis.call(&format!("{} COUNT 200", scan.replace('#', cursor.as_deref().unwrap_or("0")))).await;
                let mut words = page.split([' ', '[', ']']).filter(|word| !word.is_empty()).map(str::to_string);
                cursor = words.next();
                listed.extend(words);
            }
            listed.sort();
            assert!(listed.iter().eq(&names), "{scan} at {address}");
        }
    }
    let gone = [("PEXPIREAT h 4000000000000", ":1"), ("HLEN h", ":3000"), ("DEL h s", ":2"), ("HLEN h", ":0"), ("TYPE s", "+none")];
    assert_replies(&mut redis, &gone).await;
}

#[tokio::test]
async fn every_peer_can_rename_the_largest_set() {
    // On a busy machine, the step of such a SADD takes long enough to count as a pause of its peer.
    machine::reserve_a_core();
    let cluster = Cluster::new("resp-rename-set", 2).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for part in 0..16 {
        let members = String::from_iter((0..4_096).map(|number| format!(" {part:02}{number:012}")));
        assert_eq!(redis.call(&format!("SADD {{s}}0{members}")).await, ":4096");
    }

    for (index, peer) in cluster.peers.iter().enumerate() {
        let rename = format!("RENAME {{s}}{index} {{s}}{}", index + 1);
        assert_eq!(Redis::connect(peer.resp()).await.call(&rename).await, "+OK");
    }
    assert_eq!(redis.call("SCARD {s}2").await, ":65536");
    assert_eq!(redis.call("EXISTS {s}0 {s}1").await, ":0");
}
