//! Expiry over RESP where timing matters, which the differential test avoids.

use super::{assert_replies, last_reply, serial};
use crate::harness::{Cluster, Frontend, until};
use crate::resp_client::Redis;
use henge::message::{PatchBody, TTL_ABSOLUTE, Update};
use std::time::UNIX_EPOCH;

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
async fn every_command_takes_a_distant_expiry_at_both_ports() {
    const END_OF_9999: u64 = 253_402_300_799;
    let cluster = serial::start("resp-expiry-distant", 3, &["--resp-allow", "scripts"]).await;
    let relative = [
        "SET k v EX #",
        "SET k v XX GET PX #000",
        "SETEX k # v; APPEND k w; SET k v KEEPTTL",
        "PSETEX k #000 v",
        "GETEX k EX #",
        "EXPIRE k #; INCR k",
        "PEXPIRE k #000 NX",
        "MULTI; SADD {k}s a; EXPIRE {k}s #; EXEC; SADD {k}s b; RENAME {k}s k",
        "EVAL redis.call('RESTORE',KEYS[1],ARGV[1],redis.call('DUMP',KEYS[1]),'REPLACE') 1 k #000",
    ];
    let absolute = ["SET k v EXAT #", "GETEX k PXAT #000", "EXPIREAT k #", "PEXPIREAT k #000 LT"];
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let started = now();

    for (frontend, latest) in [(Frontend::Resp, END_OF_9999), (Frontend::Serial, u64::MAX)] {
        let mut redis = Redis::connect(cluster.peers[0].address_of(frontend)).await;
        for seconds in [9_999_999_999_u64, 9_000_000_000_000_000] {
            let mut expiry_after = async |commands: &str| {
                let commands = format!("SET k 1; {}; EXPIRETIME k", commands.replace('#', &seconds.to_string()));
                last_reply(&mut redis, &commands).await[1..].parse::<u64>().expect(&commands)
            };

            for commands in absolute {
                assert_eq!(expiry_after(commands).await, seconds.min(latest), "{commands}");
            }
            for commands in relative {
                let expiry = expiry_after(commands).await;
                let expected = latest.min(started + seconds)..=latest.min(now() + seconds + 1);
                assert!(expected.contains(&expiry), "{commands}: {expiry} is not in {expected:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_backup_keeps_distant_expiries() {
    let cluster = serial::start("resp-expiry-backup", 1, &[]).await;
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    let mut serial = serial::connect(&cluster, 0).await;
    for redis in [&mut sharded, &mut serial] {
        assert_eq!(redis.call("SET k v PXAT 9223372036854775807").await, "+OK");
    }
    serial::run(&cluster, "backup $/backup", 0).await;
    for redis in [&mut sharded, &mut serial] {
        assert_eq!(redis.call("DEL k").await, ":1");
    }

    serial::run(&cluster, "restore $/backup", 0).await;
    assert_eq!(sharded.call("PEXPIRETIME k").await, ":253402300799000");
    assert_eq!(serial.call("PEXPIRETIME k").await, ":9223372036854775807");
}
