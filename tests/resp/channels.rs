//! Publish and subscribe, with clients at different peers.

use super::{assert_replies, info_number, last_reply};
#[cfg(target_os = "linux")]
use crate::harness::budget::Budget;
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::{Redis, encoded};
use rustix::process::Signal;

async fn start(name: &str) -> (Cluster, [Redis; 3]) {
    let cluster = Cluster::new(name, 3).serving(&[Frontend::Resp]).flags(&["--resp-allow", "scripts"]).form().await;
    let connect = |peer: usize| Redis::connect(cluster.peers[peer].resp());
    let clients = [connect(0).await, connect(1).await, connect(2).await];
    (cluster, clients)
}

#[tokio::test]
async fn messages_reach_other_peers_in_order_and_counts_cover_the_cluster() {
    let (cluster, [mut publisher, mut plain, mut resp3]) = start("resp-channels").await;
    assert_eq!(plain.call("SUBSCRIBE news").await, "[subscribe news :1]");
    resp3.resp3 = true;
    assert_eq!(last_reply(&mut resp3, "HELLO 3; SELECT 3; PSUBSCRIBE n*").await, ">[psubscribe n* :1]");
    assert_replies(
        &mut publisher,
        &[("PUBSUB NUMSUB news x", "[news :1 x :0]"), ("PUBSUB NUMPAT", ":1"), ("PUBSUB CHANNELS", "[news]")],
    )
    .await;

    let publish = |number: usize| match number % 50 {
        0 | 1 => format!("EVAL redis.call('INCR',KEYS[1]);return(redis.call('PUBLISH','news',{number})) 1 key{number}"),
        _ => format!("PUBLISH news {number}"),
    };
    assert_eq!(publisher.pipeline(&Vec::from_iter((0..1_000).map(publish))).await, [":2"; 1_000]);
    assert_eq!(last_reply(&mut publisher, "WATCH a; INCR a; MULTI; PUBLISH news never; EXEC").await, "nil");
    assert_eq!(last_reply(&mut publisher, "MULTI; INCR a; PUBLISH news 1000; EXEC").await, "[:2 :2]");

    plain.send(&encoded(&["UNSUBSCRIBE"])).await;
    for number in 0..=1_000 {
        assert_eq!(resp3.next().await.unwrap(), format!(">[pmessage n* news {number}]"));
    }
    // The last messages may still have been on their way, but none follows the confirmation.
    for number in 0.. {
        match plain.next().await.unwrap() {
            confirmation if confirmation == "[unsubscribe news :0]" => break,
            message => assert_eq!(message, format!("[message news {number}]")),
        }
    }
    assert_replies(&mut plain, &[("PUBLISH news x", ":1"), ("GET a", "2")]).await;

    drop(resp3);
    until("the subscription ends with its connection", async || (publisher.call("PUBLISH news x").await == ":0").then_some(()))
        .await;
    cluster.check_events();
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_is_dropped_and_the_others_lose_nothing() {
    let (cluster, [mut publisher, mut slow, _]) = start("resp-channels-slow").await;
    let mut fast = Redis::connect(cluster.peers[1].resp()).await;
    for subscriber in [&mut slow, &mut fast] {
        subscriber.call("SUBSCRIBE news").await;
    }

    let payload = "x".repeat(500_000);
    for _ in 0..120 {
        publisher.call_args(&["PUBLISH", "news", &payload]).await;
        assert!(fast.next().await.unwrap() == format!("[message news {payload}]"));
    }

    until("the slow one is gone", async || (publisher.call("PUBSUB NUMSUB news").await == "[news :1]").then_some(())).await;
    assert_eq!(info_number(&mut Redis::connect(cluster.peers[1].resp()).await, "pubsub_clients").await, 1);
}

#[tokio::test]
async fn a_token_sees_only_the_channels_under_its_prefixes() {
    let (cluster, [mut limited, mut publisher, mut other]) = start("resp-channels-tokens").await;
    let token =
        henge(&["token", "create", "app", "--rights", "write", "--prefix", "a:", "--peer", &cluster.peers[0].address]).await;
    limited.call(&format!("AUTH {}", token.stdout.trim())).await;
    other.call("SUBSCRIBE b:1").await;

    for command in ["PUBLISH b:1 x", "SUBSCRIBE a:1 b:1", "PSUBSCRIBE b*", "EVAL return(redis.call('PUBLISH','b:1','x')) 0"] {
        assert_contains(&limited.call(command).await, &["-NOPERM"]);
    }
    assert_replies(&mut limited, &[("PUBSUB CHANNELS", "[]"), ("PSUBSCRIBE *", "[psubscribe * :1]")]).await;

    last_reply(&mut publisher, "PUBLISH b:1 secret; PUBLISH a:1 open").await;
    assert_eq!(limited.next().await.unwrap(), "[pmessage * a:1 open]");
}

async fn limited_client(cluster: &Cluster, peer: usize, name: &str, limits: &[&str]) -> Redis {
    let create = ["token", "create", name, "--rights", "write", "--peer", &cluster.peers[peer].address];
    let token = henge(&[&create, limits].concat()).await;

    let mut redis = Redis::connect(cluster.peers[peer].resp()).await;
    assert_eq!(redis.call(&format!("AUTH {}", token.stdout.trim())).await, "+OK");
    redis
}

#[tokio::test]
async fn a_message_reaches_only_the_tokens_of_its_database() {
    let cluster = Cluster::new("resp-channels-databases", 2).serving(&[Frontend::Resp, Frontend::Serial]).form().await;
    let mut tokens = Vec::new();
    for (name, database) in [("one", "1"), ("two", "2")] {
        let create = ["token", "create", name, "--rights", "write", "--db", database, "--peer", &cluster.peers[0].address];
        tokens.push(henge(&create).await.stdout);
    }
    let connect = async |address: &str, token: &str| {
        let mut redis = Redis::connect(address).await;
        assert_eq!(redis.call(&format!("AUTH {}", token.trim())).await, "+OK");
        redis
    };

    let mut subscribers = Vec::new();
    for peer in &cluster.peers {
        for token in &tokens {
            let mut redis = connect(peer.resp(), token).await;
            last_reply(&mut redis, "SUBSCRIBE news; SSUBSCRIBE news").await;
            subscribers.push(redis);
        }
    }

    let large = "x".repeat(3 << 20);
    for address in [cluster.peers[0].resp(), cluster.peers[0].address_of(Frontend::Serial)] {
        let mut second = connect(address, &tokens[1]).await;
        for (commands, kind, payload) in [
            ("PUBLISH news unselected", "message", "unselected"),
            ("SELECT 1; PUBLISH news intruding", "message", "intruding"),
            ("SELECT 2; SPUBLISH news shard", "smessage", "shard"),
            ("MULTI; PUBLISH news block; EXEC", "message", "block"),
            ("EVAL return(redis.call('PUBLISH','news','script')) 0", "message", "script"),
            (&format!("PUBLISH news {large}"), "message", &large),
        ] {
            last_reply(&mut second, commands).await;
            for redis in subscribers.iter_mut().skip(1).step_by(2) {
                assert!(redis.next().await.unwrap() == format!("[{kind} news {payload}]"), "{commands:.60}");
            }
        }
    }

    // Any earlier message would come first.
    last_reply(&mut Redis::connect(cluster.peers[0].resp()).await, "SELECT 1; PUBLISH news own").await;
    for redis in subscribers.iter_mut().step_by(2) {
        assert_eq!(redis.next().await.unwrap(), "[message news own]");
    }
}

#[tokio::test]
async fn a_tenant_cannot_speak_for_sentinel_or_the_server() {
    let (cluster, [mut unlimited, mut victim, _]) = start("resp-channels-reserved").await;
    let mut tenant = limited_client(&cluster, 0, "tenant", &["--db", "3"]).await;
    victim.call("PSUBSCRIBE *").await;

    let forms = |channel: &str| {
        [
            format!("PUBLISH {channel} x"),
            format!("MULTI; PUBLISH {channel} x; EXEC"),
            format!("EVAL return(redis.call('PUBLISH','{channel}','x')) 0"),
        ]
    };
    for channel in ["+reboot", "+slave", "-sdown", "+sentinel", "+switch-master", "switch-master", "+tilt", "__sentinel__:hello"] {
        for commands in forms(channel) {
            assert_contains(&last_reply(&mut tenant, &commands).await, &["only peers publish"]);
            assert_contains(&last_reply(&mut unlimited, &commands).await, &["only peers publish"]);
        }
    }
    for channel in ["__keyevent@0__:expired", "__keyspace@0__:k", "__redis__:invalidate", "AzureRedisEvents"] {
        for (commands, error) in forms(channel).iter().zip(["-NOPERM", "-EXECABORT", "-NOPERM"]) {
            assert_contains(&last_reply(&mut tenant, commands).await, &[error]);
        }
    }

    for channel in ["reboot", "+15550100"] {
        assert_eq!(tenant.call(&format!("PUBLISH {channel} x")).await, ":1");
        assert_eq!(victim.next().await.unwrap(), format!("[pmessage * {channel} x]"));
    }
    assert_eq!(unlimited.call("PUBLISH __keyevent@0__:del k").await, ":1");
    assert_eq!(victim.next().await.unwrap(), "[pmessage * __keyevent@0__:del k]");
}

/// Subscribes to patterns in one command, and reads their confirmations.
async fn subscribe_all(redis: &mut Redis, patterns: impl Iterator<Item = String>) {
    let patterns = Vec::from_iter(patterns);
    redis.send(&encoded(&Vec::from_iter(["PSUBSCRIBE"].into_iter().chain(patterns.iter().map(String::as_str))))).await;
    for pattern in &patterns {
        assert_contains(&redis.next().await.unwrap(), &["[psubscribe", pattern]);
    }
}

#[tokio::test]
async fn a_pattern_is_not_matched_against_channels_that_its_token_may_not_hear() {
    let (cluster, [mut near, mut far, _]) = start("resp-channels-narrowed").await;
    let mut tenant = limited_client(&cluster, 0, "tenant", &["--prefix", "a:", "--prefix", "a:x", "--prefix", "[b]"]).await;
    subscribe_all(&mut tenant, ["*", "[-+]sdown", "a:*", "[b]*"].map(String::from).into_iter()).await;

    let mut greedy = limited_client(&cluster, 0, "greedy", &["--prefix", "g:"]).await;
    subscribe_all(&mut greedy, (0..100).map(|number| format!("*[+{number:05}]?down"))).await;

    for publisher in [&mut near, &mut far] {
        // The count shows which patterns the core has tested.
        let counts = [("PUBLISH c:+sdown x", ":0"), ("PUBLISH b x", ":0"), ("PUBLISH a:x 1", ":2"), ("PUBLISH [b] 2", ":1")];
        assert_replies(publisher, &counts).await;
        for message in ["[pmessage a:* a:x 1]", "[pmessage * a:x 1]", "[pmessage * [b] 2]"] {
            assert_eq!(tenant.next().await.unwrap(), message);
        }

        last_reply(publisher, "PUBLISH g:up x; PUBLISH g:+sdown y").await;
        for number in 0..100 {
            assert_eq!(greedy.next().await.unwrap(), format!("[pmessage *[+{number:05}]?down g:+sdown y]"));
        }
    }

    assert_eq!(tenant.call("PUNSUBSCRIBE *").await, "[punsubscribe * :3]");
    assert_replies(&mut far, &[("PUBLISH [b] x", ":0"), ("PUBLISH a:x 3", ":1")]).await;
    assert_eq!(tenant.next().await.unwrap(), "[pmessage a:* a:x 3]");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn messages_that_many_patterns_match_stay_within_the_memory_budget() {
    let budget = Budget::form("resp-channels-patterns", 2, &[]).await;
    let mut greedy = budget.redis().await;
    subscribe_all(&mut greedy, (0..2_000).map(|number| format!("[n{number}]ews"))).await;
    let mut reader = budget.redis().await;
    reader.call("SUBSCRIBE news").await;

    let block = format!("MULTI; {}EXEC", "PUBLISH news x; ".repeat(500));
    let load = async {
        for peer in &budget.cluster.peers {
            assert_eq!(last_reply(&mut Redis::connect(peer.resp()).await, &block).await.matches(":2001").count(), 500);
            for _ in 0..500 {
                assert_eq!(reader.next().await.unwrap(), "[message news x]");
            }
        }

        // It leaves with two million messages waiting, and gets none of them after its confirmations.
        greedy.send(&[encoded(&["PUNSUBSCRIBE"]), encoded(&["PING"])].concat()).await;
        while greedy.next().await.unwrap().starts_with("[pmessage") {}
        for _ in 1..2_000 {
            assert_contains(&greedy.next().await.unwrap(), &["[punsubscribe"]);
        }
        assert_eq!(greedy.next().await.unwrap(), "+PONG");
    };
    budget.run(load).await.assert_interleaved();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn subscribers_that_do_not_read_share_one_copy_of_a_large_message() {
    let budget = Budget::form("resp-channels-copies", 1, &[]).await;
    let mut subscribers = Vec::new();
    for _ in 0..300 {
        let mut subscriber = budget.redis().await;
        subscriber.call("SUBSCRIBE news").await;
        subscribers.push(subscriber);
    }

    let payloads = ["1", "2", "3", "4", "5", "6"].map(|digit| digit.repeat(1_000_000));
    let mut publisher = budget.redis().await;
    let load = async {
        for payload in &payloads {
            assert_eq!(publisher.call_args(&["PUBLISH", "news", payload]).await, ":300");
        }
        for payload in &payloads {
            assert!(subscribers[0].next().await.unwrap() == format!("[message news {payload}]"));
        }
        assert!(info_number(&mut publisher, "used_memory_buffers").await < 1 << 20);
    };
    budget.run(load).await;
}

#[tokio::test]
async fn a_subscriber_may_pause_for_longer_than_other_clients() {
    let cluster = Cluster::new("resp-channels-pause", 1).serving(&[Frontend::Resp]).form().await;
    let connect = || Redis::connect(cluster.peers[0].resp());
    let mut subscriber = connect().await;
    subscriber.call("SUBSCRIBE news").await;

    let payload = "x".repeat(10_000);
    let mut publisher = connect().await;
    for _ in 0..1_000 {
        publisher.call_args(&["PUBLISH", "news", &payload]).await;
    }

    // This client stops reading later than the subscriber did.
    let mut other = connect().await;
    other.call_args(&["SET", "large", &payload.repeat(50)]).await;
    other.send(&encoded(&["GET", "large"]).repeat(40)).await;
    until("the other client is closed", async || (info_number(&mut publisher, "connected_clients").await < 3).then_some(())).await;

    for _ in 0..1_000 {
        assert!(subscriber.next().await.unwrap() == format!("[message news {payload}]"));
    }
}

#[tokio::test]
async fn a_subscriber_that_has_missed_a_message_is_disconnected_and_the_others_stay() {
    let (mut cluster, [mut publisher, mut missing, _]) = start("resp-channels-gap").await;
    let mut other = Redis::connect(cluster.peers[1].resp()).await;
    missing.call("SUBSCRIBE news").await;
    other.call("SUBSCRIBE weather").await;

    cluster.peers[1].signal(Signal::STOP);
    let payload = "x".repeat(1_000_000);
    until("a message is skipped", async || (publisher.call_args(&["PUBLISH", "news", &payload]).await == ":0").then_some(())).await;
    cluster.peers[1].signal(Signal::CONT);

    missing.skip_to_end().await;
    until("messages flow again", async || (publisher.call("PUBLISH weather sun").await == ":1").then_some(())).await;
    assert_eq!(other.next().await.unwrap(), "[message weather sun]");
}
