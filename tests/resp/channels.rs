//! Publish and subscribe, with clients at different peers.

use super::{assert_replies, info_number, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::{Redis, encoded};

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
