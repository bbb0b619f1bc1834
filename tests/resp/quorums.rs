//! `--resp-r`, `--resp-w`, READONLY and READWRITE.

use super::metered::Metered;
use super::{WRONG_TYPE, assert_replies, last_reply};
use crate::harness::{Cluster, Folder, Frontend, Process, free_base_port, get, until};
use crate::resp_client::Redis;
use henge::client::Read;
use henge::message::{Get, Quorum};
use rustix::process::Signal;

const LOCAL: [&str; 4] = ["--resp-r", "1", "--resp-w", "one"];

/// R and W, as INFO shows them.
async fn quorums(redis: &mut Redis) -> String {
    let info = redis.call("INFO replication").await;
    Vec::from_iter(info.lines().filter_map(|line| Some(line.split_once("_quorum:")?.1))).join(" ")
}

fn signal(peers: &mut Metered, which: &[usize], signal: Signal) {
    which.iter().for_each(|peer| peers.cluster.peers[*peer].signal(signal));
}

/// A read with R = 1 shows a write only once that has reached its replica.
async fn await_reply(address: &str, command: &str, expected: &str) {
    let mut redis = Redis::connect(address).await;
    until(&format!("{expected} for {command}"), async || (redis.call(command).await == expected).then_some(())).await;
}

async fn assert_unavailable(redis: &mut Redis, scripts: &[&str]) {
    for script in scripts {
        let reply = last_reply(redis, script).await;
        assert!(reply.starts_with("-UNAVAILABLE "), "{script}: {reply}");
    }
}

#[tokio::test]
async fn a_lone_peer_serves_plain_commands_and_loses_no_addition() {
    let mut peers = Metered::start("resp-local", 3, &LOCAL).await;
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    assert_replies(&mut redis, &[("SET base 100", "+OK"), ("WAIT 1 0", ":0")]).await;
    for address in &peers.addresses {
        await_reply(address, "GET base", "100").await;
    }

    signal(&mut peers, &[1, 2], Signal::STOP);
    assert_replies(
        &mut redis,
        &[
            ("GET missing", "nil"),
            ("MSET a 1 b text", "+OK"),
            ("SET c 1 EXAT 4000000000", "+OK"),
            ("SET c 2 KEEPTTL", "+OK"),
            ("EXPIRETIME c", ":4000000000"),
            ("TYPE c", "+string"),
            ("MGET a missing b c", "[1 nil text 2]"),
            ("DEL b c missing", ":2"),
            ("EXISTS a b c", ":1"),
            ("INCR count", ":1"),
            ("INCRBY count 9223372036854775807", "-ERR increment or decrement would overflow"),
            ("SADD set x gone", ":2"),
            ("SREM set gone", ":1"),
            ("HSET hash x 1 gone 1", ":2"),
            ("HDEL hash gone", ":1"),
            ("INCR hash", WRONG_TYPE),
            ("HGET base x", WRONG_TYPE),
            ("SCAN 0", "[0 [a base count hash set]]"),
        ],
    )
    .await;

    // A peer that thaws may or may not have seen those writes when it takes the next.
    signal(&mut peers, &[0], Signal::STOP);
    signal(&mut peers, &[1], Signal::CONT);
    let mut other = Redis::connect(&peers.addresses[1]).await;
    for command in ["INCRBY count 10", "SADD set y", "HSET hash y 2"] {
        let reply = other.call(command).await;
        assert!(reply.starts_with(':'), "{command}: {reply}");
    }
    signal(&mut peers, &[0, 2], Signal::CONT);
    for address in &peers.addresses {
        for (command, expected) in [("MGET base count", "[100 11]"), ("SMEMBERS set", "[x y]"), ("HVALS hash", "[1 2]")] {
            await_reply(address, command, expected).await;
        }
    }
    assert_eq!(peers.unordered(0..3).await, 0, "no command has asked for a lock");
}

#[tokio::test]
async fn additions_follow_an_expiry_that_their_peer_has_missed() {
    let mut peers = Metered::start("resp-local-expiry", 3, &LOCAL).await;
    let mut redis = Redis::connect(&peers.addresses[1]).await;
    let large = String::from_iter((0..5_000).map(|member| format!(" {member}")));
    last_reply(&mut redis, &format!("SADD set{large}; HSET hash old 1; SET text old")).await;
    for key in ["set", "hash", "text"] {
        assert_eq!(redis.call(&format!("EXPIREAT {key} 4000000000")).await, ":1");
        await_reply(&peers.addresses[0], &format!("EXPIRETIME {key}"), ":4000000000").await;
    }
    peers.cluster.peers[0].stop().await;
    assert_replies(&mut redis, &[("EXPIREAT set 4100000000", ":1"), ("PERSIST hash", ":1"), ("PERSIST text", ":1")]).await;

    signal(&mut peers, &[1, 2], Signal::STOP);
    peers.cluster.peers[0].start().await;
    await_reply(&peers.addresses[0], "EXPIRETIME set", ":4000000000").await;
    let mut lone = Redis::connect(&peers.addresses[0]).await;
    assert_replies(&mut lone, &[("SADD set new", ":1"), ("HSET hash new 1", ":1"), ("SET text new KEEPTTL", "+OK")]).await;
    signal(&mut peers, &[1, 2], Signal::CONT);

    for (command, expected) in [("SCARD set", ":5001"), ("HLEN hash", ":2"), ("GET text", "new")] {
        await_reply(&peers.addresses[1], command, expected).await;
    }
    // A native read reports the earliest expiry of any part.
    peers.cluster.linked().await;
    let client = peers.cluster.client().await;
    for (key, expiry_ms) in [("set", 4_100_000_000_000), ("hash", 0), ("text", 0)] {
        let reply = client.get(Get { r: Quorum::All, ..get(key) }).await;
        assert!(matches!(&reply, Ok(Read::Found(found)) if found.expiry_ms == expiry_ms), "{key}: {reply:?}");
    }

    // The deadline of the emptied hash is no key.
    let script = [("PERSIST set", ":1"), ("TTL set", ":-1"), ("SCARD set", ":5001"), ("HDEL hash old new", ":2")];
    assert_replies(&mut redis, &script).await;
    for address in &peers.addresses {
        let mut redis = Redis::connect(address).await;
        until("two keys", async || (redis.call("DBSIZE").await == ":2").then_some(())).await;
    }
}

#[tokio::test]
async fn other_commands_still_need_a_majority() {
    let arguments = [&LOCAL[..], &["--resp-linearizable", "id:", "--resp-allow", "scripts"]].concat();
    let mut peers = Metered::start("resp-local-majority", 3, &arguments).await;
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    assert_replies(&mut redis, &[("SET n 5", "+OK"), ("INCR n", ":6"), ("EXPIRE n 5000", ":1"), ("PERSIST n", ":1")]).await;
    assert_eq!(last_reply(&mut redis, "MULTI; INCR n; APPEND n 0; EXEC").await, "[:7 :2]");
    await_reply(&peers.addresses[0], "GET n", "70").await;
    assert_replies(&mut redis, &[("INCR n", ":71"), ("INCR id:n", ":1"), ("GET id:n", "1")]).await;

    await_reply(&peers.addresses[0], "GET n", "71").await;
    for peer in &mut peers.cluster.peers[1..] {
        peer.kill().await;
    }
    peers.cluster.linked().await;
    let scripts = ["INCR n", "EXPIRE n 5000", "PERSIST n", "SET lock 1 NX", "HINCRBY h f 1", "MULTI; GET n; EXEC", "WATCH n"];
    assert_unavailable(&mut redis, &scripts).await;
    assert_unavailable(&mut redis, &["GET id:n", "MGET n id:n", "SET id:n 1", "INCR id:n", "DEL id:n", "SADD id:s x"]).await;
    let reply = redis.call_args(&["EVAL", "return redis.call('GET', KEYS[1])", "1", "n"]).await;
    assert!(reply.starts_with("-UNAVAILABLE "), "{reply}");
    assert_replies(&mut redis, &[("UNWATCH", "+OK"), ("GET n", "71"), ("INCR count", ":1")]).await;
}

#[tokio::test]
async fn readonly_switches_only_the_reads_of_its_connection() {
    let mut peers = Metered::start("resp-readonly", 3, &[]).await;
    let (mut redis, mut other) = (Redis::connect(&peers.addresses[0]).await, Redis::connect(&peers.addresses[0]).await);
    assert_replies(&mut redis, &[("READONLY", "+OK"), ("SET a 1", "+OK"), ("AUTH default any", "+OK")]).await;
    assert_eq!([quorums(&mut redis).await, quorums(&mut other).await], ["1 quorum", "quorum quorum"]);
    until("the local replica", async || (redis.call("GET a").await == "1").then_some(())).await;
    for peer in &mut peers.cluster.peers[1..] {
        peer.kill().await;
    }
    peers.cluster.linked().await;
    assert_replies(&mut redis, &[("GET a", "1"), ("MGET a b", "[1 nil]"), ("TTL a", ":-1"), ("KEYS *", "[a]")]).await;
    assert_unavailable(&mut other, &["GET a"]).await;
    assert_unavailable(&mut redis, &["SET a 2", "SREM set x", "MULTI; GET a; EXEC", "READWRITE; GET a"]).await;
    assert_unavailable(&mut redis, &["READONLY; RESET; GET a"]).await;

    // Each command of a pipeline has the quorum that was in force when it was sent.
    let replies = redis.pipeline(&["GET a", "READONLY", "GET a", "READWRITE", "GET a"].map(String::from)).await;
    assert_eq!(Vec::from_iter(replies.iter().map(|reply| &reply[..1])), ["-", "+", "1", "+", "-"], "{replies:?}");
}

#[tokio::test]
async fn large_quorums_are_enforced() {
    let mut peers = Metered::start("resp-large-quorums", 3, &[]).await;
    let config = peers.cluster.folder.path().join("henge.toml");
    std::fs::write(&config, "resp-r = 'all'\nresp-w = 3").expect("a file");
    let [by_file, by_variables, _] = &mut peers.cluster.peers[..] else { unreachable!() };
    by_file.arguments.extend(["--config".to_string(), config.display().to_string()]);
    by_variables.wrapper = ["env", "HENGE_RESP_R=4", "HENGE_RESP_W=5"].map(String::from).into();
    for peer in [by_file, by_variables] {
        peer.stop().await;
        peer.start().await;
    }
    peers.cluster.linked().await;
    let (mut all, mut too_many) = (Redis::connect(&peers.addresses[0]).await, Redis::connect(&peers.addresses[1]).await);
    assert_eq!([quorums(&mut all).await, quorums(&mut too_many).await], ["all 3", "4 5"]);
    for (command, quorum) in [("GET a", "R=4"), ("SCAN 0", "R=4"), ("SET a 1", "W=5"), ("INCR a", "W=5")] {
        let reply = too_many.call(command).await;
        assert!(reply.starts_with(&format!("-ERR {quorum} cannot be met: a key has 3 replicas")), "{command}: {reply}");
    }
    assert_replies(&mut all, &[("INCR a", ":1"), ("MGET a b", "[1 nil]"), ("WAIT 2 0", ":1")]).await;
    peers.cluster.peers[2].kill().await;
    peers.cluster.linked().await;
    assert_unavailable(&mut all, &["GET a", "MGET a b", "SET a 2", "MSET a 2", "INCR a"]).await;
}

#[tokio::test]
async fn up_passes_the_quorums_to_its_peers() {
    let (folder, base_port) = (Folder::new("resp-quorums-up"), free_base_port(1));
    let (port, dir) = (base_port.to_string(), folder.path().join("data").display().to_string());
    let arguments = ["up", "--peers", "1", "--base-port", &port, "--dir", &dir, "--resp-r", "one", "--resp-w", "all"];
    let mut up = Process::start(folder.path(), "up", &arguments.map(String::from));
    until("the cluster", async || {
        assert!(up.exit_status().is_none(), "{}", up.stderr());
        up.stdout().contains("The cluster is formed").then_some(())
    })
    .await;
    assert_eq!(quorums(&mut Redis::connect(&format!("127.0.0.1:{}", base_port + 201)).await).await, "1 all");
    up.signal(Signal::TERM);
    up.wait().await;
}

#[tokio::test]
async fn wait_counts_owners_since_no_write_relies_on_a_fallback_node() {
    let mut cluster = Cluster::new("resp-wait", 5).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(&mut redis, &[("SET key 1", "+OK"), ("WAIT 1 0", ":1")]).await;

    for peer in &mut cluster.peers[3..] {
        peer.kill().await;
    }
    cluster.linked().await;

    // Both peers own some of these keys.
    let replies = redis.pipeline(&Vec::from_iter((0..200).map(|number| format!("SET key{number} 1")))).await;
    assert!(replies.iter().any(|reply| reply.starts_with("-UNAVAILABLE")), "{replies:?}");
    assert_replies(&mut redis, &[("WAIT 1 0", ":1")]).await;
}
