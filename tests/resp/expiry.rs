//! Expiry over RESP where timing matters, which the differential test avoids.

use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, until};
use crate::resp_client::Redis;
use henge::message::{PatchBody, TTL_ABSOLUTE, Update};

#[tokio::test]
async fn pipelined_expiry_is_exact_and_expired_keys_are_absent() {
    let cluster = Cluster::new("resp-expiry", 4).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let script = [
        ("SET # v EXAT 1", "+OK"),
        ("GET #", "nil"),
        ("SET # v PXAT 4000000000123", "+OK"),
        ("SET # w KEEPTTL", "+OK"),
        ("PEXPIRETIME #", ":4000000000123"),
        ("EXPIRE # 0", ":1"),
        ("GET #", "nil"),
    ];
    let commands: Vec<String> =
        (0..500).flat_map(|key| script.map(|(command, _)| command.replace('#', &key.to_string()))).collect();
    for replies in redis.pipeline(&commands).await.chunks(script.len()) {
        assert_eq!(replies, script.map(|(_, reply)| reply));
    }
    // Applications redeem a one-time token by the count that DEL returns.
    assert_eq!(redis.call("SET token v PX 1").await, "+OK");
    until("the token expires", async || (redis.call("EXISTS token").await == ":0").then_some(())).await;
    assert_eq!(redis.call("DEL token").await, ":0");
    cluster.check_events();
}

#[tokio::test]
async fn a_key_expires_with_the_last_of_its_members() {
    let cluster = Cluster::new("resp-key-expiry", 4).serving(&[Frontend::Resp]).form().await;
    let client = cluster.client().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let add_brief = async |key: &str, is_set: bool| {
        let patch = match is_set {
            true => PatchBody::Elements { path: String::new(), add: vec!["brief".into()], remove: Vec::new() },
            false => PatchBody::Set { path: "brief".into(), json: r#""1""#.into() },
        };
        let update = Update { ttl_ms: TTL_ABSOLUTE | 3_000_000_000_000, ..Update::of(key.to_string().into(), patch) };
        client.update(update).await.unwrap();
    };
    let expiry_of = async |key: &str, path: &str| {
        let read = client.get(henge::message::Get { path: path.into(), ..crate::harness::get(key) }).await;
        crate::harness::values::found(read).expiry_ms
    };
    // Of a large collection, only a sample is read.
    for (size, is_set, end) in
        [1, 500].into_iter().flat_map(|size| [(size, true, -1), (size, false, -1), (size, false, 4_000_000_000_i64)])
    {
        let (key, add, value) =
            (format!("k{size}{is_set}{end}"), if is_set { "SADD" } else { "HSET" }, if is_set { "" } else { " v" });
        let members: String = (0..size).map(|number| format!(" member-{number:09}{value}")).collect();
        redis.call(&format!("{add} {key}{members}")).await;
        if end > 0 {
            redis.call(&format!("EXPIREAT {key} {end}")).await;
        }
        add_brief(&key, is_set).await;
        assert_eq!(redis.call(&format!("EXPIRETIME {key}")).await, format!(":{end}"));
        assert_eq!(redis.call(&format!("{add} {key} plain{value}")).await, ":1");
        let block = format!("MULTI; {add} {key} queued{value}; EXPIRETIME {key}; EXEC");
        assert_eq!(last_reply(&mut redis, &block).await, format!("[:1 :{end}]"));
        for member in ["plain", "queued"] {
            assert_eq!(expiry_of(&key, member).await, end.max(0) as u64 * 1_000, "{key} {member}");
        }
        assert_eq!(expiry_of(&key, "").await, 3_000_000_000_000, "a native read reports the first expiry");
        assert_eq!(redis.call(&format!("EXPIREAT {key} 3500000000 GT")).await, ":0");
        assert_eq!(redis.call(&format!("PERSIST {key}")).await, if end > 0 { ":1" } else { ":0" });
        assert_eq!(expiry_of(&key, "").await, 0);
    }
    for script in [
        "SET # v KEEPTTL",
        "SET # v XX KEEPTTL",
        "MULTI; SET # v KEEPTTL; EXEC",
        "MULTI; PERSIST #; EXEC",
        "MULTI; HDEL # name; PERSIST #; EXEC",
        "MULTI; HDEL # name; HSET # name b; HDEL # brief; EXEC",
    ] {
        assert_replies(&mut redis, &[("HSET h name a", ":1")]).await;
        add_brief("h", false).await;
        last_reply(&mut redis, &script.replace('#', "h")).await;
        assert_eq!(expiry_of("h", "").await, 0, "{script}");
        redis.call("DEL h").await;
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_ttl_beyond_the_limit_is_refused_only_for_a_key_that_exists() {
    let cluster = Cluster::new("resp-expiry-limit", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    for command in ["EXPIRE k 1000000000000", "EXPIREAT k 1000000000000"] {
        assert_eq!(last_reply(&mut redis, &format!("DEL k; {command}")).await, ":0");
        assert_eq!(last_reply(&mut redis, &format!("MULTI; {command}; EXEC")).await, "[:0]");

        // The later time must not hide the error.
        let replies = redis.pipeline(&["SET k v", command, "EXPIRE k 5000"].map(String::from)).await;
        assert!(replies[1].starts_with("-ERR a TTL must be at most") && replies[2] == ":1", "{replies:?}");
        assert_eq!(last_reply(&mut redis, &format!("MULTI; {command}; EXEC")).await, replies[1]);
    }
}
