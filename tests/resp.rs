//! Tests of the RESP frontend: Redis compatibility, unsupported commands and peer failures.

mod aborts;
mod atomic;
mod backlogs;
mod bitfield_cost;
mod blocked;
mod channels;
mod client_info;
mod collections;
mod connections;
mod counters;
mod databases;
mod degraded;
mod differential;
mod eviction;
mod expiry;
mod expiry_cost;
mod fairness;
mod field_expiry;
#[cfg(target_os = "linux")]
mod full_memory;
mod functions;
mod geo;
mod hashes;
mod hot_keys;
mod info;
mod journal_damage;
mod journal_tail;
mod json;
#[cfg(target_os = "linux")]
mod large_reads;
mod libraries;
mod linearizable;
mod live_load;
mod load_access;
mod load_recovery;
mod load_safety;
mod load_selection;
mod load_survey;
mod metered;
mod modes;
mod monitor;
mod multi;
mod near_limit;
mod newer_servers;
mod notifications;
mod objects;
mod operator_clock;
mod ordering;
mod other_frontends;
#[cfg(all(target_os = "linux", henge_broken))]
mod over_budget;
mod payloads;
mod queues;
mod quorums;
mod races;
mod random;
mod readiness;
#[cfg(target_os = "linux")]
mod resident_size;
mod restarts;
mod samples;
mod scores;
mod scripts;
mod sentinel;
mod sentinel_serial;
mod serial;
#[cfg(target_os = "linux")]
mod serial_budget;
mod serial_cache;
mod serial_keys;
mod servers;
#[cfg(target_os = "linux")]
mod slow_disk;
#[cfg(target_os = "linux")]
pub mod slow_readers;
mod snapshots;
mod sorted_sets;
mod sorting;
mod spread;
mod step_back;
mod threads;
#[cfg(target_os = "linux")]
mod tiny_elements;
mod tracking;
mod transfers;
mod valkey;
mod web_application;
mod wrong_type;

use crate::harness;
use crate::harness::{Cluster, Folder, Frontend, json, put, tools, until};
use crate::resp_client::{Redis, encoded};
use henge::message::Body;
use std::process::Command;
use tokio::task::JoinSet;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

/// A numeric field of INFO.
async fn info_number(redis: &mut Redis, field: &str) -> u64 {
    let info = redis.call("INFO").await;
    let number = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
    number.unwrap_or_else(|| panic!("no {field} in {info}"))
}

/// Sends the commands one by one and checks each response.
async fn assert_replies(redis: &mut Redis, lines: &[(&str, &str)]) {
    for (command, expected) in lines {
        assert_eq!(redis.call(command).await, *expected, "{command}");
    }
}

/// Sends commands that are separated by semicolons as one pipeline, and returns the last response.
async fn last_reply(redis: &mut Redis, script: &str) -> String {
    redis.pipeline(&script.split("; ").map(str::to_string).collect::<Vec<_>>()).await.pop().expect("a response")
}

#[tokio::test]
async fn strings_keys_and_scans_work_as_in_redis() {
    let cluster = Cluster::new("resp-strings", 3).serving(&[Frontend::Resp]).flags(&["--resp-allow", "batch-multi"]).form().await;
    let addresses = cluster.resp_addresses();
    let mut redis = Redis::connect(&addresses[0]).await;
    assert_replies(
        &mut redis,
        &[
            ("PING", "+PONG"),
            ("ECHO hello", "hello"),
            ("SELECT 0", "+OK"),
            ("SELECT 16", "-ERR DB index is out of range"),
            ("GET nothing", "nil"),
            ("SET a 1", "+OK"),
            ("get a", "1"),
            ("MSET b 2 c 3 a 0 a 4", "+OK"),
            ("MGET a b nothing c", "[4 2 nil 3]"),
            ("STRLEN a", ":1"),
            ("SET text Hello", "+OK"),
            ("GETRANGE text 1 -2", "ell"),
            ("EXISTS a a nothing", ":2"),
            ("TYPE a", "+string"),
            ("TYPE nothing", "+none"),
            ("TOUCH a b", ":2"),
            ("DBSIZE", ":4"),
            ("KEYS *", "[a b c text]"),
            ("KEYS t?x[a-t]", "[text]"),
            ("DEL a b nothing a", ":2"),
            ("UNLINK text", ":1"),
            ("DBSIZE", ":1"),
            ("GET a", "nil"),
            ("GET", "-ERR wrong number of arguments for 'get' command"),
            ("MSET a", "-ERR wrong number of arguments for 'mset' command"),
            ("SET a 1 EX x", "-ERR value is not an integer or out of range"),
            ("SET a 1 EX 0", "-ERR invalid expire time in 'set' command"),
            ("what is this", "-ERR unknown command 'what', with args beginning with: 'is' 'this' "),
        ],
    )
    .await;
    // Several inline commands in one packet.
    redis.send(b"PING\r\n\r\nset typed \"by hand\"\r\nget typed\n").await;
    assert_eq!(
        [redis.next().await, redis.next().await, redis.next().await],
        ["+PONG", "+OK", "by hand"].map(|text| Some(text.to_string()))
    );
    // Binary keys and values, read through another peer.
    let all: Vec<u8> = (0..=255).collect();
    redis.send(&[&b"*3\r\n$3\r\nSET\r\n$5\r\nb\r\nin\r\n$256\r\n"[..], &all, b"\r\n"].concat()).await;
    assert_eq!(redis.next().await.as_deref(), Some("+OK"));
    let mut other = Redis::connect(&addresses[1]).await;
    assert_eq!(other.call_args(&["STRLEN", "b\r\nin"]).await, ":256");
    assert_eq!(other.call("QUIT").await, "+OK");
    assert_eq!(other.next().await, None);
    // A half-closed connection still gets its pending responses.
    let mut done = Redis::connect(&addresses[1]).await;
    done.send(b"SET last 1\r\nGET last\r\nGET la").await;
    done.finish().await;
    assert_eq!([done.next().await, done.next().await, done.next().await], [Some("+OK".to_string()), Some("1".to_string()), None]);
    check_scans(&addresses).await;
    check_unsupported_commands(&addresses[0]).await;
    cluster.check_events();
}

/// A paged scan returns every key once.
async fn check_scans(addresses: &[String]) {
    let mut redis = Redis::connect(&addresses[0]).await;
    let keys: Vec<String> = (0..250).map(|number| format!("scan:{number:03}")).collect();
    let sets: Vec<String> = keys.iter().map(|key| format!("SET {key} x")).collect();
    assert!(redis.pipeline(&sets).await.iter().all(|response| response == "+OK"));
    let (mut cursor, mut found, mut pages) = ("0".to_string(), Vec::new(), 0);
    loop {
        let page = redis.call(&format!("SCAN {cursor} MATCH scan:* COUNT 40 TYPE string")).await;
        let (next, listed) = page.trim_start_matches('[').trim_end_matches("]").split_once(" [").expect("a cursor and keys");
        found.extend(listed.split_whitespace().map(str::to_string));
        cursor = next.to_string();
        pages += 1;
        if cursor == "0" {
            break;
        }
    }
    assert_eq!((found, pages), (keys, 7));
    assert_eq!(redis.call("SCAN 0 MATCH scan:* TYPE set").await.matches("scan:").count(), 0);
    assert_eq!(redis.call("SCAN x").await, "-ERR invalid cursor");
}

/// Unsupported commands fail with a reason and an alternative.
async fn check_unsupported_commands(address: &str) {
    let mut redis = Redis::connect(address).await;
    for (command, message) in [
        ("SET a 1 IFDEQ 0", "digests"),
        ("DELEX a IFDNE 0", "digests"),
        ("FCALL f 0", "--resp-serial"),
        ("BLPOP a 0", "--resp-serial"),
        ("HEXPIRE a 1 FIELDS 1 b", "--resp-serial"),
        ("JSON.ARRAPPEND a $ 1", "JSON.SET"),
        ("XADD a * b c", "--resp-serial"),
        ("SORT a", "--resp-serial"),
        ("MOVE a 1", "DUMP"),
        ("FLUSHALL", "--resp-allow flush"),
        ("CLUSTER SLOTS", "cluster support disabled"),
        ("CONFIG SET save x", "only CONFIG GET"),
    ] {
        let refused = redis.call(command).await;
        assert!(refused.starts_with("-ERR ") && refused.contains(message), "{command}: {refused}");
    }
    assert_eq!(redis.call("GETEX a").await, "nil");
}

#[tokio::test]
async fn pipelines_preserve_per_key_order_and_response_order() {
    let cluster = Cluster::new("resp-order", 3).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[2].resp()).await;
    let (mut commands, mut expected) = (Vec::new(), Vec::new());
    for number in 0..200 {
        // Mix one hot key, distinct keys and whole-keyspace commands.
        for (command, response) in [
            (format!("SET same {number}"), "+OK".to_string()),
            ("GET same".to_string(), number.to_string()),
            (format!("SET key{number} {number}"), "+OK".to_string()),
            (format!("MGET same key{number} key{}", number + 1), format!("[{number} {number} nil]")),
            ("PING".to_string(), "+PONG".to_string()),
        ] {
            commands.push(command);
            expected.push(response);
        }
        if number % 50 == 0 {
            commands.extend([format!("DEL key{number}"), "DBSIZE".to_string(), format!("SET key{number} x")]);
            expected.extend([":1".to_string(), format!(":{}", number + 1), "+OK".to_string()]);
        }
    }
    assert_eq!(redis.pipeline(&commands).await, expected);
    // A change of connection state affects only later commands in the pipeline.
    let pipeline: Vec<u8> = ["GET nothing", "HELLO 3", "GET nothing", "HELLO 2", "GET nothing"]
        .iter()
        .flat_map(|command| encoded(&command.split(' ').collect::<Vec<_>>()))
        .collect();
    redis.send(&pipeline).await;
    assert_eq!(redis.next().await.as_deref(), Some("nil"));
    redis.resp3 = true;
    assert!(redis.next().await.is_some_and(|hello| hello.contains("proto=:3")));
    assert_eq!(redis.next().await.as_deref(), Some("null"));
    redis.resp3 = false;
    assert!(redis.next().await.is_some_and(|hello| hello.contains("proto :2")));
    assert_eq!(redis.next().await.as_deref(), Some("nil"));
    cluster.check_events();
}

#[tokio::test]
async fn counters_and_sets_lose_nothing_and_keys_expire() {
    let cluster = Cluster::new("resp-counters", 3).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    let mut clients = JoinSet::new();
    for (number, address) in addresses.iter().cloned().chain(addresses.iter().cloned()).enumerate() {
        clients.spawn(async move {
            let mut redis = Redis::connect(&address).await;
            for round in 0..25 {
                let responses =
                    redis.pipeline(&[format!("INCRBY hits {}", round + 1), format!("SADD tags {number}:{round} all")]).await;
                assert!(responses[0].starts_with(':'), "{responses:?}");
                assert!(matches!(responses[1].as_str(), ":0" | ":1" | ":2"), "{responses:?}");
            }
        });
    }
    while let Some(client) = clients.join_next().await {
        client.expect("no client has failed");
    }
    let mut redis = Redis::connect(&addresses[0]).await;
    redis.resp3 = true;
    assert!(redis.call("HELLO 3").await.contains("proto=:3"));
    assert_replies(
        &mut redis,
        &[
            ("GET hits", "1950"),
            ("DECRBY hits 50", ":1900"),
            ("DECR hits", ":1899"),
            ("INCR hits", ":1900"),
            ("TYPE hits", "+string"),
            ("INCRBY hits 9223372036854775807", "-ERR increment or decrement would overflow"),
            ("SCARD tags", ":151"),
            ("SISMEMBER tags all", ":1"),
            ("SREM tags all nothing", ":1"),
            ("SMISMEMBER tags all 0:0", "[:0 :1]"),
            ("TYPE tags", "+set"),
            ("GET tags", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("MGET tags hits", "[null 1900]"),
            ("SADD small b a b", ":2"),
            ("SMEMBERS small", "~[a b]"),
            ("SSCAN small 0 MATCH a*", "[0 [a]]"),
            ("SREM small a b", ":2"),
            ("EXISTS small", ":0"),
            ("SET plain 5", "+OK"),
            ("INCR plain", ":6"),
            ("SADD plain x", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ],
    )
    .await;
    check_expiry(&mut redis).await;
    cluster.check_events();
}

async fn check_expiry(redis: &mut Redis) {
    assert_replies(
        redis,
        &[
            ("SET volatile 1 EX 100", "+OK"),
            ("SET volatile 2 KEEPTTL", "+OK"),
            ("GET volatile", "2"),
            ("EXPIRE nothing 10", ":0"),
            ("TTL nothing", ":-2"),
            ("EXPIREAT volatile 4000000000", ":1"),
            ("EXPIRETIME volatile", ":4000000000"),
            ("PEXPIRETIME volatile", ":4000000000000"),
            ("PERSIST volatile", ":1"),
            ("PERSIST volatile", ":0"),
            ("TTL volatile", ":-1"),
            ("SETEX volatile 1000 3", "+OK"),
            ("PEXPIRE volatile -1", ":1"),
            ("GET volatile", "null"),
            ("PSETEX soon 1 x", "+OK"),
            ("SET over x PXAT 1", "+OK"),
            ("INCR count", ":1"),
            ("EXPIRE count 1000", ":1"),
            ("INCR count", ":2"),
        ],
    )
    .await;
    for key in ["soon", "over"] {
        until("the key to expire", async || (redis.call(&format!("GET {key}")).await == "null").then_some(())).await;
    }
    // An increment preserves the counter's TTL.
    let ttl: i64 = redis.call("TTL count").await.trim_start_matches(':').parse().expect("a number");
    assert!((900..=1_000).contains(&ttl), "{ttl}");
}

#[tokio::test]
async fn commands_require_authentication() {
    let folder = Folder::new("resp-token");
    let token = folder.path().join("token");
    std::fs::write(&token, "correct-horse-battery\n").expect("a file");
    let cluster = Cluster::new("resp-auth", 1)
        .serving(&[Frontend::Resp])
        .flags(&["--insecure", "--client-token-file", &token.display().to_string()])
        .form()
        .await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(
        &mut redis,
        &[
            ("GET a", "-NOAUTH Authentication required."),
            ("PING", "-NOAUTH Authentication required."),
            ("CLIENT LIST", "-NOAUTH Authentication required."),
            ("what", "-NOAUTH Authentication required."),
            ("AUTH wrong-horse-battery", WRONG_PASSWORD),
            ("AUTH admin correct-horse-battery", WRONG_PASSWORD),
            ("AUTH default correct-horse-battery", "+OK"),
            ("SET a 1", "+OK"),
            ("RESET", "+RESET"),
            ("GET a", "-NOAUTH Authentication required."),
            ("AUTH correct-horse-battery", "+OK"),
            ("GET a", "1"),
            ("HELLO 4", "-NOPROTO unsupported protocol version: use 2 or 3"),
        ],
    )
    .await;
    let mut other = Redis::connect(cluster.peers[0].resp()).await;
    assert!(other.call("HELLO 3").await.starts_with("-NOAUTH HELLO must be called"));
    other.send(&encoded(&["HELLO", "3", "AUTH", "default", "correct-horse-battery", "SETNAME", "ada"])).await;
    other.resp3 = true;
    assert!(other.next().await.is_some_and(|hello| hello.contains("proto=:3")));
    assert_eq!(other.call("CLIENT GETNAME").await, "ada");
    assert_eq!(redis.call("CLIENT LIST").await.matches(" addr=").count(), 2);
    // An unauthenticated client is limited to commands just large enough to authenticate.
    for (input, message) in [("*11\r\n", "invalid multibulk length"), ("*2\r\n$20000\r\n", "invalid bulk length")] {
        let mut anonymous = Redis::connect(cluster.peers[0].resp()).await;
        anonymous.send(input.as_bytes()).await;
        let refused = anonymous.next().await.expect("a reason");
        assert!(refused.starts_with("-ERR Protocol error") && refused.contains(message), "{refused}");
        assert_eq!(anonymous.next().await, None);
    }
    cluster.check_events();
}

const WRONG_PASSWORD: &str = "-WRONGPASS invalid username-password pair or user is disabled: the password is a token that has not been revoked \
     and has not expired, and the user is `default` or that token's name";

#[tokio::test]
async fn misbehaving_clients_do_not_affect_others() {
    let cluster = Cluster::new("resp-harm", 1).serving(&[Frontend::Resp]).form().await;
    let address = cluster.peers[0].resp();
    let mut good = Redis::connect(address).await;
    // Invalid lengths, nested arrays and malformed commands.
    let deep = "*1\r\n".repeat(100_000);
    for (input, message) in [
        ("*2147483647\r\n", "invalid multibulk length"),
        ("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1073741824\r\n", "invalid bulk length"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        (&deep, "expected '$', got '*'"),
        ("*1\r\n$4\r\nPINGxx", "does not end"),
        ("SET a \"b\r\n", "unbalanced quotes"),
    ] {
        let mut sender = Redis::connect(address).await;
        sender.send(input.as_bytes()).await;
        let refused = sender.next().await.expect("a reason");
        assert!(refused.contains(message), "{refused}");
    }
    // A client that never reads its responses gets backpressure and a bounded buffer.
    let value = "x".repeat(1 << 20);
    assert_eq!(good.call_args(&["SET", "large", &value]).await, "+OK");
    let mut non_reader = Redis::connect(address).await;
    non_reader.send(&encoded(&["GET", "large"]).repeat(300)).await;
    // A client that declares a large value and then stalls.
    let mut slow = Redis::connect(address).await;
    slow.send(b"*3\r\n$3\r\nSET\r\n$4\r\nslow\r\n$1048576\r\nx").await;
    let buffered = async |redis: &mut Redis| info_number(redis, "used_memory_buffers").await;
    until("unread responses to accumulate", async || (buffered(&mut good).await > 4 << 20).then_some(())).await;
    for number in 0..20 {
        assert_eq!(good.call(&format!("SET fine {number}")).await, "+OK");
        assert!(buffered(&mut good).await < 160 << 20);
    }
    // The non-reading client is eventually disconnected and its buffers are freed.
    until("the non-reading client to be disconnected", async || (buffered(&mut good).await < 1 << 20).then_some(())).await;
    // A client that keeps reading gets every response, whatever the total size.
    let mut reader = Redis::connect(address).await;
    reader.send(&encoded(&["GET", "large"]).repeat(100)).await;
    for _ in 0..100 {
        assert_eq!(reader.next().await.map(|response| response.len()), Some(1 << 20));
    }
    cluster.check_events();
}

#[tokio::test]
async fn writes_continue_with_one_peer_down_and_fail_without_a_quorum() {
    let mut cluster = Cluster::new("resp-gone", 3).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call("SET a before").await, "+OK");
    cluster.peers[2].kill().await;
    for number in 0..200 {
        let responses = redis.pipeline(&[format!("SET key{} {number}", number % 7), format!("GET key{}", number % 7)]).await;
        // A write in flight to the killed peer may have an unknown outcome. Acknowledged writes must be visible.
        if responses[0] == "+OK" {
            assert_eq!(responses[1], number.to_string());
        } else {
            assert!(responses[0].starts_with("-UN"), "{responses:?}");
        }
    }
    cluster.linked().await;
    assert_eq!(redis.call("GET a").await, "before");
    assert_eq!(redis.call("DEL a").await, ":1");
    assert_replies(&mut redis, &[("SETNX a 1", ":1"), ("SETNX a 2", ":0")]).await;
    cluster.peers[1].kill().await;
    let refused = redis.call("SET a after").await;
    assert!(refused.starts_with("-UNAVAILABLE ") || refused.starts_with("-UNKNOWN "), "{refused}");
    assert!(redis.call("MGET a b").await.starts_with("-UNAVAILABLE "));
    // Neither a true nor a false condition can be decided by one owner.
    for response in redis.pipeline(&["SET key0 x NX", "SETNX new x"].map(str::to_string)).await {
        assert!(response.starts_with("-UNAVAILABLE ") || response.starts_with("-UNKNOWN "), "{response}");
    }
    // A clean shutdown closes client connections.
    let mut stopping = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(stopping.call("ECHO open").await, "open");
    assert_eq!(cluster.peers[0].stop().await.code(), Some(0));
    assert_eq!(stopping.next().await, None);
    cluster.check_events();
}

#[tokio::test]
async fn reads_resolve_and_count_conflicts_and_return_documents_as_json() {
    let cluster = Cluster::new("resp-conflicts", 3).serving(&[Frontend::Resp]).form().await;
    let client = cluster.client().await;
    let first = client.put(put("both", Body::Bytes("first".into()))).await.expect("written");
    for value in ["left", "right"] {
        let put = henge::message::Put { context: first.context.clone(), ..put("both", Body::Bytes(value.into())) };
        client.put(put).await.expect("written");
    }
    let typed = henge::message::Typed::new("text/plain", b"typed").expect("a content type");
    client.put(put("typed", Body::Typed(typed))).await.expect("written");
    client.put(put("ada", json(&serde_json::json!({ "name": "Ada" })))).await.expect("written");
    let mut redis = Redis::connect(cluster.peers[1].resp()).await;
    assert_replies(
        &mut redis,
        &[
            ("GET both", "right"),
            ("GET ada", r#"{"name":"Ada"}"#),
            ("TYPE ada", "+hash"),
            ("GET typed", "typed"),
            ("STRLEN typed", ":5"),
            ("GETRANGE typed 1 -2", "ype"),
            ("TYPE typed", "+string"),
            ("MGET typed nothing", "[typed nil]"),
            ("EXPIRE typed 1000", ":1"),
            ("GET typed", "typed"),
            ("SADD typed x", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("SADD ada x", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ],
    )
    .await;
    let kept = henge::message::Typed::new("text/plain", b"typed").expect("a content type");
    assert_eq!(
        harness::read(&client, "typed").await.value,
        Some(henge::message::Value::Typed(kept)),
        "EXPIRE must keep the content type"
    );
    let info = redis.call("INFO stats").await;
    assert!(info.contains("conflicts_resolved:1\r\n") && info.contains("conflicts_hidden_siblings:1\r\n"), "{info}");
    // A RESP write supersedes both siblings.
    assert_replies(&mut redis, &[("SET both one", "+OK"), ("GET both", "one")]).await;
    assert!(redis.call("INFO stats").await.contains("conflicts_resolved:1\r\n"));
    cluster.check_events();
}

#[tokio::test]
async fn redis_cli_and_redis_benchmark_work() {
    if !tools::available("redis-cli", &["--version"]) {
        return;
    }
    let cluster = Cluster::new("resp-tools", 3).serving(&[Frontend::Resp]).flags(&["--resp-allow", "batch-multi"]).form().await;
    let addresses = cluster.resp_addresses();
    let port = addresses[0].rsplit_once(':').expect("a port").1.to_string();
    let cli = async |arguments: &[&str]| {
        let output = harness::process::run(Command::new("redis-cli").args(["-p", &port]).args(arguments)).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stdout
    };
    assert_eq!(cli(&["set", "a", "1"]).await, "OK\n");
    assert_eq!(cli(&["-3", "mget", "a", "b"]).await, "1\n\n");
    assert_eq!(cli(&["--scan", "--pattern", "a*"]).await, "a\n");
    assert_eq!(cli(&["-r", "10", "incr", "n"]).await.lines().last(), Some("10"));
    if tools::available("redis-benchmark", &["--version"]) {
        let arguments = ["-p", &port, "-t", "set,get,mset,incr,ping", "-n", "2000", "-P", "16", "-c", "20", "-r", "1000", "-q"];
        let output = harness::process::run(Command::new("redis-benchmark").args(arguments)).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        assert!(output.stdout.contains("MSET (10 keys): ") && !output.stdout.contains("rror"), "{output:?}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_redis_py_session_works() {
    if !tools::available("python3", &["-c", "import redis"]) {
        return;
    }
    let cluster = Cluster::new("resp-python", 3).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/resp_session.py");
    let ports: Vec<&str> = addresses.iter().map(|address| address.rsplit_once(':').expect("a port").1).collect();
    let output = harness::process::run(Command::new("python3").arg(script).args(ports)).await;
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{output:?}");
    cluster.check_events();
}
