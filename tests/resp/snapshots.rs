//! Moving in from a snapshot of Redis, and out again. A real Redis judges the result, by the digest of all its data.

use super::assert_replies;
use super::servers::Servers;
use crate::harness::{Frontend, assert_contains};

const SNAPSHOTS: [&str; 5] = ["$F/redis-6.2.rdb", "dump.rdb", "$F/redis-7.4.rdb", "$F/redis-8.8.rdb", "$F/valkey-9.1.rdb"];

#[tokio::test]
async fn every_type_and_encoding_passes_through_the_serial_databases() {
    let Some(mut servers) = Servers::start("snapshots-serial").await else { return };
    let mut serial = servers.connect(Frontend::Serial).await;
    servers.shell("redis <$F/commands.txt; redis SAVE", 0).await;
    let original = servers.probe_redis().await;
    assert_eq!(original[4], "[:2 2-2 3-0 [[ada 1] [bob 1]]]");

    for snapshot in SNAPSHOTS {
        assert_replies(&mut serial, &[("FLUSHALL", "+OK"), ("SET list other", "+OK")]).await;
        let unequal = servers.shell(&format!("henge load {snapshot} --serial --verify"), 4).await;
        assert_contains(&unequal.stdout, &["26 keys: 26 mismatched"]);

        let load = format!("henge load {snapshot} --serial");
        let loaded = servers.shell(&format!("{load}; {load} --verify"), 0).await;
        assert_contains(&loaded.stdout, &["26 keys: 26 acknowledged", "26 keys: 26 matched"]);
        assert_eq!(serial.call("XREADGROUP GROUP workers ada COUNT 1 STREAMS stream 0").await, "[[stream [[2-2 [n 2]]]]]");

        servers.shell("redis FLUSHALL; henge export --serial --format resp | redis --pipe", 0).await;
        assert_eq!(servers.probe_redis().await, original, "{snapshot}");
    }
}

#[tokio::test]
async fn the_sharded_port_takes_its_types_and_names_the_other_keys() {
    let Some(mut servers) = Servers::start("snapshots-first").await else { return };
    let mut first = servers.connect(Frontend::Resp).await;
    servers.shell("redis <$F/commands.txt; redis SAVE; redis DEL list list-long list-nodes stream stream-empty", 0).await;
    let original = servers.probe_redis().await;

    for snapshot in SNAPSHOTS {
        assert_replies(&mut first, &[("FLUSHALL", "+OK"), ("SADD hash other", ":1")]).await;
        let loaded = servers.shell(&format!("henge load {snapshot}"), 4).await;
        assert_contains(&loaded.stdout, &["26 keys: 21 acknowledged, 5 unsupported"]);
        assert_contains(&loaded.stderr, &["key list-long: the sharded port has no lists or streams; try --serial"]);
        assert_contains(&servers.shell(&format!("henge load {snapshot} --verify"), 4).await.stdout, &["21 matched"]);

        servers.shell("redis FLUSHALL; henge export --format resp | redis --pipe", 0).await;
        assert_eq!(servers.probe_redis().await, original, "{snapshot}");
    }

    let commands = [
        ("INCR int8", ":-127"),
        ("HINCRBY hash born 1", ":1816"),
        ("HGET hash a.b", "1E-0"),
        ("ZRANGE zset 0 0 WITHSCORES", "[low -inf]"),
        ("SISMEMBER set-int32 -70000", ":1"),
        ("PEXPIRETIME hash", ":4000000000002"),
    ];
    assert_replies(&mut first, &commands).await;
}

#[tokio::test]
async fn large_values_are_loaded_whole_or_named() {
    let Some(mut servers) = Servers::start("snapshots-large").await else { return };
    let board = "redis EVAL \"for i=1,70000 do redis.call('ZADD','board',i,'player-'..i) end\" 0";
    servers.shell(&format!("{board}; redis SETRANGE page 2000000 x; redis SETRANGE film 17000000 x; redis SAVE"), 0).await;

    let survey = servers.shell("henge load dump.rdb --dry-run", 4).await;
    assert_contains(
        &survey.stdout,
        &["sharded port cannot take 2 keys", "serial port cannot take 1 key", "key film: a string has"],
    );

    servers.shell("redis DEL film; redis SAVE; henge load dump.rdb --dry-run; henge load dump.rdb --serial", 0).await;
    assert_eq!(servers.connect(Frontend::Serial).await.call("ZRANK board player-69001").await, ":69000");

    assert_contains(&servers.shell("henge load dump.rdb", 4).await.stderr, &["key board: ", "try --serial"]);
    servers.shell("redis DEL board; redis SAVE; henge load dump.rdb --verify", 0).await;
    let original = servers.probe_redis().await;
    servers.shell("redis FLUSHALL; henge export --format resp --sharded | redis --pipe", 0).await;
    assert_eq!(servers.probe_redis().await, original);
}

#[tokio::test]
async fn a_load_stops_at_the_memory_limit_of_the_serial_databases() {
    let Some(servers) = Servers::start_with("snapshots-memory", &["--serial-memory", "6MiB"]).await else { return };
    let output = servers.shell("redis DEBUG POPULATE 400 key 100000; redis SAVE; henge load dump.rdb --serial", 4).await;
    assert_contains(&output.stderr, &["exceed the --serial-memory of 6MiB"]);

    let keys: usize = servers.connect(Frontend::Serial).await.call("DBSIZE").await[1..].parse().unwrap();
    assert!((60..120).contains(&keys), "{keys}");
}

#[tokio::test]
async fn nothing_is_left_out_silently() {
    let Some(mut servers) = Servers::start("snapshots-unsupported").await else { return };
    let output = servers.shell("henge load $F/redis-8.8-unsupported.rdb --serial", 4).await;
    let reasons = ["(database 16): henge has only", "henge reserves"];
    assert_contains(&output.stderr, &reasons);
    assert_contains(&output.stdout, &["7 keys: 5 acknowledged, 2 unsupported", "function libraries: 1 created"]);

    let mut serial = servers.connect(Frontend::Serial).await;
    assert_replies(&mut serial, &[("XAUTOCLAIM released g other 60000 0", "[0-0 [[1-1 [f v]]] []]"), ("FLUSHALL", "+OK")]).await;

    let damaged = servers.shell("head -c 3000 $F/redis-8.8.rdb >short.rdb; henge load short.rdb --serial", 4).await;
    assert_contains(&damaged.stderr, &["truncated at byte 3000", "nothing was loaded"]);
    assert_eq!(serial.call("DBSIZE").await, ":0");
    for flags in ["", "--serial", "--dry-run"] {
        assert_contains(&servers.shell(&format!("henge load - {flags} <short.rdb"), 4).await.stderr, &["truncated at byte 3000"]);
    }
    assert_contains(&servers.shell("henge load $F/commands.txt --serial", 4).await.stderr, &["not a snapshot"]);

    let export = "henge put doc '{\"n\":1}'; henge incr visits 5; henge export --format resp | redis --pipe";
    assert_contains(&servers.shell(export, 5).await.stderr, &["key doc: a JSON document that is no hash"]);
    assert_eq!(servers.redis.call("MGET doc visits").await, "[{\"n\":1} 5]");
}

#[tokio::test]
async fn snapshots_without_usable_keys_and_extreme_expiries_are_loaded() {
    let Some(servers) = Servers::start("snapshots-edges").await else { return };
    servers.shell("redis --rdb - >streamed.rdb; henge load streamed.rdb; henge load - --serial <streamed.rdb", 0).await;

    // Without active expiry, Redis saves a key whose time has passed.
    let expire = "redis DEBUG SET-ACTIVE-EXPIRE 0; redis RPUSH gone a; redis PEXPIRE gone 500; sleep 0.5";
    let fill = format!("{expire}; redis SET far v EX 999999999999; redis SET t v");
    let loaded = servers.shell(&format!("{fill}; redis SAVE; henge load dump.rdb; henge load dump.rdb --verify"), 0).await;
    assert_contains(&loaded.stdout, &["3 keys: 2 acknowledged, 1 expired"]);
    assert_contains(&loaded.stderr, &["1 key with too distant an expiry"]);

    let mut first = servers.connect(Frontend::Resp).await;
    assert_replies(&mut first, &[("EXPIRETIME far", ":253402300799"), ("EXPIRE t 999", ":1")]).await;
    assert_contains(&servers.shell("henge load dump.rdb --verify", 4).await.stderr, &["t: expected no expiry"]);
}
