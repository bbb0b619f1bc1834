//! A load harms nothing, and its exit code 0 means a whole copy.

use super::last_reply;
use super::live_load::{ended, follow_url};
use super::servers::{Servers, start_redis};
use crate::harness::{Frontend, assert_contains, free_ports, henge, until};
use crate::resp_client::Redis;
use rustix::process::Signal;

/// Lets Redis evict once it needs this much more memory than now.
async fn limit_memory(redis: &mut Redis, free_bytes: u64) {
    let info = redis.call("INFO memory").await;
    let used: u64 =
        info.split("used_memory:").nth(1).unwrap().split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert_eq!(redis.call(&format!("CONFIG SET maxmemory {} maxmemory-policy allkeys-lru", used + free_bytes)).await, "+OK");
}

#[tokio::test]
async fn a_cache_evicts_nothing_while_it_is_read() {
    let Some(mut servers) = Servers::start("load-cache").await else { return };
    let strings = "CONFIG SET rdbcompression no; DEBUG POPULATE 3000; SELECT 1; DEBUG POPULATE 100 page 100000; SELECT 2";
    last_reply(&mut servers.redis, strings).await;

    // A sample of such a hash usually misses its one large field.
    let hashes = "for key = 1, 30 do for field = 1, 500 do \
        redis.call('HSET', key, key .. '-' .. field, string.rep('x', field == 1 and 500000 or 1)) end end";
    assert_eq!(servers.redis.call_args(&["EVAL", hashes, "0"]).await, "nil");
    limit_memory(&mut servers.redis, 3 << 20).await;

    servers.shell("henge load $URL --dry-run", 0).await;
    let unmeasured = servers.shell("redis ACL SETUSER default -memory; henge load $URL/1 --dry-run", 0).await;
    assert_contains(&unmeasured.stderr, &["read one at a time"]);
    assert_contains(&servers.redis.call("INFO stats").await, &["evicted_keys:0"]);
}

#[tokio::test]
async fn a_value_that_exceeds_the_free_memory_is_named_and_not_read() {
    let Some(mut servers) = Servers::start("load-no-room").await else { return };
    last_reply(&mut servers.redis, "SET small 1; SETRANGE large 4000000 x").await;
    limit_memory(&mut servers.redis, 2 << 20).await;

    let output = servers.shell("henge load $URL", 4).await;
    assert_contains(&output.stdout, &["1 acknowledged"]);
    assert_contains(&output.stderr, &["key large: it was not read", "raise its maxmemory"]);
    assert_contains(&servers.redis.call("INFO commandstats").await, &["cmdstat_dump:calls=1,"]);
    servers.shell("redis CONFIG SET maxmemory 50mb; henge load $URL --dry-run", 0).await;
}

#[tokio::test]
async fn evictions_during_a_load_are_reported() {
    let Some(mut servers) = Servers::start("load-evictions").await else { return };
    servers.redis.call("DEBUG POPULATE 100 page 10000").await;

    // Even another connection does not fit.
    limit_memory(&mut servers.redis, 0).await;
    assert_contains(&servers.shell("henge load $URL --dry-run", 0).await.stderr, &["the server has evicted", "near its maxmemory"]);
}

#[tokio::test]
async fn a_redis_cluster_is_loaded_whole_or_by_node_but_not_while_a_slot_moves() {
    let Some(servers) = Servers::start("load-cluster").await else { return };
    let start_node = async |slots: &str| {
        let bus_port = free_ports(1).to_string();
        let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--cluster-config-file", &bus_port];
        let (port, process) = start_redis(servers.cluster.folder.path(), &flags).await;
        servers.shell(&format!("redis-cli -e -p {port} CLUSTER ADDSLOTSRANGE {slots}"), 0).await;
        servers.shell(&format!("redis-cli -e -p {port} CONFIG SET repl-diskless-sync-delay 0"), 0).await;
        (port, bus_port, process)
    };
    let (first, bus_port, _first_process) = start_node("0 8191").await;
    let (second, _, _second_process) = start_node("8192 16383").await;
    servers.shell(&format!("redis-cli -e -p {second} CLUSTER MEET 127.0.0.1 {first} {bus_port}"), 0).await;

    let addresses = [first, second].map(|port| format!("127.0.0.1:{port}"));
    for (address, key) in addresses.iter().zip(["b", "a"]) {
        let mut node = Redis::connect(address).await;
        until("the cluster is up", async || (node.call(&format!("SET {key} 1")).await == "+OK").then_some(())).await;
    }

    let mut henge = servers.connect(Frontend::Resp).await;
    for (address, expected) in addresses.iter().zip(["[nil 1]", "[1 1]"]) {
        let load = format!("henge load redis://{address} --one-node");
        servers.shell(&format!("{load}; {load} --verify"), 0).await;
        assert_eq!(henge.call("MGET a b").await, expected);
    }

    let url = format!("redis://{}", addresses[0]);
    let load = format!("henge load {url}");
    let whole = servers.shell(&format!("{load} --serial; {load} --serial --verify; {load} --dry-run --json"), 0).await;
    assert_contains(&whole.stdout, &["2 keys: 2 acknowledged", "2 keys: 2 matched", r#""keys":2"#]);

    // The statistics of the masters add up.
    for address in &addresses {
        Redis::connect(address).await.call("LASTSAVE").await;
    }
    assert_contains(&servers.shell(&format!("{load} --dry-run"), 0).await.stdout, &["LASTSAVE (2 calls)"]);

    henge.call("SET {a}extra 1").await;
    assert_contains(&servers.shell(&format!("{load} --verify"), 4).await.stderr, &["extra: only henge has it"]);

    let mut follower = follow_url(&servers, &url, "both", "").await;
    servers.shell(&format!("redis-cli -e -p {first} DEL b; redis-cli -e -p {second} INCR a"), 0).await;
    follower.signal(Signal::INT);
    ended(follower, 0).await;
    assert_eq!(henge.call("MGET a b").await, "[2 nil]");

    // In the replication stream, a key that moves away looks deleted.
    let follower = follow_url(&servers, &url, "moving", "").await;
    let migration = format!(
        "from='redis-cli -e -p {second}'; to='redis-cli -e -p {first}'; slot=$($to CLUSTER KEYSLOT a); \
        $to CLUSTER SETSLOT $slot IMPORTING $($from CLUSTER MYID); $from CLUSTER SETSLOT $slot MIGRATING $($to CLUSTER MYID); \
        $from MIGRATE 127.0.0.1 {first} a 0 60000"
    );
    servers.shell(&migration, 0).await;
    assert_contains(&ended(follower, 4).await, &["are moving"]);
    assert_contains(&servers.shell(&load, 4).await.stderr, &["are moving"]);
    assert_eq!(henge.call("GET a").await, "2");
}

#[tokio::test]
async fn an_append_only_log_is_loaded_only_through_a_server() {
    let Some(servers) = Servers::start("load-append-only").await else { return };
    let rewrite = "redis CONFIG SET appendfsync always appendonly yes; \
        until [[ $(redis INFO) = *aof_rewrite_in_progress:0* ]]; do sleep 0.05; done";
    servers.shell(&format!("redis SET early 1; {rewrite}; redis SET late 2; mkdir copy; cp -r appendonlydir copy"), 0).await;

    for flag in ["", "--verify", "--dry-run"] {
        let refusal = servers.shell(&format!("henge load appendonlydir/*.base.rdb {flag}"), 4).await;
        assert_contains(&refusal.stderr, &["lacks all later writes", "redis-server --appendonly yes --dir"]);
    }
    let mut henge = servers.connect(Frontend::Resp).await;
    assert_eq!(henge.call("MGET early late").await, "[nil nil]");
    servers.shell("henge load - <appendonlydir/*.base.rdb", 4).await;

    let (port, _process) = start_redis(servers.cluster.folder.path(), &["--appendonly", "yes", "--dir", "copy"]).await;
    servers.shell(&format!("henge load redis://127.0.0.1:{port}"), 0).await;
    assert_eq!(henge.call("MGET early late").await, "[1 2]");
}

#[tokio::test]
async fn a_snapshot_that_ends_in_zeros_writes_nothing() {
    let Some(servers) = Servers::start("load-zeros").await else { return };
    let zeroed =
        |bytes: usize| format!("cp dump.rdb z.rdb; truncate -s -{bytes} z.rdb; truncate -r dump.rdb z.rdb; henge load z.rdb");
    servers.shell("redis SET key abcdefghij; redis SAVE", 0).await;

    let mut henge = servers.connect(Frontend::Resp).await;
    assert_contains(&servers.shell(&zeroed(14), 4).await.stderr, &["nothing was loaded"]);
    assert_eq!(henge.call("GET key").await, "nil");

    assert_contains(&servers.shell(&zeroed(8), 0).await.stderr, &["has no checksum"]);
    assert_eq!(henge.call("GET key").await, "abcdefghij");
}

#[tokio::test]
async fn no_error_shows_the_password_of_a_url() {
    for command in [
        "load sentinel://:hunter2@127.0.0.1",
        "load redis+sentinel://hunter2@127.0.0.1/mymaster",
        "load tcp://127.0.0.1?password=hunter2",
        "load dump.rdb redis://:hunter2@127.0.0.1",
        "restore redis://:hunter2\"@127.0.0.1 --verify",
    ] {
        let output = henge(&Vec::from_iter(command.split(' '))).await;
        assert_eq!(output.code, Some(2), "{output:?}");
        assert!(output.stderr.contains("redis://") && !output.stderr.contains("hunter2"), "{output:?}");
    }
}

#[tokio::test]
async fn a_prefix_that_only_other_databases_have_is_no_silent_success() {
    let Some(servers) = Servers::start("restore-prefix").await else { return };
    last_reply(&mut servers.connect(Frontend::Resp).await, "SET used 1; SELECT 1; SET user:1 a; SELECT 2; SET other b").await;
    last_reply(&mut servers.connect(Frontend::Serial).await, "SELECT 3; RPUSH user:jobs a").await;

    let named = ["in database 1, database 3;", "--db"];
    assert_contains(&servers.shell("henge backup all; henge restore all --prefix user:", 4).await.stderr, &named);
    assert_contains(&servers.shell("henge restore all --prefix use", 0).await.stderr, &named);
    assert_contains(&servers.shell("henge restore all --prefix user: --db 1", 0).await.stdout, &["1 key: 1 already matching"]);

    for command in ["backup part", "export"] {
        assert_contains(&servers.shell(&format!("henge {command} --prefix user:"), 0).await.stderr, &["only database 0"]);
    }
}
