//! The serial databases take the part of `--memory` that they need, report it truly, and give it back.

use super::full_memory::{set_long_key, write_long_keys};
use super::serial::{connect, fill, integer_reply, start};
use super::{assert_replies, info_number, last_reply};
use crate::harness::values::found;
use crate::harness::{Cluster, Frontend, assert_contains, get, henge, machine, sized, until};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use henge::client::{Client, Read};
use henge::message::{Get, Value};
use henge::unstable::limits::{MEMORY_BYTES_BASELINE, MEMORY_BYTES_MIN};
use henge::unstable::message::INTERNAL_PREFIX;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::ops::Range;

const LARGE_BYTES: usize = 1_000_000;

/// A journal's catalog, which shows when a snapshot is written. Its fields are stored in this order.
#[derive(PartialEq, Default, Debug, Deserialize)]
struct Catalog {
    snapshot: Snapshot,
    /// Set while the next snapshot is written.
    upload: Option<u64>,
    #[serde(default)]
    written_parts: Option<u64>,
}

#[derive(PartialEq, Default, Debug, Deserialize)]
struct Snapshot {
    head: IgnoredAny,
    parts: Range<u64>,
    bytes: u64,
}

/// The catalog of database 0.
async fn read_catalog(client: &Client) -> Catalog {
    let key = [&INTERNAL_PREFIX[..], b"j{s\0}c", &0u64.to_be_bytes()].concat();
    let read = client.get(Get { key: key.into(), ..get("") }).await;
    if let Ok(Read::Missing(_)) = read {
        return Catalog::default();
    }

    let Some(Value::Bytes(encoded)) = found(read).value else { panic!("a catalog is a byte string") };
    rmp_serde::from_slice(&encoded[1..]).expect("MessagePack follows the format's version")
}

/// A short command that creates a string of [`LARGE_BYTES`].
fn set_large(number: usize) -> String {
    format!("SETRANGE {number} {} x", LARGE_BYTES - 1)
}

#[tokio::test]
async fn the_databases_take_more_than_a_quarter_and_a_flush_gives_it_to_the_sharded_port() {
    let cluster = start("serial-budget-shared", 1, &["--memory", "128MiB", "--sync", "never"]).await;
    let mut serial = connect(&cluster, 0).await;
    let stored_bytes = fill(&mut serial, set_large).await * LARGE_BYTES;
    assert!(stored_bytes as u64 > MEMORY_BYTES_MIN / 4, "{stored_bytes}");
    assert_contains(&serial.call("SETRANGE more 4000000 x").await, &["-OOM", "raise --memory"]);

    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    let keys = fill(&mut sharded, set_long_key).await;
    assert!(keys < 3_000, "{keys}");

    assert_eq!(serial.call("FLUSHDB").await, "+OK");
    until("the sharded port has room", async || (sharded.call("SET new v").await == "+OK").then_some(())).await;
    // These would not fit if the databases still kept a quarter.
    write_long_keys(&mut sharded, keys..13_000).await;
    assert_eq!(serial.call("RPUSH jobs a").await, ":1");
}

#[tokio::test]
async fn writers_obey_the_limit_of_a_smaller_peer() {
    machine::reserve_a_core();
    let mut cluster = Cluster::new("serial-budget-smaller", 2).serving(&[Frontend::Serial]);
    cluster.peers[0].add_flags(&["--memory", "1GiB"]);
    cluster.peers[1].add_flags(&["--memory", "128MiB"]);
    let cluster = cluster.form_with(&["--replicas", "2", "--partitions", "16"]).await;

    let mut large = connect(&cluster, 0).await;
    // These arrive before the first report of the smaller peer.
    let replies = large.pipeline(&Vec::from_iter((0..20).map(|number| format!("SETBIT early-{number} 80000000 1")))).await;
    assert_contains(&replies[19], &["-OOM"]);
    assert_eq!(large.call("FLUSHDB").await, "+OK");

    // The smaller peer could not decode a pop of all these.
    assert_eq!(large.pipeline(&vec![format!("RPUSH ids{}", " 1".repeat(100_000)); 12]).await[11], ":1200000");
    assert_contains(&large.call("LPOP ids 1200000").await, &["-OOM"]);
    assert_eq!(large.call("DEL ids").await, ":1");

    fill(&mut large, set_large).await;
    assert_contains(&large.call("SETRANGE more 8000000 x").await, &["-OOM", "the peer that has the least"]);

    let mut small = connect(&cluster, 1).await;
    let stored_bytes = integer_reply(&mut small, "DBSIZE").await * LARGE_BYTES;
    let limit = info_number(&mut small, "maxmemory").await as usize;
    assert!(stored_bytes.abs_diff(limit) < limit / 10, "{stored_bytes} of {limit} bytes");
    cluster.peers[1].assert_peak_memory_below(MEMORY_BYTES_MIN);
}

#[tokio::test]
async fn status_shows_the_memory_in_use_instead_of_the_reservation() {
    const SLACK_BYTES: usize = 8 << 20;
    const LARGE_KEYS: usize = 30;
    let cluster = start("serial-budget-status", 1, &["--memory", "1GiB"]).await;
    let held_bytes = async || cluster.peers[0].status().await.unwrap().member.memory_held_bytes as usize;
    let mut redis = connect(&cluster, 0).await;

    assert_replies(&mut redis, &[("SET a 1", "+OK"), ("SET b 2", "+OK")]).await;
    assert!((1..1_000).contains(&info_number(&mut redis, "used_memory").await));
    let with_tiny_keys = held_bytes().await;
    assert!(with_tiny_keys < MEMORY_BYTES_BASELINE + SLACK_BYTES, "{with_tiny_keys}");

    redis.pipeline(&Vec::from_iter((0..LARGE_KEYS).map(set_large))).await;
    let expected = with_tiny_keys + LARGE_KEYS * LARGE_BYTES;
    until("status counts the large keys", async || (held_bytes().await.abs_diff(expected) < SLACK_BYTES).then_some(())).await;
}

#[tokio::test]
async fn the_memory_usage_of_all_keys_adds_up_to_the_used_memory() {
    let cluster = start("serial-budget-usage", 1, &["--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    let value = "x".repeat(100);
    let pairs = |count: usize| String::from_iter((0..count).map(|number| format!(" {number} {number:020}")));

    for (keys, command) in [
        (1_000, "INCR KEY".to_string()),
        (1_000, format!("SET KEY {value}")),
        (1_000, format!("SET KEY {value} EX 3600")),
        (300, format!("SET KEY {}", value.repeat(10))),
        (300, format!("HSET KEY{}", pairs(10))),
        (300, format!("ZADD KEY{}", pairs(10))),
        (300, format!("RPUSH KEY{}", pairs(10))),
        (300, format!("XADD KEY *{}", pairs(2))),
        (3, format!("SADD KEY{}", pairs(1_000))),
        (3, format!("ZADD KEY{}", pairs(1_000))),
    ] {
        let for_all_keys = |text: &str| Vec::from_iter((0..keys).map(|number| text.replace("KEY", &format!("{number:016}"))));
        assert_eq!(redis.call("FLUSHDB").await, "+OK");
        redis.pipeline(&for_all_keys(&command)).await;

        let sizes = redis.pipeline(&for_all_keys("MEMORY USAGE KEY")).await;
        let sum: u64 = sizes.iter().map(|size| size.trim_start_matches(':').parse::<u64>().expect(size)).sum();
        let used = info_number(&mut redis, "used_memory").await;
        assert!(sum.abs_diff(used) <= used * 15 / 100, "{keys} times {command:.40}: {sum} of {used} bytes");
    }
}

#[tokio::test]
async fn a_full_database_that_is_overwritten_stays_within_the_memory_at_scale() {
    const COMMAND_KEYS: usize = 100;
    const PIPELINE: usize = 10;
    const WRITERS: usize = 4;

    // Values of both sizes lie inside their leaves, so a write makes a running snapshot keep the key's neighbours too.
    let (mebibytes, value_bytes, keys_min) = sized((128, 450, 55_000), (256, 100, 700_000));
    machine::reserve_a_core();
    let cluster = start("serial-budget-overwritten", 1, &["--memory", &format!("{mebibytes}MiB"), "--sync", "never"]).await;
    let client = cluster.client().await;
    let mut writers = join_all((0..WRITERS).map(|_| connect(&cluster, 0))).await;

    let value = "x".repeat(value_bytes);
    let set_new_keys = |command: usize| mset(command * COMMAND_KEYS..(command + 1) * COMMAND_KEYS, &value);
    let keys = fill(&mut writers[0], set_new_keys).await * COMMAND_KEYS;
    assert!(keys >= keys_min, "{keys}");

    // The first snapshot may have begun before the database was full.
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for snapshot in 1..=2 {
        let previous = read_catalog(&client).await.snapshot;
        let mut overwritten = 0;
        while read_catalog(&client).await.snapshot == previous {
            assert!(overwritten < 10 * keys, "snapshot {snapshot} has not ended after {overwritten} writes");
            overwritten += WRITERS * PIPELINE * COMMAND_KEYS;

            let value = format!("{overwritten:0value_bytes$}");
            let mut overwrite = || mset((0..COMMAND_KEYS).map(|_| random.random_range(0..keys)), &value);
            let commands = Vec::from_iter((0..WRITERS * PIPELINE).map(|_| overwrite()));
            let pipelines = writers.iter_mut().zip(commands.chunks(PIPELINE)).map(|(writer, part)| writer.pipeline(part));
            assert_eq!(join_all(pipelines).await.concat(), ["+OK"; WRITERS * PIPELINE]);
        }
    }
    cluster.peers[0].assert_peak_memory_below(mebibytes << 20);
    cluster.check_events();
}

/// A command that sets numbered keys, whose names have 16 bytes.
fn mset(numbers: impl Iterator<Item = usize>, value: &str) -> String {
    format!("MSET{}", String::from_iter(numbers.map(|number| format!(" {number:016} {value}"))))
}

#[tokio::test]
async fn a_full_database_accepts_expiries_and_deletes() {
    let cluster = start("serial-budget-expire", 1, &["--serial-memory", "1MiB", "--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    last_reply(&mut redis, "HSET hash a 1 b 2; SADD set a b; ZADD zset 1 a 2 b; RPUSH list a b c").await;
    last_reply(&mut redis, "XADD stream 1-1 f v; XADD stream 2-2 f v").await;
    let value = "x".repeat(100);
    let keys = fill(&mut redis, |number| format!("SET {number} {value}")).await;

    // An expiry takes memory, so these put the database beyond its limit.
    for reply in redis.pipeline(&Vec::from_iter((0..keys).map(|number| format!("EXPIRE {number} 3600")))).await {
        assert_eq!(reply, ":1");
    }
    let removals = [
        ("HDEL hash a", ":1"),
        ("SREM set a", ":1"),
        ("ZREM zset a", ":1"),
        ("LREM list 1 a", ":1"),
        ("LTRIM list 0 0", "+OK"),
        ("XDEL stream 1-1", ":1"),
        ("XTRIM stream MAXLEN 0", ":1"),
        ("UNLINK hash", ":1"),
        ("PERSIST 0", ":1"),
        ("SET 1 shorter", "+OK"),
    ];
    assert_replies(&mut redis, &removals).await;
    assert_contains(&redis.call("SET new v").await, &["-OOM"]);

    for reply in redis.pipeline(&Vec::from_iter((0..keys / 4).map(|number| format!("DEL {number}")))).await {
        assert_eq!(reply, ":1");
    }
    assert_eq!(redis.call("SET new v").await, "+OK");
}

#[tokio::test]
async fn a_stream_with_a_long_key_causes_no_endless_snapshots() {
    let cluster = start("serial-budget-stream", 1, &["--sync", "never"]).await;
    let client = cluster.client().await;
    let mut redis = connect(&cluster, 0).await;
    let mut subscriber = connect(&cluster, 0).await;
    assert_eq!(redis.call("CONFIG SET notify-keyspace-events Ex").await, "+OK");
    subscriber.call("SUBSCRIBE __keyevent@0__:expired").await;

    // The snapshot repeats the key for each entry, so the database looks as if it had shrunk since.
    let script = "for i = 1, 1000 do redis.call('XADD', KEYS[1], '*', 'f', 'v') end";
    assert_eq!(redis.call_args(&["EVAL", script, "1", &"k".repeat(8_000)]).await, "nil");
    until("a snapshot", async || (read_catalog(&client).await.snapshot.bytes > 0).then_some(())).await;
    let catalog = read_catalog(&client).await;
    assert!(catalog.snapshot.bytes > 8_000_000, "{catalog:?}");

    // The upkeep that deletes an expired key also decides on the next snapshot.
    for _ in 0..5 {
        assert_eq!(redis.call("SET marker v PX 100").await, "+OK");
        assert_eq!(subscriber.next().await.unwrap(), "[message __keyevent@0__:expired marker]");
        assert_eq!(read_catalog(&client).await, catalog);
    }
}

#[tokio::test]
async fn a_list_that_fills_the_database_is_not_multiplied_by_a_copy_or_by_the_replay_of_its_restore() {
    machine::reserve_a_core();
    let mut cluster = start("serial-budget-list", 1, &["--memory", "128MiB", "--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    let push = format!("RPUSH jobs{}", format!(" {}", "x".repeat(100)).repeat(1_000));
    fill(&mut redis, |_| push.clone()).await;
    let length = redis.call("LLEN jobs").await;
    assert_contains(&redis.call("COPY jobs other").await, &["-OOM"]);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);

    let file = cluster.folder.path().join("backup").display().to_string();
    assert_eq!(henge(&["--peer", &cluster.peers[0].address, "backup", &file]).await.code, Some(0));
    assert_eq!(redis.call("FLUSHDB").await, "+OK");
    assert_eq!(henge(&["--peer", &cluster.peers[0].address, "restore", &file]).await.code, Some(0));

    assert!(cluster.peers[0].stop().await.success());
    cluster.peers[0].start().await;
    cluster.linked().await;
    assert_eq!(connect(&cluster, 0).await.call("LLEN jobs").await, length);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}

/// The writers read each other's large records from disk, and then serve and compare all that the third peer has missed.
#[tokio::test]
async fn a_full_cache_stays_within_the_memory_while_a_peer_is_down_and_returns() {
    machine::reserve_a_core();
    let mut cluster = start("serial-budget-down", 3, &["--memory", "128MiB", "--sync", "never", "--serial-evict", "0"]).await;
    cluster.peers[2].kill().await;
    let mut writers = join_all((0..2).map(|peer| connect(&cluster, peer))).await;

    for round in 0..12 {
        let writer = &mut writers[round % 2];
        let sizes = std::iter::repeat_n(15_000, 200).chain([4 << 20]).enumerate();
        let commands = Vec::from_iter(sizes.map(|(number, bytes)| format!("SET {round}:{number} {} EX 3600", "x".repeat(bytes))));
        assert_eq!(writer.pipeline(&commands).await, vec!["+OK"; commands.len()]);
    }

    cluster.peers[2].start().await;
    cluster.linked().await;
    assert!(integer_reply(&mut connect(&cluster, 2).await, "DBSIZE").await > 0);
    for peer in &cluster.peers {
        peer.assert_peak_memory_below(MEMORY_BYTES_MIN);
    }
}

#[tokio::test]
async fn a_full_cache_stays_within_the_memory_while_its_values_change_their_size() {
    const FILL: &str = "local value = string.rep('v', ARGV[1]) \
        for i = 1, 500000 / (ARGV[1] + 40) do redis.call('SET', ARGV[2] .. ':' .. i, value, 'EX', 3600) end";
    machine::reserve_a_core();
    let cluster = start("serial-budget-sizes", 1, &["--memory", "128MiB", "--sync", "never", "--serial-evict", "0"]).await;
    let mut redis = connect(&cluster, 0).await;

    for bytes in ["100", "5000", "101", "120000"] {
        for step in 0..90 {
            assert_eq!(redis.call_args(&["EVAL", FILL, "0", bytes, &format!("{bytes}:{step}")]).await, "nil");
        }
    }
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}

#[tokio::test]
async fn large_values_pass_through_a_full_cache_and_a_restart_within_the_memory() {
    machine::reserve_a_core();
    let mut cluster = start("serial-budget-large", 1, &["--memory", "128MiB", "--sync", "never", "--serial-evict", "0"]).await;
    let mut redis = connect(&cluster, 0).await;
    let sizes = std::iter::repeat_n(120_000, 300).chain([8 << 20; 3]).chain([15 << 20; 3]);
    for (number, bytes) in sizes.enumerate() {
        assert_eq!(redis.call_args(&["SET", &number.to_string(), &"x".repeat(bytes), "EX", "3600"]).await, "+OK");
    }
    let value = "x".repeat(15 << 20);
    let write = async |key| connect(&cluster, 0).await.call_args(&["SET", key, &value, "EX", "3600"]).await;
    assert_eq!(futures_util::future::join_all(["a", "b", "c", "d"].map(write)).await, ["+OK"; 4]);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);

    let keys = redis.call("DBSIZE").await;
    assert!(cluster.peers[0].stop().await.success());
    cluster.peers[0].start().await;
    cluster.linked().await;
    assert_eq!(connect(&cluster, 0).await.call("DBSIZE").await, keys);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}
