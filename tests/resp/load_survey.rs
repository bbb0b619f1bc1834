//! The verdict of `henge load --dry-run` on commands, and the formats of old servers, KeyDB and append-only logs.

use super::assert_replies;
use super::servers::{Servers, start_redis};
use crate::harness::{Frontend, assert_contains};
use crate::resp_client::Redis;
use crc_fast::{CrcAlgorithm, checksum};
use serde_json::{Value, json};

/// Calls of subcommands that succeed at Redis in this order.
const SUBCOMMANDS: [(&str, &str); 11] = [
    ("config", "resetstat, get port, set timeout 0"),
    ("client", "id, info, list, setname a, getname, getredir, kill id 99999, no-evict on, pause 0, unpause, unblock 99999"),
    ("client", "tracking on optin, caching yes, trackinginfo, help"),
    ("command", "count, list, info get, docs get, getkeys get k, getkeysandflags get k"),
    ("latency", "latest, history fork, histogram get, reset, doctor"),
    ("memory", "usage k, doctor, stats, malloc-stats, purge"),
    ("pubsub", "channels, numpat, numsub, shardchannels, shardnumsub"),
    ("script", "load return, exists a, flush, debug no"),
    ("slowlog", "get, len, reset"),
    ("xgroup", "create s g 0 mkstream, setid s g 0, createconsumer s g c, delconsumer s g c, destroy s other"),
    ("xinfo", "stream s, groups s, consumers s g"),
];

/// The subcommands that Redis 7.0 lacks or would not answer here, with the start of henge's reply. A unit test in `served.rs` looks
/// them up in the table.
const UNCOUNTED_SUBCOMMANDS: [(&str, &str, &str); 6] = [
    ("client|no-touch", "on", "+OK"),
    ("client|reply", "on", "+OK"),
    ("client|setinfo", "lib-name a", "+OK"),
    ("config|rewrite", "", "-ERR"),
    ("latency|graph", "fork", "-ERR"),
    ("script|kill", "", "-NOTBUSY"),
];

/// A snapshot in the format of Redis 2.4, which has no checksum.
const OLD_SNAPSHOT: [&[u8]; 8] = [
    b"REDIS0002\xfe\0",
    // A string with an expiry in seconds.
    b"\xfd\xff\xff\xff\x7f\0\x07session\x01v",
    // A sorted set with scores in text.
    b"\x03\x04zset\x03\x01l\xff\x01m\x08-1.5e+20\x01n\xfe",
    // A list in one ziplist.
    b"\x0a\x04list\x12\x12\0\0\0\x0d\0\0\0\x02\0\0\x01x\x03\xc0\x07\0\xff",
    // A zipmap with a padded value and a long one.
    b"\x09\x04hash\x41\x11\x02\x01f\x01\x02v..\x01g\xfe\0\x01\0\0\0",
    &[b'w'; 256],
    b"\xff",
    // The end of the file.
    b"\xff",
];

/// The timestamp that KeyDB writes after the value in a payload, and before the key in a snapshot.
const KEYDB_TIMESTAMP: &[u8] = b"\xfa\x0bmvcc-tstamp\x1418446744073709551615";
const KEYDB_SNAPSHOT: [&[u8]; 8] = [
    b"REDIS0009\xfe\0",
    b"\x02\x06before\x01\x01m",
    KEYDB_TIMESTAMP,
    b"\x02\x08expiring\x02\x01m\x01n\xfa\x13keydb-subexpire-key\x01m\xfa\x14keydb-subexpire-when\x0d4000000000000",
    KEYDB_TIMESTAMP,
    b"\x02\x05after\x01\x01m",
    b"\x40\x03job\x06return\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\x01k\0",
    b"\xff\0\0\0\0\0\0\0\0",
];

async fn dry_run(servers: &Servers, url: &str, code: i32) -> Value {
    serde_json::from_str(&servers.shell(&format!("henge load {url} --dry-run --json"), code).await.stdout).unwrap()
}

fn write_file(servers: &Servers, name: &str, parts: &[&[u8]]) {
    std::fs::write(servers.cluster.folder.path().join(name), parts.concat()).unwrap();
}

#[tokio::test]
async fn a_dry_run_names_exactly_the_subcommands_that_henge_refuses() {
    let Some(mut servers) = Servers::start("survey-subcommands").await else { return };
    let mut serial = servers.connect(Frontend::Serial).await;

    let mut replies = Vec::new();
    for (command, calls) in SUBCOMMANDS {
        for arguments in calls.split(", ") {
            let call = format!("{command} {arguments}");
            assert!(!servers.redis.call(&call).await.starts_with('-'), "{call}");
            replies.push((format!("{command}|{}", arguments.split(' ').next().unwrap()), serial.call(&call).await));
        }
    }

    let report = dry_run(&servers, "$URL", 0).await;
    let missing = &report["serial_port"]["missing_commands"];
    assert_eq!(missing, &json!({}));
    for (name, reply) in &replies {
        let is_named = missing.get(name).is_some() || report["administrative_commands"].get(name).is_some();
        assert_eq!(is_named, reply.starts_with('-'), "{name}: {reply}");
    }

    for (name, arguments, expected) in UNCOUNTED_SUBCOMMANDS {
        let call = format!("{} {arguments}", name.replace('|', " "));
        let reply = serial.call(call.trim_end()).await;
        assert!(reply.starts_with(expected), "{call}: {reply}");
        replies.push((name.into(), reply));
    }

    // The calls cover every subcommand that Redis has for a command of henge, so a new handler cannot go unnoticed.
    let address = servers.cluster.peers[0].address_of(Frontend::Serial);
    let supported = servers.shell(&format!("redis-cli -u redis://{address} COMMAND LIST"), 0).await.stdout;
    for name in servers.shell("redis COMMAND LIST", 0).await.stdout.lines() {
        let Some((command, subcommand)) = name.split_once('|') else { continue };
        // The tests of these commands compare their subcommands with Valkey's.
        let has_own_tests = ["acl", "function", "object"].contains(&command);
        if subcommand != "help" && !has_own_tests && supported.lines().any(|line| line == command) {
            assert!(replies.iter().any(|(called, _)| called == name), "add {name} to SUBCOMMANDS");
        }
    }
}

#[tokio::test]
async fn the_commands_of_administrators_and_tools_count_against_neither_port() {
    let Some(mut servers) = Servers::start("survey-administrators").await else { return };
    for call in ["SET k v", "LASTSAVE", "ACL WHOAMI", "OBJECT ENCODING k", "MEMORY DOCTOR", "REPLICAOF NO ONE", "REPLCONF capa eof"]
    {
        assert!(!servers.redis.call(call).await.starts_with('-'), "{call}");
    }
    let report = servers.shell("henge load $URL; henge load $URL --dry-run", 0).await.stdout;
    assert_contains(&report, &["Both ports lack", "LASTSAVE (1 call)", "MEMORY DOCTOR (1 call)"]);
    assert!(!report.contains("It lacks") && !report.contains("Not checked") && !report.contains("FUNCTION DUMP"), "{report}");

    // Without COMMAND, the server does not say which commands are an administrator's.
    assert_replies(&mut servers.redis, &[("ACL SETUSER default -command -config -function", "+OK")]).await;
    let report = servers.shell("henge load $URL --dry-run", 0).await.stdout;
    assert_contains(report.split_once("Not checked:").unwrap().1, &["CONFIG"]);

    // An application may depend on this one.
    servers.redis.call("OBJECT IDLETIME k").await;
    assert_eq!(dry_run(&servers, "$URL", 4).await["serial_port"]["missing_commands"], json!({ "object|idletime": 1 }));
}

#[tokio::test]
async fn a_dry_run_says_that_the_statistics_were_withheld() {
    let Some(mut servers) = Servers::start("survey-withheld").await else { return };
    let sections = ["server", "memory", "stats", "replication", "cluster", "keyspace"].map(|section| format!("+info|{section}"));
    assert_eq!(servers.redis.call(&format!("ACL SETUSER default -info {}", sections.join(" "))).await, "+OK");
    assert_contains(&dry_run(&servers, "$URL", 0).await["unchecked"].to_string(), &["INFO commandstats"]);
}

#[tokio::test]
async fn an_old_snapshot_is_read_as_redis_reads_it() {
    let Some(mut servers) = Servers::start("survey-old").await else { return };
    write_file(&servers, "dump.rdb", &OLD_SNAPSHOT);
    assert_replies(&mut servers.redis, &[("DEBUG RELOAD NOSAVE", "+OK")]).await;

    let loaded = servers.shell("henge load dump.rdb --serial; henge load $URL --serial --verify", 0).await;
    assert_contains(&loaded.stdout, &["4 keys: 4 matched"]);
    assert_contains(&loaded.stderr, &["no checksum"]);
    assert_contains(&servers.shell("head -c -1 dump.rdb >short.rdb; henge load short.rdb", 4).await.stderr, &["truncated"]);
}

#[tokio::test]
async fn the_keys_of_keydb_are_loaded_unless_their_members_expire() {
    let Some(servers) = Servers::start("survey-keydb").await else { return };
    write_file(&servers, "keydb.rdb", &KEYDB_SNAPSHOT);
    let loaded = servers.shell("henge load keydb.rdb", 4).await;
    assert_contains(&loaded.stdout, &["4 keys: 2 acknowledged, 2 unsupported"]);
    assert_contains(&loaded.stderr, &["key expiring: some of its members expire", "key job: it is a cron job"]);

    let payload = [&b"\0\x05value"[..], KEYDB_TIMESTAMP, b"\x09\0"].concat();
    write_file(&servers, "payload", &[&payload, &checksum(CrcAlgorithm::Crc64Redis, &payload).to_le_bytes()]);
    for port in [Frontend::Resp, Frontend::Serial] {
        let address = servers.cluster.peers[0].address_of(port);
        servers.shell(&format!("redis-cli -u redis://{address} -x RESTORE restored 0 <payload"), 0).await;
        assert_eq!(servers.connect(port).await.call("GET restored").await, "value");
    }

    // SISMEMBER stands in for KeyDB's `PTTL key member`, so that every member of a set has 1 ms left.
    write_file(&servers, "keydb.conf", &[b"rename-command PTTL \"\"\nrename-command SISMEMBER PTTL\n"]);
    let (port, _process) = start_redis(servers.cluster.folder.path(), &["--include", "keydb.conf"]).await;
    assert_replies(&mut Redis::connect(&format!("127.0.0.1:{port}")).await, &[("SET k v", "+OK"), ("SADD set m", ":1")]).await;
    let loaded = servers.shell(&format!("henge load redis://127.0.0.1:{port}"), 4).await;
    assert_contains(&loaded.stdout, &["2 keys: 1 acknowledged, 1 unsupported"]);
    assert_contains(&loaded.stderr, &["key set: some of its members expire"]);
}

#[tokio::test]
async fn every_form_of_an_append_only_log_is_named_with_the_way_to_load_it() {
    let Some(servers) = Servers::start("survey-append-only").await else { return };
    let (port, _process) = start_redis(servers.cluster.folder.path(), &["--appendonly", "yes", "--appendfsync", "always"]).await;
    // Redis listens before it creates its log, but replies only afterwards.
    Redis::connect(&format!("127.0.0.1:{port}")).await.call("PING").await;
    let prepare = [
        "cp appendonlydir/*.incr.aof empty.aof",
        &format!("redis-cli -p {port} SET k v"),
        "cat appendonlydir/*.incr.aof >commands",
        "printf '#TS:1700000000\\r\\n' | cat - commands >timestamped",
        "cat $F/redis-6.2.rdb commands >appendonly.aof",
    ];
    servers.shell(&prepare.join("; "), 0).await;

    let directories = [".", "appendonlydir"].map(|input| (input, 2));
    let files =
        ["appendonlydir/*.manifest", "appendonlydir/*.incr.aof", "empty.aof", "timestamped", "appendonly.aof", "- <commands"];
    for (input, code) in directories.into_iter().chain(files.map(|input| (input, 4))) {
        let refusal = servers.shell(&format!("henge load {input}"), code).await;
        assert_contains(&refusal.stderr, &["an append-only", "redis-server --appendonly yes --dir COPY"]);
    }
    assert_eq!(servers.connect(Frontend::Resp).await.call("DBSIZE").await, ":0");
}
