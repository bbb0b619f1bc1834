//! Function libraries and TTLs of hash fields in loads, exports, payloads and backups.

use super::live_load::{ended, follow_url};
use super::servers::Servers;
use super::valkey::Valkey;
use super::{assert_replies, last_reply};
use crate::harness::{Frontend, assert_contains, henge};
use crate::resp_client::Redis;
use rustix::process::Signal;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-5/backup.henge");
/// With the library `answers`, the contents of the fixture of backup format 5.
const FILL: &str = "HSET hash a 1 b 2 c 3; HPEXPIREAT hash 4000000000000 FIELDS 1 a; HPEXPIREAT hash 4000000000001 FIELDS 1 b; \
    PEXPIREAT hash 4100000000000; HSET plain f v";
const FILLED: &[(&str, &str)] = &[
    ("HPEXPIRETIME hash FIELDS 3 a b c", "[:4000000000000 :4000000000001 :-1]"),
    ("HMGET hash a b c", "[1 2 3]"),
    ("PEXPIRETIME hash", ":4100000000000"),
    ("FCALL answers 0", ":42"),
];

/// Loads a library with one function of the same name.
async fn load_library(redis: &mut Redis, name: &str, result: u32) {
    let source = format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
    assert_eq!(redis.call_args(&["FUNCTION", "LOAD", "REPLACE", &source]).await, name);
}

async fn fill(redis: &mut Redis) {
    last_reply(redis, FILL).await;
    load_library(redis, "answers", 42).await;
}

async fn empty(redis: &mut Redis) {
    assert_eq!(last_reply(redis, "FLUSHALL; FUNCTION FLUSH").await, "+OK");
}

#[tokio::test]
async fn the_manuals_user_copies_libraries_and_a_load_fails_if_they_are_withheld() {
    let Some(mut servers) = Servers::start("transfer-rights").await else { return };
    let mut serial = servers.connect(Frontend::Serial).await;
    let manual = include_str!("../../docs/use/from-redis.md");
    let create_user = manual.lines().find(|line| line.starts_with("ACL SETUSER mover")).unwrap();
    assert_replies(&mut servers.redis, &[(create_user, "+OK"), ("SET a 1", "+OK")]).await;
    load_library(&mut servers.redis, "answers", 42).await;

    let [load, survey] =
        ["--serial", "--dry-run"].map(|flag| format!("henge load redis://mover:PASSWORD@127.0.0.1:{} {flag}", servers.port));
    assert_contains(&servers.shell(&format!("{load}; {load} --verify"), 0).await.stdout, &["function libraries: 1 matching"]);
    assert_eq!(serial.call("FCALL answers 0").await, ":42");

    empty(&mut serial).await;
    assert_eq!(servers.redis.call("ACL SETUSER mover -function").await, "+OK");
    for flags in ["", "--verify", "--follow"] {
        assert_contains(&servers.shell(&format!("{load} {flags}"), 4).await.stderr, &["NOPERM", "+function|dump", "--match '*'"]);
    }
    assert_eq!(serial.call("DBSIZE").await, ":0");
    assert_contains(&servers.shell(&survey, 4).await.stdout, &["cannot take the Redis functions"]);
    assert_contains(&servers.shell(&format!("{load} --match '*'"), 0).await.stderr, &["functions are left out"]);

    // Without libraries there is nothing to say, unless the server withholds their number too.
    assert_eq!(servers.redis.call("FUNCTION FLUSH").await, "+OK");
    let output = servers.shell(&format!("{load}; {load} --verify; {survey}"), 0).await;
    assert!(!(output.stdout + &output.stderr).contains("Redis functions"));
    assert_eq!(servers.redis.call("ACL SETUSER mover -info +info|keyspace +info|server").await, "+OK");
    assert_contains(&servers.shell(&load, 4).await.stderr, &["+function|dump"]);
}

#[tokio::test]
async fn libraries_and_field_ttls_move_in_from_valkey_and_out_again() {
    let Some(mut servers) = Servers::start("transfer-valkey").await else { return };
    let Some(valkey) = Valkey::start(&servers.cluster).await else { return };
    servers.port = valkey.address.rsplit_once(':').unwrap().1.parse().unwrap();
    let mut source = valkey.connect().await;
    let mut serial = servers.connect(Frontend::Serial).await;
    fill(&mut source).await;

    let survey = servers.shell("redis SAVE; henge load dump.rdb --dry-run", 0).await.stdout;
    assert_contains(&survey, &["sharded port cannot take 1 key", "serial port takes all keys", "function libraries: 1 valid"]);
    let sharded = servers.shell("henge load $URL", 4).await.stderr;
    assert_contains(&sharded, &["key hash: some of its fields expire", "only the serial port runs them"]);
    assert_contains(&servers.shell("henge load $URL --serial --match plain", 0).await.stderr, &["functions are left out"]);

    for input in ["dump.rdb", "$URL"] {
        empty(&mut serial).await;
        load_library(&mut serial, "answers", 0).await;
        let loaded = servers.shell(&format!("henge load {input} --serial; henge load {input} --serial --verify"), 0).await;
        assert_contains(&loaded.stdout, &["function libraries: 1 replaced", "function libraries: 1 matching"]);
        assert_replies(&mut serial, FILLED).await;
    }

    empty(&mut source).await;
    servers.shell("henge export --serial | redis --pipe", 0).await;
    assert_replies(&mut source, FILLED).await;

    // Valkey and henge restore each other's payloads. redis-cli ends its output with a newline.
    let [at_serial, at_sharded] = [Frontend::Serial, Frontend::Resp]
        .map(|port| format!("redis-cli -u redis://{}", servers.cluster.peers[0].address_of(port)));
    let copy = |from: &str, to: &str| format!("{from} DUMP hash | head -c -1 | {to} -x RESTORE copy 0");
    for (from, to, redis) in [("redis", &*at_serial, &mut serial), (&at_serial, "redis", &mut source)] {
        assert_eq!(servers.shell(&copy(from, to), 0).await.stdout, "OK\n");
        assert_replies(redis, &[("HPEXPIRETIME copy FIELDS 3 a b c", FILLED[0].1)]).await;
    }
    assert_contains(&servers.shell(&copy("redis", &at_sharded), 0).await.stdout, &["serial port"]);

    last_reply(&mut source, "HPERSIST hash FIELDS 1 a").await;
    load_library(&mut source, "dropped", 1).await;
    let differences = servers.shell("henge load $URL --serial --verify", 4).await.stderr;
    assert_contains(&differences, &["key hash: it has another value", "function library dropped: not found"]);

    // After a trial, henge has a library already when the follower first sees it.
    load_library(&mut serial, "dropped", 1).await;
    let mut follower = follow_url(&servers, &servers.url(), "follower", "--serial").await;
    last_reply(&mut source, "HPEXPIREAT plain 4000000000002 FIELDS 1 f; HPEXPIRE hash 1 FIELDS 1 c; FUNCTION DELETE dropped").await;
    load_library(&mut source, "answers", 43).await;
    follower.signal(Signal::INT);
    ended(follower, 0).await;

    let expiries = [("HPEXPIRETIME plain FIELDS 1 f", "[:4000000000002]"), ("HPEXPIRETIME hash FIELDS 2 a c", "[:-1 :-2]")];
    assert_replies(&mut serial, &expiries).await;
    assert_eq!(serial.call("FCALL answers 0").await, ":43");
    assert_contains(&serial.call("FCALL dropped 0").await, &["not found"]);

    // Redis has two encodings of its own.
    servers.shell("henge load $F/redis-8.8-unsupported.rdb --serial", 4).await;
    for hash in ["expiring FIELDS 2 f g", "expiring-large FIELDS 2 g f"] {
        assert_eq!(serial.call(&format!("HPEXPIRETIME {hash}")).await, "[:4000000000000 :-1]");
    }
}

#[tokio::test]
async fn backups_hold_libraries_and_field_ttls() {
    let Some(mut servers) = Servers::start("transfer-backup").await else { return };
    let mut serial = servers.connect(Frontend::Serial).await;
    fill(&mut serial).await;

    for (flags, libraries) in [("online", 1), ("hash --prefix hash", 0), ("plain --prefix plain", 0)] {
        let report = servers.shell(&format!("henge backup {flags} --json"), 0).await.stdout;
        assert_contains(&report, &[&format!("\"libraries\":{libraries}")]);
    }
    servers.cluster.peers[0].stop().await;
    let offline = servers.cluster.folder.path().join("offline");
    let dir = servers.cluster.peers[0].dir.to_str().unwrap();
    assert_contains(&henge(&["backup", offline.to_str().unwrap(), "--from-dir", dir]).await.stdout, &["1 function library"]);
    servers.cluster.peers[0].start().await;

    let mut serial = servers.connect(Frontend::Serial).await;
    for backup in ["online", "offline", FIXTURE] {
        empty(&mut serial).await;
        let restored = servers.shell(&format!("henge restore {backup}"), 0).await.stdout;
        assert_contains(&restored, &["2 keys: 2 created", "function libraries: 1 created"]);
        assert_replies(&mut serial, FILLED).await;
    }

    load_library(&mut serial, "answers", 0).await;
    assert_contains(&servers.shell("henge restore online", 7).await.stderr, &["library answers: exists with another source"]);

    // A token for all of one database moves its keys, and changes no library.
    load_library(&mut servers.redis, "answers", 42).await;
    let limit = "henge token create app --rights write --db 0 >app.token; export HENGE_TOKEN_FILE=app.token";
    let limited = servers.shell(&format!("{limit}; henge restore online --overwrite; henge load $URL --serial"), 0).await.stderr;
    assert_eq!(limited.matches("needs a token with write rights on all keys").count(), 2, "{limited}");
    assert_eq!(serial.call("FCALL answers 0").await, ":0");

    serial.call("HPERSIST hash FIELDS 1 a").await;
    let restored = servers.shell("henge restore online --overwrite", 0).await.stdout;
    assert_contains(&restored, &["1 replaced, 1 already matching", "function libraries: 1 replaced"]);
    assert_replies(&mut serial, FILLED).await;
}
