//! Caches in the serial databases: which keys `--serial-evict` takes, for whose sake, and who learns of it.

use super::serial::{connect, fill, integer_reply, start};
use super::{assert_replies, info_number, last_reply};
use crate::harness::{Cluster, assert_contains, until};
use crate::resp_client::Redis;
use std::collections::BTreeSet;
use std::ops::Range;

const LIMIT_BYTES: usize = 1 << 20;
const VALUE_BYTES: usize = 1_000;
/// With their names, this many values exceed the limit.
const LIMIT_KEYS: usize = LIMIT_BYTES / VALUE_BYTES;
const HOUR_SECONDS: u32 = 3_600;

/// Keys of every type. Those of the last two lines have a TTL, which is below a minute only for `lock`.
const EVERY_TYPE: &str = "SET string v; HSET hash f v; SADD set m; ZADD zset 1 m; RPUSH list a; XADD stream 1-1 f v; \
    SET page v EX 3600; HSET session f v; EXPIRE session 3600; RPUSH replies a; EXPIRE replies 3600; \
    SET lock v EX 59";

async fn start_small(name: &str, peers: usize, flags: &[&str]) -> Cluster {
    let limit = format!("{}MiB", LIMIT_BYTES >> 20);
    start(name, peers, &[&["--serial-memory", limit.as_str(), "--sync", "never"], flags].concat()).await
}

/// A client of one database at the first peer.
async fn select(cluster: &Cluster, database: u8) -> Redis {
    let mut redis = connect(cluster, 0).await;
    assert_eq!(redis.call(&format!("SELECT {database}")).await, "+OK");
    redis
}

fn set_cached(number: usize, ttl_seconds: u32) -> String {
    format!("SET cache:{number} {} EX {ttl_seconds}", "x".repeat(VALUE_BYTES))
}

fn push_job() -> String {
    format!("RPUSH jobs {}", "x".repeat(VALUE_BYTES))
}

/// Writes numbered keys, and asserts that none is refused.
async fn write_cache(redis: &mut Redis, numbers: Range<usize>, ttl_seconds: u32) {
    for reply in redis.pipeline(&Vec::from_iter(numbers.map(|number| set_cached(number, ttl_seconds)))).await {
        assert_eq!(reply, "+OK");
    }
}

/// Pushes to `jobs` until that is refused, which it may be only once every possible victim is gone.
async fn evict_all(redis: &mut Redis) {
    fill(redis, |_| push_job()).await;
}

async fn sorted_keys(redis: &mut Redis) -> Vec<String> {
    let reply = redis.call("KEYS *").await;
    assert!(reply.starts_with('['), "{reply}");

    let mut keys = Vec::from_iter(reply.trim_matches(['[', ']']).split_whitespace().map(String::from));
    keys.sort();
    keys
}

/// Waits until the peers together have counted this many evictions.
async fn wait_for_evicted_keys(cluster: &Cluster, count: usize) {
    until(&format!("INFO counts {count} evicted keys"), async || {
        let mut sum = 0;
        for peer in 0..cluster.peers.len() {
            sum += info_number(&mut connect(cluster, peer).await, "evicted_keys").await;
        }
        (sum == count as u64).then_some(())
    })
    .await;
}

#[tokio::test]
async fn nothing_is_evicted_by_default_and_the_refusal_names_the_flag() {
    let cluster = start_small("serial-cache-off", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    let written = fill(&mut redis, |number| set_cached(number, HOUR_SECONDS)).await;
    assert_contains(&redis.call(&push_job()).await, &["-OOM", "--serial-evict"]);

    let names = String::from_iter((0..written).map(|number| format!(" cache:{number}")));
    assert_eq!(integer_reply(&mut redis, &format!("EXISTS{names}")).await, written);
    assert_contains(&redis.call("INFO").await, &["maxmemory_policy:noeviction\r\n", "evicted_keys:0\r\n"]);
    assert_eq!(info_number(&mut redis, "maxmemory").await, LIMIT_BYTES as u64);
}

/// The keys of [`EVERY_TYPE`] that a policy leaves in a cache. Asserts that it leaves all in another database.
async fn spared_keys(policy: &str, flags: &[&str]) -> Vec<String> {
    let cluster = start_small(&format!("serial-cache-{policy}"), 1, &[&["--serial-evict", "1"], flags].concat()).await;
    let mut other = select(&cluster, 0).await;
    let mut cache = select(&cluster, 1).await;
    assert_contains(&other.call("INFO memory").await, &["maxmemory_policy:noeviction\r\n"]);
    assert_contains(&cache.call("INFO memory").await, &[&format!("maxmemory_policy:{policy}\r\n")]);

    last_reply(&mut other, EVERY_TYPE).await;
    last_reply(&mut cache, EVERY_TYPE).await;
    let all = sorted_keys(&mut cache).await;
    assert_eq!(all.len(), 10);

    evict_all(&mut cache).await;
    assert_eq!(cache.call("DEL jobs").await, ":1");
    assert_eq!(sorted_keys(&mut other).await, all);

    let spared = sorted_keys(&mut cache).await;
    wait_for_evicted_keys(&cluster, all.len() - spared.len()).await;
    spared
}

#[tokio::test]
async fn the_default_policy_evicts_only_strings_with_a_long_ttl() {
    let expected = ["hash", "list", "lock", "replies", "session", "set", "stream", "string", "zset"];
    assert_eq!(spared_keys("volatile-lru", &[]).await, expected);
}

#[tokio::test]
async fn allkeys_lru_spares_only_lists_streams_and_locks() {
    assert_eq!(spared_keys("allkeys-lru", &["--maxmemory-policy", "allkeys-lru"]).await, ["list", "lock", "replies", "stream"]);
}

#[tokio::test]
async fn a_prefix_includes_short_ttls_and_excludes_all_other_keys() {
    let cluster = start_small("serial-cache-prefix", 1, &["--serial-evict", "0:cache:", "--serial-evict", "0:view:"]).await;
    let mut redis = connect(&cluster, 0).await;
    last_reply(&mut redis, "SET result v EX 3600; SET cached v EX 3600; SET cache:version 1; SET view:home v EX 3600").await;

    write_cache(&mut redis, 0..3 * LIMIT_KEYS, 30).await;
    evict_all(&mut redis).await;
    assert_eq!(sorted_keys(&mut redis).await, ["cache:version", "cached", "jobs", "result"]);
}

#[tokio::test]
async fn all_peers_learn_of_the_same_evictions_and_a_restart_revives_no_key() {
    const WRITTEN: usize = 2 * LIMIT_KEYS;
    let mut cluster = start_small("serial-cache-peers", 3, &["--serial-evict", "0"]).await;
    let mut first = connect(&cluster, 0).await;
    let mut second = connect(&cluster, 1).await;
    assert_replies(&mut first, &[("CONFIG SET notify-keyspace-events Ee", "+OK"), ("SETRANGE ballast 199999 x", ":200000")]).await;

    let mut subscriber = connect(&cluster, 2).await;
    assert_eq!(subscriber.call("DBSIZE").await, ":1");
    subscriber.call("SUBSCRIBE __keyevent@0__:evicted").await;
    tokio::join!(write_cache(&mut first, 0..LIMIT_KEYS, HOUR_SECONDS), write_cache(&mut second, LIMIT_KEYS..WRITTEN, HOUR_SECONDS));

    // The copies differ a little in size. Without the ballast, none is large enough for a further eviction.
    assert_eq!(first.call("DEL ballast").await, ":1");
    let kept = sorted_keys(&mut first).await;
    assert!((LIMIT_KEYS / 4..LIMIT_KEYS).contains(&kept.len()), "{} keys", kept.len());
    wait_for_evicted_keys(&cluster, WRITTEN - kept.len()).await;

    let evicted = (0..WRITTEN).map(|number| format!("cache:{number}")).filter(|key| kept.binary_search(key).is_err());
    let mut expected = BTreeSet::from_iter(evicted.map(|key| format!("[message __keyevent@0__:evicted {key}]")));
    while !expected.is_empty() {
        let message = subscriber.next().await.expect("the subscriber stays connected");
        assert!(expected.remove(&message), "{message}");
    }

    assert_keys_at_all_peers(&cluster, &kept).await;
    drop((first, second, subscriber));
    cluster.restart_all().await;
    assert_keys_at_all_peers(&cluster, &kept).await;
    cluster.check_events();
}

async fn assert_keys_at_all_peers(cluster: &Cluster, keys: &[String]) {
    for peer in 0..cluster.peers.len() {
        let mut redis = connect(cluster, peer).await;
        until("the peer is ready", async || (redis.call("PING").await == "+PONG").then_some(())).await;
        assert_eq!(sorted_keys(&mut redis).await, keys, "at peer {peer}");
    }
}

#[tokio::test]
async fn an_eviction_trips_the_watches_of_its_key_at_every_peer() {
    let cluster = start_small("serial-cache-watch", 2, &["--serial-evict", "0"]).await;
    let mut redis = connect(&cluster, 0).await;
    assert_replies(&mut redis, &[("SET page v EX 3600", "+OK"), ("SET spared v", "+OK")]).await;

    let mut watchers = Vec::new();
    for (peer, key, reply) in [(0, "page", "nil"), (1, "page", "nil"), (1, "spared", "[v]")] {
        let mut watcher = connect(&cluster, peer).await;
        assert_eq!(watcher.call(&format!("WATCH {key}")).await, "+OK");
        watchers.push((watcher, reply));
    }

    evict_all(&mut redis).await;
    for (mut watcher, reply) in watchers {
        assert_eq!(last_reply(&mut watcher, "MULTI; GET spared; EXEC").await, reply);
    }
}

#[tokio::test]
async fn a_full_cache_shrinks_for_a_queue_or_a_large_value_in_any_database() {
    const BYTES: usize = LIMIT_BYTES / 5 * 3;
    let cluster = start_small("serial-cache-shrinks", 1, &["--serial-evict", "0"]).await;
    let mut cache = select(&cluster, 0).await;
    let pushes = vec![push_job(); BYTES / VALUE_BYTES];
    let large_set = vec![format!("SET large {}", "x".repeat(BYTES))];

    for (database, commands) in [(1, &pushes), (1, &large_set), (0, &pushes), (0, &large_set)] {
        write_cache(&mut cache, 0..LIMIT_KEYS, HOUR_SECONDS).await;
        assert!(integer_reply(&mut cache, "DBSIZE").await > LIMIT_KEYS / 2);

        let mut writer = select(&cluster, database).await;
        for reply in writer.pipeline(commands).await {
            assert!(!reply.starts_with('-'), "database {database}: {reply}");
        }

        let kept = integer_reply(&mut cache, "DBSIZE").await;
        assert!((LIMIT_KEYS / 10..LIMIT_KEYS * 2 / 5).contains(&kept), "database {database}: {kept} keys");
        assert_eq!(writer.call("DEL jobs large").await, ":1");
    }
}

#[tokio::test]
async fn a_value_that_can_never_fit_evicts_nothing() {
    let cluster = start_small("serial-cache-oversized", 1, &["--serial-evict", "0"]).await;
    let mut cache = select(&cluster, 0).await;
    write_cache(&mut cache, 0..LIMIT_KEYS / 2, HOUR_SECONDS).await;

    let oversized = format!("SET large {} EX 3600", "x".repeat(LIMIT_BYTES + 1));
    for database in [0, 1] {
        assert_contains(&select(&cluster, database).await.call(&oversized).await, &["-OOM"]);
        assert_eq!(integer_reply(&mut cache, "DBSIZE").await, LIMIT_KEYS / 2);
    }
}

#[tokio::test]
async fn a_busy_cache_displaces_an_idle_one_in_another_database() {
    const STEP_KEYS: usize = 100;
    let cluster = start_small("serial-cache-idle", 1, &["--serial-evict", "1", "--serial-evict", "2"]).await;
    let mut idle = select(&cluster, 1).await;
    let mut busy = select(&cluster, 2).await;
    write_cache(&mut idle, 0..LIMIT_KEYS, HOUR_SECONDS).await;
    assert!(integer_reply(&mut idle, "DBSIZE").await > LIMIT_KEYS / 2);

    let mut written = 0;
    until("the idle cache has given way", async || {
        write_cache(&mut busy, written..written + STEP_KEYS, HOUR_SECONDS).await;
        written += STEP_KEYS;
        (integer_reply(&mut idle, "DBSIZE").await < LIMIT_KEYS / 10).then_some(())
    })
    .await;
    assert!(integer_reply(&mut busy, "DBSIZE").await > LIMIT_KEYS / 2);
}

#[tokio::test]
async fn the_alarm_is_raised_only_once_no_victim_is_left() {
    let cluster = start_small("serial-cache-alarm", 1, &["--serial-evict", "0"]).await;
    let has_alarm = async || cluster.peers[0].status().await.unwrap().member.alarms.concat().contains("serial databases are full");
    let mut cache = select(&cluster, 0).await;
    let mut queue = select(&cluster, 1).await;

    // Without a cache, the alarm starts at four fifths of the limit.
    write_cache(&mut cache, 0..2 * LIMIT_KEYS, HOUR_SECONDS).await;
    assert!(info_number(&mut cache, "used_memory").await > LIMIT_BYTES as u64 * 4 / 5);
    assert!(!has_alarm().await);

    evict_all(&mut queue).await;
    assert_eq!(cache.call("DBSIZE").await, ":0");
    until("the alarm is raised", async || has_alarm().await.then_some(())).await;

    assert_eq!(queue.call("DEL jobs").await, ":1");
    write_cache(&mut cache, 0..2 * LIMIT_KEYS, HOUR_SECONDS).await;
    until("the alarm ends", async || (!has_alarm().await).then_some(())).await;
}
