//! Failover through the Sentinel commands. `security/sentinel.rs` adds TLS and tokens, and `sentinel_serial.rs` has
//! the serial port's choice of one master.

use super::assert_replies;
use crate::harness::sentinel::Applications;
use crate::harness::{Cluster, Frontend, Peer, assert_contains, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use serde_json::json;

const GET_ADDRESS: &str = "SENTINEL get-master-addr-by-name orders";

fn peers(name: &str, count: usize) -> Cluster {
    Cluster::new(name, count).serving(&[Frontend::Resp]).flags(&["--sync", "never"])
}

fn host_and_port(peer: &Peer) -> String {
    peer.resp().replace(':', " ")
}

/// `None` if the peer closes the connection instead.
async fn try_call(redis: &mut Redis, command: &str) -> Option<String> {
    redis.send(format!("{command}\r\n").as_bytes()).await;
    redis.next().await
}

async fn connect_as_lettuce(peer: &Peer) -> Option<Redis> {
    let mut redis = Redis::connect(peer.resp()).await;
    try_call(&mut redis, "CLIENT SETINFO lib-name Lettuce(spring-data-redis)").await.map(|_| redis)
}

/// Waits until `peer` lists `count` other sentinels, and returns its reply.
async fn sentinels_of(peer: &Peer, count: usize) -> String {
    until("the other sentinels are known", async || {
        let reply = Redis::connect(peer.resp()).await.call("SENTINEL SENTINELS orders").await;
        (reply.matches("flags sentinel").count() == count).then_some(reply)
    })
    .await
}

/// Waits until a peer that has had Sentinel clients has closed their connections.
async fn wait_until_cut_off(peer: &Peer) {
    until("the peer is cut off", async || peer.stderr().contains("closing the Redis connections").then_some(())).await;
}

/// The index of the peer whose address is in a reply to `GET_ADDRESS`.
#[track_caller]
fn named_in(reply: &str, peers: &[Peer]) -> usize {
    peers.iter().position(|peer| reply == format!("[{}]", host_and_port(peer))).expect(reply)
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
async fn node_redis_fails_over_to_a_peer_that_it_has_learned_of() {
    let mut cluster = peers("sentinel-node-redis", 3).form().await;
    let mut unformed = peers("sentinel-node-redis-unformed", 1);
    unformed.start().await;

    let listed = sentinels_of(&cluster.peers[0], 2).await;
    let [first, others @ ..] = &mut cluster.peers[..] else { unreachable!() };
    let next = others.iter().min_by_key(|peer| listed.find(&peer.resp().replace(':', " port ")).expect(&listed)).unwrap();

    let Some(mut applications) = Applications::start_node_redis(cluster.folder.path(), &[&unformed.peers[0], first]) else {
        return;
    };
    assert_eq!(applications.arrive_at(first).await, [""; 0]);
    applications.survive_kill(first, next).await;

    let listed = sentinels_of(next, 1).await;
    let lost = listed.split("[name").find(|sentinel| sentinel.contains(&first.resp().replace(':', " port "))).expect(&listed);
    assert_contains(lost, &["flags s_down,sentinel"]);
    cluster.check_events();
}

#[tokio::test]
async fn a_peer_that_is_cut_off_names_one_across_the_cut_which_later_moves_the_client_too() {
    let mut cluster = peers("sentinel-referral", 3).form().await;
    sentinels_of(&cluster.peers[0], 2).await;
    cluster.peers[1..].iter_mut().for_each(|peer| peer.signal(Signal::STOP));
    wait_until_cut_off(&cluster.peers[0]).await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let named = named_in(&redis.call(GET_ADDRESS).await, &cluster.peers);
    assert_ne!(named, 0);

    // The named peer has never had a Sentinel command. The link that serves this write has first carried the referral.
    cluster.peers[1..].iter_mut().for_each(|peer| peer.signal(Signal::CONT));
    cluster.linked().await;
    cluster.peers[3 - named].kill().await;
    cluster.linked().await;
    let mut referred = Redis::connect(cluster.peers[named].resp()).await;
    assert_eq!(referred.call("SET a 1").await, "+OK");

    cluster.peers[0].kill().await;
    assert_eq!(referred.next().await, None);
    cluster.check_events();
}

#[tokio::test]
async fn lettuce_is_never_left_waiting_at_a_peer_that_is_not_ready() {
    let mut unformed = peers("sentinel-lettuce-unformed", 1);
    unformed.start().await;
    assert!(connect_as_lettuce(&unformed.peers[0]).await.is_none());

    let mut cluster = peers("sentinel-lettuce", 2).form().await;
    sentinels_of(&cluster.peers[0], 1).await;
    cluster.peers[1].kill().await;
    wait_until_cut_off(&cluster.peers[0]).await;

    // Other clients can ask the next peer, which is better than a guess.
    let mut other = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(try_call(&mut other, GET_ADDRESS).await, None);

    let mut lettuce = connect_as_lettuce(&cluster.peers[0]).await.unwrap();
    assert_eq!(named_in(&lettuce.call(GET_ADDRESS).await, &cluster.peers), 1);
    assert_contains(&lettuce.call("SENTINEL MASTER orders").await, &[&cluster.peers[1].resp().replace(':', " port ")]);
    cluster.check_events();
}

/// Redisson asks a random sentinel every second, and reconnects if the answer differs from the last one.
#[tokio::test]
async fn a_client_that_polls_all_peers_gets_one_master() {
    let mut cluster = peers("sentinel-polling", 3).form().await;
    let mut connections = Vec::new();
    for (index, peer) in cluster.peers.iter().enumerate() {
        sentinels_of(peer, 2).await;
        let mut redis = Redis::connect(peer.resp()).await;
        for _ in 0..2 {
            assert_eq!(named_in(&redis.call(GET_ADDRESS).await, &cluster.peers), index);
            redis.call("SENTINEL SENTINELS orders").await;
        }
        connections.push(redis);
    }

    let master = named_in(&connections[0].call(GET_ADDRESS).await, &cluster.peers);
    for redis in &mut connections {
        assert_eq!(named_in(&redis.call(GET_ADDRESS).await, &cluster.peers), master);
    }

    cluster.peers[master].kill().await;
    cluster.linked().await;
    connections.remove(master);
    let next = named_in(&connections[0].call(GET_ADDRESS).await, &cluster.peers);
    assert_ne!(next, master);
    assert_eq!(named_in(&connections[1].call(GET_ADDRESS).await, &cluster.peers), next);
    cluster.check_events();
}

/// The handshakes are those of StackExchange.Redis with a sentinel, and with its master.
#[tokio::test]
async fn a_connection_that_begins_with_sentinel_is_in_sentinel_mode() {
    let cluster = peers("sentinel-mode", 1).form().await;
    for (handshake, mode) in [
        (&["AUTH default x", "HELLO 2", "SENTINEL MASTERS", "INFO replication"][..], "sentinel"),
        (&["HELLO 2", "CLIENT SETNAME a", "CONFIG GET databases", "SENTINEL MASTERS"], "standalone"),
        (&["SENTINEL MASTERS", "RESET"], "standalone"),
    ] {
        let mut redis = Redis::connect(cluster.peers[0].resp()).await;
        for command in handshake {
            redis.call(command).await;
        }
        assert_contains(&redis.call("INFO server").await, &[&format!("redis_mode:{mode}")]);
        assert_contains(&redis.call("HELLO").await, &[&format!("mode {mode}")]);
    }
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
    assert_contains(&later.call("SENTINEL MASTER orders").await, &["-UNAVAILABLE the peer is cut off", "try another peer"]);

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
