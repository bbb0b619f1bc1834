//! Failover through the Sentinel commands. `security/sentinel.rs` adds TLS and tokens.

use super::assert_replies;
use crate::harness::sentinel::Applications;
use crate::harness::{Cluster, Frontend, Peer, assert_contains};
use crate::resp_client::Redis;
use serde_json::json;

const GET_ADDRESS: &str = "SENTINEL get-master-addr-by-name orders";

fn peers(name: &str, count: usize) -> Cluster {
    Cluster::new(name, count).serving(&[Frontend::Resp]).flags(&["--sync", "never"])
}

fn host_and_port(peer: &Peer) -> String {
    peer.resp().replace(':', " ")
}

#[tokio::test]
async fn libraries_fail_over_when_their_peer_is_stopped_or_killed() {
    let mut cluster = peers("sentinel-libraries", 3).flags(&["--resp-master-names", "orders"]).form().await;
    let settings = json!({"name": "orders"});
    let [first, second, _] = &mut cluster.peers[..] else { unreachable!() };
    let Some(mut applications) = Applications::start(cluster.folder.path(), &[first, second], settings).await else { return };
    assert_eq!(applications.arrive_at(first).await, [""; 0]);
    applications.survive_stop(first, second).await;

    first.start().await;
    cluster.linked().await;
    let [first, second, _] = &mut cluster.peers[..] else { unreachable!() };
    applications.survive_kill(second, first).await;
    cluster.check_events();
}

#[tokio::test]
async fn libraries_skip_a_peer_without_a_cluster_and_leave_one_that_is_cut_off() {
    let mut cluster = peers("sentinel-cut-off", 2).form().await;

    // A cluster of its own stands in for the larger side of a cut.
    let mut others = peers("sentinel-cut-off-others", 2);
    others.peers[1].add_flags(&["--found"]);
    others.start().await;
    let [unformed, ready] = &others.peers[..] else { unreachable!() };

    let list = [unformed, &cluster.peers[0], ready];
    let Some(mut applications) = Applications::start(cluster.folder.path(), &list, json!({"name": "mymaster"})).await else {
        return;
    };
    assert_eq!(applications.arrive_at(&cluster.peers[0]).await, [""; 0]);

    cluster.peers[1].kill().await;
    applications.arrive_at(ready).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_peer_offers_itself_after_each_loss_until_it_is_on_the_smaller_side() {
    let mut cluster = peers("sentinel-losses", 5);
    cluster.peers[1].add_flags(&["--resp-advertise", "[::1]:6379"]);
    let mut cluster = cluster.form().await;
    let address = host_and_port(&cluster.peers[0]);

    // Jedis asks for its master, and subscribes on the same connection. Lettuce only subscribes.
    let mut named = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(named.call(GET_ADDRESS).await, format!("[{address}]"));
    assert_eq!(named.call("SUBSCRIBE +switch-master").await, "[subscribe +switch-master :1]");
    let mut unnamed = Redis::connect(cluster.peers[1].resp()).await;
    unnamed.resp3 = true;
    unnamed.call("HELLO 3").await;
    assert_replies(&mut unnamed, &[("PSUBSCRIBE *", ">[psubscribe * :1]"), ("GET a", "null")]).await;

    // After the second loss, every peer lacks some majorities.
    for lost in [4, 3] {
        cluster.peers[lost].kill().await;
        assert_eq!(named.next().await.unwrap(), format!("[message +switch-master orders {address} {address}]"));
        assert_eq!(unnamed.next().await.unwrap(), ">[pmessage * +switch-master mymaster ::1 6379 ::1 6379]");
    }

    cluster.peers[2].kill().await;
    assert_eq!(named.next().await, None);
    let mut later = Redis::connect(cluster.peers[0].resp()).await;
    assert_contains(&later.call(GET_ADDRESS).await, &["-UNAVAILABLE the peer is cut off", "try another peer"]);

    // Connections are closed only once, and only by a peer that has named itself.
    later.call("SUBSCRIBE +switch-master").await;
    assert_eq!(unnamed.call("PING").await, "+PONG");
    cluster.peers[2].start().await;
    assert_eq!(later.next().await.unwrap(), format!("[message +switch-master orders {address} {address}]"));
    cluster.check_events();
}

#[tokio::test]
async fn a_peer_with_small_quorums_names_itself_while_it_is_cut_off() {
    let mut cluster = peers("sentinel-small-quorums", 2).flags(&["--resp-r", "1", "--resp-w", "1"]).form().await;
    cluster.peers[1].kill().await;
    cluster.linked().await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call(GET_ADDRESS).await, format!("[{}]", host_and_port(&cluster.peers[0])));
}

#[tokio::test]
async fn commands_reply_as_sentinel_does_and_refuse_bad_input() {
    let cluster =
        peers("sentinel-commands", 1).flags(&["--resp-advertise", "localhost:6379", "--resp-master-names", "a,a"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let master = |name| {
        format!(
            "[name {name} ip localhost port 6379 flags master role-reported master num-slaves 0 num-other-sentinels 0 quorum 1]"
        )
    };
    assert_replies(
        &mut redis,
        &[
            (GET_ADDRESS, "[localhost 6379]"),
            ("SENTINEL MASTER été", &master("été")),
            ("SENTINEL MASTERS", &format!("[{} {}]", master("a"), master("mymaster"))),
            ("SENTINEL REPLICAS a", "[]"),
            ("SENTINEL SENTINELS a", "[]"),
            ("UNSUBSCRIBE", "[unsubscribe nil :0]"),
            ("SUBSCRIBE +switch-master +replica-reconf-done", "[subscribe +switch-master :1]"),
        ],
    )
    .await;
    assert_eq!(redis.next().await.unwrap(), "[subscribe +replica-reconf-done :2]");
    assert_contains(&redis.call("GET a").await, &["-ERR Can't execute 'get'"]);
    assert_replies(
        &mut redis,
        &[
            ("PING", "[pong ]"),
            ("PING x", "[pong x]"),
            ("PSUBSCRIBE [-+]sdown", "[psubscribe [-+]sdown :3]"),
            ("PUNSUBSCRIBE", "[punsubscribe [-+]sdown :2]"),
            ("UNSUBSCRIBE +switch-master", "[unsubscribe +switch-master :1]"),
            ("RESET", "+RESET"),
        ],
    )
    .await;

    for (command, expected) in [
        ("SENTINEL FAILOVER a", "-ERR unknown subcommand"),
        ("SENTINEL MASTER", "wrong number of arguments"),
        (&format!("SENTINEL MASTER {}", "a".repeat(257)), "at most 256 bytes"),
        ("PUBLISH +switch-master x", "only peers publish"),
        (&format!("PSUBSCRIBE * {}", "a".repeat(513)), "a pattern at most 512"),
        ("PING", "+PONG"),
        ("MULTI", "+OK"),
        ("SUBSCRIBE +switch-master", "not allowed inside a transaction"),
        ("EXEC", "-EXECABORT"),
    ] {
        assert_contains(&redis.call(command).await, &[expected]);
    }
    cluster.check_events();
}

#[tokio::test]
async fn unusable_addresses_and_names_are_refused_at_startup() {
    for (flag, value, reason) in [
        ("--resp-advertise", "0.0.0.0:7601", "wildcard"),
        ("--resp-advertise", "localhost", "the port is missing"),
        ("--resp-master-names", "my master", "without spaces"),
    ] {
        let (code, stderr) = peers("sentinel-flags", 1).flags(&[flag, value]).peers[0].run_until_exit().await;
        assert_eq!(code, Some(2), "{stderr}");
        assert_contains(&stderr, &[flag, reason]);
    }
}
