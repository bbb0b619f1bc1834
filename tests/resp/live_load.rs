//! Copying a running Redis, and following its changes.

use super::servers::Servers;
use super::{assert_replies, last_reply};
use crate::harness::process::Process;
use crate::harness::{Frontend, assert_contains, free_ports, until};
use rustix::process::Signal;
use std::time::Duration;

const PORTS: [(Frontend, &str); 2] = [(Frontend::Resp, ""), (Frontend::Serial, "--serial")];

async fn follow(servers: &Servers, name: &str, flag: &str) -> Process {
    follow_url(servers, &servers.url(), name, flag).await
}

/// Starts `load --follow`, and waits for the end of its first copy.
pub async fn follow_url(servers: &Servers, url: &str, name: &str, flag: &str) -> Process {
    let command = format!("--peer {} load {url} --follow {flag}", servers.cluster.peers[0].address);
    let follower =
        Process::start(servers.cluster.folder.path(), name, &Vec::from_iter(command.split_whitespace().map(String::from)));
    until("the first copy ends", async || follower.stderr().contains("s behind").then_some(())).await;
    follower
}

/// Waits for a follower to end with this code, and returns its messages.
pub async fn ended(mut follower: Process, code: i32) -> String {
    assert_eq!(follower.wait().await.code(), Some(code), "{}", follower.stderr());
    follower.stderr()
}

#[tokio::test]
async fn a_server_is_copied_and_compared_in_both_directions() {
    let Some(mut servers) = Servers::start("live-copy").await else { return };
    servers.shell("redis <$F/commands.txt", 0).await;
    let original = servers.probe_redis().await;

    let first_port = servers.shell("henge load $URL", 4).await;
    assert_contains(&first_port.stdout, &["26 keys: 21 acknowledged, 5 unsupported"]);
    let serial_port = servers.shell("henge load $URL --serial; henge load $URL --serial --verify", 0).await;
    assert_contains(&serial_port.stdout, &["26 keys: 26 acknowledged", "26 keys: 26 matched"]);

    servers.shell("redis FLUSHALL; henge export --serial --format resp | redis --pipe", 0).await;
    assert_eq!(servers.probe_redis().await, original);

    servers
        .shell("redis DEL list list-long list-nodes stream stream-empty int8; redis HSET hash born 1; redis PERSIST zset", 0)
        .await;
    for (_, flag) in PORTS {
        let differences = servers.shell(&format!("henge load $URL --verify {flag}"), 4).await;
        assert_contains(&differences.stderr, &["key int8: only henge has it", "key hash: ", "key zset: expected no expiry"]);
    }
}

#[tokio::test]
async fn a_follower_ends_level_with_the_server_and_counts_no_increment_twice() {
    let Some(mut servers) = Servers::start("live-follow").await else { return };
    let changes = "DEL gone; RENAME old new; HDEL hash a; PERSIST kept; PEXPIRE brief 1; MOVE moved 2; SPOP set 9; \
        EVAL redis.call('SET','undeclared',1) 0; ZUNIONSTORE union 1 ranks; SET type v";

    for (port, flag) in PORTS {
        let fill = "FLUSHALL; MSET gone 1 old 2 brief 3 moved 4; SET kept 5 EX 999; HSET hash a 1 b 2; SADD set m; ZADD ranks 1 m";
        last_reply(&mut servers.redis, &format!("{fill}; SADD type m")).await;
        let mut follower = follow(&servers, &format!("follower{flag}"), flag).await;

        servers.redis.pipeline(&vec!["INCR count".to_string(); 500]).await;
        assert_eq!(last_reply(&mut servers.redis, changes).await, "+OK");
        assert_eq!(servers.redis.call("WAIT 1 50").await, ":0", "a follower is no replica");
        follower.signal(Signal::INT);
        assert_eq!(follower.wait().await.code(), Some(0), "{}", follower.stderr());

        servers.shell(&format!("henge load $URL --verify {flag}"), 0).await;
        let expected = [("MGET count gone new undeclared type", "[500 nil 2 1 v]"), ("SELECT 2", "+OK"), ("GET moved", "4")];
        assert_replies(&mut servers.connect(port).await, &expected).await;
    }
}

#[tokio::test]
async fn a_follower_fails_at_a_flush_and_while_clients_write() {
    let Some(mut servers) = Servers::start("live-follow-errors").await else { return };
    servers.redis.call("SET a 1").await;
    let follower = follow(&servers, "flushed", "").await;
    servers.redis.call("FLUSHDB").await;
    assert_contains(&ended(follower, 4).await, &["has run FLUSHDB"]);

    servers.redis.call("DEBUG POPULATE 10000").await;
    for (name, write) in [("increments", "INCR a"), ("deletions", "GETDEL key:#")] {
        let mut follower = follow(&servers, name, "--serial --patience 3").await;
        follower.signal(Signal::INT);
        for number in 0.. {
            if follower.exit_status().is_some() {
                break;
            }
            servers.redis.call(&write.replace('#', &number.to_string())).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(follower.wait().await.code(), Some(4), "{name}");
        assert_contains(&follower.stderr(), &["have not stopped writing", "flush it"]);
    }

    let replica = format!("redis REPLICAOF 127.0.0.1 {}", free_ports(1));
    assert_contains(&servers.shell(&format!("{replica}; henge load $URL --follow"), 4).await.stderr, &["needs the master"]);
    assert_contains(&servers.shell("henge load $URL --serial", 4).await.stderr, &["has lost its master"]);
}

#[tokio::test]
async fn a_follower_waits_for_the_writers_but_not_for_expiries_and_leaves_no_stale_value() {
    let Some(mut servers) = Servers::start("live-follow-end").await else { return };
    servers.redis.call("HSET grows a 1").await;
    let mut follower = follow(&servers, "follower", "").await;
    follower.signal(Signal::INT);

    let mut count = 0;
    while !follower.stderr().contains("clients still write") {
        count += 1;
        servers.redis.call("INCR count").await;
    }
    servers.redis.call(&format!("HSET grows b {}", "x".repeat(2 << 20))).await;
    servers.redis.call_args(&["EVAL", "for i = 1, 3000 do redis.call('SET', 'brief' .. i, 1, 'PX', 50 * i) end", "0"]).await;

    assert_eq!(follower.wait().await.code(), Some(4));
    assert_contains(&follower.stderr(), &["key grows: ", "1 key not loaded"]);
    assert_eq!(servers.connect(Frontend::Resp).await.call("MGET count grows").await, format!("[{count} nil]"));
}

#[tokio::test]
async fn an_idle_worker_of_a_stream_is_no_difference() {
    let Some(servers) = Servers::start("live-idle-worker").await else { return };
    let read = "redis XREADGROUP GROUP g c STREAMS s '>'";
    let load = format!("redis XADD s 1 f v; redis XGROUP CREATE s g 0; {read}; henge load $URL --serial");
    servers.shell(&format!("{load}; {read}; redis XREADGROUP GROUP g c STREAMS s 0; henge load $URL --serial --verify"), 0).await;
    servers.shell("redis XACK s g 1; henge load $URL --serial --verify", 4).await;
}

#[tokio::test]
async fn a_dry_run_names_the_served_commands_that_a_port_lacks() {
    let Some(mut servers) = Servers::start("live-dry-run").await else { return };
    last_reply(&mut servers.redis, "SET a 1; LPUSH jobs 1; RENAME a b; BGSAVE").await;
    let report = servers.shell("henge load $URL --dry-run", 0).await.stdout;
    let (first, serial) = report.split_once("The serial port").unwrap();
    assert_contains(first, &["cannot take 1 key", "LPUSH (1 call)", "--resp-allow: RENAME (1 call)."]);
    assert!(serial.contains("takes all keys") && !serial.contains("lacks"), "{serial}");

    servers.redis.call("MOVE b 1").await;
    assert_contains(&servers.shell("henge load $URL --dry-run", 4).await.stdout, &["served: MOVE (1 call)."]);
}

#[tokio::test]
async fn a_server_may_require_a_password_and_tls() {
    let Some(servers) = Servers::start("live-access").await else { return };
    let port = free_ports(1);
    let tls = format!("tls-cert-file tls/peer.pem tls-key-file tls/peer.key tls-ca-cert-file tls/ca.pem tls-port {port}");
    servers.shell(&format!("henge tls init --dir tls peer; redis SET a 1; redis CONFIG SET {tls} requirepass p@ss/word"), 0).await;

    let rights = "+@read +@connection +info +time +psync +replconf";
    servers.shell(&format!("redis -a p@ss/word ACL SETUSER mover on '>word' '~*' {rights}"), 0).await;

    let plain = format!("127.0.0.1:{}", servers.port);
    assert_contains(&servers.shell("henge load $URL", 4).await.stderr, &["password"]);
    let wrong = servers.shell(&format!("henge load redis://:secret@{plain}"), 4).await.stderr;
    assert!(wrong.contains("WRONGPASS") && !wrong.contains("secret"), "{wrong}");
    servers.shell(&format!("henge load redis://default:p%40ss%2Fword@{plain}"), 0).await;
    let limited = format!("REDISCLI_AUTH=word henge load redis://mover:@{plain}");
    servers.shell(&format!("{limited} --dry-run; {limited} --verify"), 0).await;
    servers.shell(&format!("redis -a p@ss/word ACL SETUSER mover -time; {limited}"), 0).await;

    let secure = format!("REDISCLI_AUTH=p@ss/word henge load rediss://127.0.0.1:{port} --verify");
    assert_contains(&servers.shell(&secure, 3).await.stderr, &["certificate"]);
    let files = "--redis-tls-ca tls/ca.pem --redis-tls-cert tls/peer.pem --redis-tls-key tls/peer.key";
    assert_contains(&servers.shell(&format!("{secure} {files}"), 0).await.stdout, &["1 key: 1 matched"]);
}
