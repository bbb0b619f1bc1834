//! Keyspace notifications of the serial port.

use super::servers::Servers;
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::Redis;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// Commands that make every kind of change, and some that change nothing.
const COMMANDS: &str = "SET s 1; SET s 2 EX 999; SET s 3 NX; INCR s; INCRBYFLOAT s 0.5; APPEND s 0; SETRANGE s 0 9; SETBIT s 7 0; \
    GETSET s 1; EXPIRE s 999; GETEX s PERSIST; PERSIST s; RENAME s t; COPY t u; GETDEL t; DEL t u; MSET a 1 b 2; EXPIRE a 0; \
    BITOP NOT a b; PFADD p x; PFADD p x; HSET h f 1 g 2; HSETNX h f 2; HINCRBY h f 1; HDEL h f; HDEL h g; \
    SADD x 1 2; SADD x 1; SMOVE x y 1; SUNIONSTORE u x y; SINTERSTORE u x y; SPOP x; SREM y 1; \
    ZADD z 1 a 2 b 3 c; ZADD z 1 a; ZINCRBY z 1 a; ZRANGESTORE w z 0 0; ZUNIONSTORE w 1 z; ZPOPMAX z; ZREM z a; \
    ZREMRANGEBYSCORE z 0 9; RPUSH l 1 2 3 4; LPUSH l 0; LSET l 0 5; LINSERT l AFTER 5 6; LREM l 1 6; LTRIM l 1 -1; RPOP l; \
    LMOVE l m LEFT RIGHT; LPOP l 9; XADD e 1 f v; XADD e MAXLEN 1 2 f v; XGROUP CREATE e g 0; XREADGROUP GROUP g c STREAMS e >; \
    XACK e g 2; XDEL e 2; XGROUP DESTROY e g; MULTI; INCR n; DEL n; EXEC; EVAL redis.call('SADD','q',1) 0; \
    SET k 1 EX 999; SET k 2 KEEPTTL; COPY k q REPLACE; LTRIM m 0 -1; LTRIM none 0 -1; BITFIELD f SET u8 0 0; \
    BITFIELD f SET u8 0 0; BITFIELD f SET u8 0 1 SET u8 0 0; BITFIELD f SET u8 800 1 INCRBY u8 0 1; SET end 1";

/// The payloads and channels of the messages up to the one with this payload.
async fn messages_until(subscriber: &mut Redis, last: &str) -> Vec<String> {
    let mut messages = Vec::new();
    loop {
        let message = subscriber.next().await.expect("the subscriber stays connected");
        messages.push(message.trim_end_matches(']').splitn(3, ' ').last().unwrap().to_string());
        if message.ends_with(&format!(" {last}]")) {
            return messages;
        }
    }
}

#[tokio::test]
async fn the_events_are_those_of_redis() {
    let Some(servers) = Servers::start("notifications-events").await else { return };
    let mut events = Vec::new();
    for address in [&format!("127.0.0.1:{}", servers.port), servers.cluster.peers[0].address_of(Frontend::Serial)] {
        let (mut client, mut subscriber) = (Redis::connect(address).await, Redis::connect(address).await);
        let configuration = [
            ("CONFIG SET notify-keyspace-events KEA", "+OK"),
            ("CONFIG GET notify-keyspace-events", "[notify-keyspace-events AKE]"),
            ("CONFIG SET notify-keyspace-events KEAn", "+OK"),
            ("SELECT 3", "+OK"),
        ];
        assert_replies(&mut client, &configuration).await;

        subscriber.call("PSUBSCRIBE __key*").await;
        last_reply(&mut client, COMMANDS).await;
        events.push(messages_until(&mut subscriber, "end").await.join("\n"));
    }
    assert_eq!(events[1], events[0]);
}

#[tokio::test]
async fn each_peer_reports_an_expiry_once_and_only_to_those_who_may_read_the_key() {
    let cluster = Cluster::new("notifications-peers", 3).serving(&[Frontend::Resp, Frontend::Serial]);
    let cluster = cluster.form_with(&["--replicas", "3", "--partitions", "16"]).await;
    let connect = |peer: usize| Redis::connect(cluster.peers[peer].address_of(Frontend::Serial));
    let [mut client, mut all, mut limited] = [connect(0).await, connect(1).await, connect(2).await];

    let refusal = Redis::connect(cluster.peers[0].resp()).await.call("CONFIG SET notify-keyspace-events Ex").await;
    assert_contains(&refusal, &["serial port"]);
    assert_eq!(client.call("CONFIG SET notify-keyspace-events E$x").await, "+OK");

    let create = ["token", "create", "app", "--rights", "write", "--prefix", "app:", "--peer", &cluster.peers[2].address];
    assert_eq!(limited.call(&format!("AUTH {}", henge(&create).await.stdout.trim())).await, "+OK");
    assert_contains(&limited.call("CONFIG SET notify-keyspace-events KEA").await, &["-NOPERM"]);
    for subscriber in [&mut all, &mut limited] {
        subscriber.call("PSUBSCRIBE __keyevent@*").await;
    }

    last_reply(&mut client, "SELECT 1; SET app:other 1; SELECT 0").await;
    assert_eq!(messages_until(&mut all, "app:other").await, ["__keyevent@1__:set app:other"]);
    last_reply(&mut client, "SET secret 1; SET app:session 1 PX 50").await;
    let expected = ["__keyevent@0__:set secret", "__keyevent@0__:set app:session", "__keyevent@0__:expired app:session"];
    for (subscriber, expected) in [(&mut all, &expected[..]), (&mut limited, &expected[1..])] {
        assert_eq!(
            [messages_until(subscriber, "app:session").await, messages_until(subscriber, "app:session").await].concat(),
            expected
        );
    }

    client.call("SET app:end 1").await;
    assert_eq!(messages_until(&mut all, "app:end").await, ["__keyevent@0__:set app:end"]);
}

#[tokio::test]
async fn a_job_that_returns_and_a_request_with_many_changes_have_their_events() {
    let Some(servers) = Servers::start("notifications-returns").await else { return };
    let [mut client, mut subscriber] = [servers.connect(Frontend::Serial).await, servers.connect(Frontend::Serial).await];
    last_reply(&mut client, "SADD jobs a; CONFIG SET notify-keyspace-events KEA").await;
    subscriber.call("PSUBSCRIBE *:jobs").await;

    let mut worker = TcpStream::connect(servers.cluster.peers[0].address_of(Frontend::Serial)).await.unwrap();
    worker.write_all(b"SPOP jobs\r\n").await.unwrap();
    worker.peek(&mut [0]).await.unwrap();
    drop(worker);
    assert_eq!(
        messages_until(&mut subscriber, "sadd").await,
        ["spop", "del", "sadd"].map(|name| format!("__keyspace@0__:jobs {name}"))
    );

    let pairs = Vec::from_iter((0..60_000).map(|number| format!("{number} v"))).join(" ");
    last_reply(&mut client, &format!("MULTI; DEL jobs; MSET {pairs}; DEL {}; EXEC", pairs.replace(" v", ""))).await;
    messages_until(&mut subscriber, "del").await;
    client.call("SADD jobs b").await;
    assert_eq!(messages_until(&mut subscriber, "sadd").await, ["__keyspace@0__:jobs sadd"]);
}
