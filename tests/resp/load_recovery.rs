//! Following a server that withholds commands, closes connections or loses its keys.

use super::last_reply;
use super::live_load::{ended, follow_url};
use super::servers::{Servers, start_redis};
use crate::harness::process::Process;
use crate::harness::{Frontend, assert_contains, free_ports, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use std::process::Stdio;
use std::time::Instant;
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

/// The commands that a managed service may withhold.
const MANAGED: &str = "PSYNC SYNC REPLCONF CONFIG MEMORY CLIENT COMMAND";

/// A server on which only the test knows the names of some commands. They have the prefix `OWN-`.
struct Source {
    url: String,
    port: u16,
    redis: Redis,
    process: Child,
}

impl Source {
    async fn start(servers: &Servers, withheld: &str, flags: &str) -> Source {
        let renames = Vec::from_iter(withheld.split_whitespace().map(|name| format!("--rename-command {name} OWN-{name}")));
        let flags = format!("--repl-diskless-sync-delay 0 {flags} {}", renames.join(" "));
        let (port, process) = start_redis(servers.cluster.folder.path(), &Vec::from_iter(flags.split_whitespace())).await;
        Source {
            url: format!("redis://127.0.0.1:{port}"),
            port,
            redis: Redis::connect(&format!("127.0.0.1:{port}")).await,
            process,
        }
    }

    async fn follow(&self, servers: &Servers) -> Process {
        follow_url(servers, &self.url, &format!("follower-{}", self.port), "--serial").await
    }

    /// Runs commands as one block, so that the load cannot act between them.
    async fn run(&mut self, commands: &str) {
        let reply = last_reply(&mut self.redis, &format!("MULTI; {commands}; EXEC")).await;
        assert!(reply.starts_with('[') && !reply.contains("ERR"), "{commands}: {reply}");
    }
}

async fn until_reply(redis: &mut Redis, command: &str, part: &str) {
    until("the expected reply arrives", async || redis.call(command).await.contains(part).then_some(())).await;
}

async fn finish(mut follower: Process) -> String {
    follower.signal(Signal::INT);
    ended(follower, 0).await
}

#[tokio::test]
async fn a_managed_server_is_followed_by_its_notifications_and_compared_at_the_end() {
    let Some(servers) = Servers::start("load-managed").await else { return };
    let mut source = Source::start(&servers, MANAGED, "").await;
    let mut henge = servers.connect(Frontend::Serial).await;
    source.run("MSET gone 1 old 2 unnoticed 3; XADD s 1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >").await;
    let follower = source.follow(&servers).await;

    source.run("DEL unnoticed").await;
    until("the load warns", async || follower.stderr().contains("notify-keyspace-events").then_some(())).await;
    source.redis.call("OWN-CONFIG SET notify-keyspace-events EA").await;
    source.run("DEL gone; RENAME old new; XACK s g 1").await;
    until_reply(&mut henge, "MGET gone old new unnoticed", "[nil nil 2 3]").await;

    finish(follower).await;
    servers.shell(&format!("henge load {} --serial --verify", source.url), 0).await;
}

#[tokio::test]
async fn a_dry_run_says_how_a_server_can_be_followed_without_becoming_its_replica() {
    let Some(servers) = Servers::start("load-verdict").await else { return };
    for (withheld, flags, verdict) in [
        ("", "", "will connect as a replica"),
        ("PSYNC", "--notify-keyspace-events Ex", "they are off for some or all changes; add the letters E and A"),
        ("REPLCONF", "--notify-keyspace-events KA", "will use keyspace notifications"),
        (MANAGED, "", "does not tell whether they are on"),
    ] {
        let mut source = Source::start(&servers, withheld, flags).await;
        assert_contains(&servers.shell(&format!("henge load {} --dry-run", source.url), 0).await.stdout, &[verdict]);
        assert_contains(&source.redis.call("INFO").await, &["sync_full:0", "rdb_changes_since_last_save:0"]);
    }
}

#[tokio::test]
async fn closed_connections_lead_to_a_comparison() {
    let Some(servers) = Servers::start("load-gap").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    for (database, withheld, kind) in [(1, "", "replica"), (2, "PSYNC", "pubsub")] {
        let mut source = Source::start(&servers, withheld, "--notify-keyspace-events KA").await;
        source.run(&format!("SELECT {database}; MSET gone 1 changed 1 same 1")).await;
        let follower = source.follow(&servers).await;

        source.run(&format!("CLIENT KILL TYPE normal; CLIENT KILL TYPE {kind}; DEL gone; INCR changed")).await;
        henge.call(&format!("SELECT {database}")).await;
        until_reply(&mut henge, "MGET gone changed same", "[nil 2 1]").await;
        source.run("INCR changed").await;
        until_reply(&mut henge, "MGET changed", "[3]").await;
        assert_contains(&finish(follower).await, &["may have been missed"]);
    }
}

#[tokio::test]
async fn a_follower_outlasts_a_long_script_and_a_backlog_that_overflows() {
    let Some(servers) = Servers::start("load-overflow").await else { return };
    let mut source = Source::start(&servers, "", "--lua-time-limit 1").await;
    source.run("MSET a 1 gone 1").await;
    let follower = source.follow(&servers).await;

    let script = "repeat until redis.call('INFO', 'errorstats'):find('BUSY')";
    assert_eq!(source.redis.call_args(&["EVAL", script, "0"]).await, "nil");

    // One long name fills the backlog at once, however fast the load is.
    source.run("EVAL redis.call('DEL','a',string.rep('x',26000000)) 0; DEL gone; SET new 1").await;
    assert_contains(&finish(follower).await, &["may have been missed"]);
    assert_eq!(servers.connect(Frontend::Serial).await.call("MGET a gone new").await, "[nil nil 1]");
}

#[tokio::test]
async fn without_counts_of_commands_a_sample_tells_deletions_from_a_flush() {
    let Some(servers) = Servers::start("load-sample").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    for (database, removal, code, keys) in [(1, "DEL 1", 0, ":99"), (2, "FLUSHDB; SET 1 1", 4, ":100")] {
        let mut source = Source::start(&servers, "", "").await;
        source.run(&format!("SELECT {database}")).await;
        source.redis.call_args(&["EVAL", "for i = 1, 100 do redis.call('SET', i, 1) end", "0"]).await;
        // A key that henge cannot take is no failure once it is gone.
        let unsupported = "x".repeat(20_000);
        source.run(&format!("SET {unsupported} 1")).await;
        let mut follower = source.follow(&servers).await;

        source.run(&format!("CLIENT KILL TYPE replica; DEL {unsupported}; {removal}; CONFIG RESETSTAT")).await;
        if code == 0 {
            follower.signal(Signal::INT);
        }
        ended(follower, code).await;
        assert_eq!(last_reply(&mut henge, &format!("SELECT {database}; DBSIZE")).await, keys);
    }
}

#[tokio::test]
async fn keys_from_after_a_flush_are_no_sample() {
    let Some(servers) = Servers::start("load-late-sample").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    let mut source = Source::start(&servers, "", "").await;
    let follower = source.follow(&servers).await;
    source.run("SET kept 1").await;
    until_reply(&mut henge, "MGET kept", "[1]").await;

    let refill = Vec::from_iter((0..100).map(|number| format!("{number} 1"))).join(" ");
    source.run(&format!("CLIENT KILL TYPE replica; FLUSHDB; MSET {refill}; CONFIG RESETSTAT")).await;
    assert_contains(&ended(follower, 4).await, &["cannot rule out a flush"]);
    assert_eq!(henge.call("GET kept").await, "1");
}

#[tokio::test]
async fn a_follower_deletes_what_an_earlier_load_left_and_ends_while_other_databases_change() {
    let Some(servers) = Servers::start("load-neighbours").await else { return };
    let mut source = Source::start(&servers, "", "").await;
    let mut henge = servers.connect(Frontend::Serial).await;
    henge.call("MSET earlier 1 other 1").await;
    let mut follower = follow_url(&servers, &format!("{}/0", source.url), "follower", "--serial --patience 20").await;

    source.redis.call_args(&["EVAL", "for i = 1, 3000 do redis.call('SET', i, 1, 'PX', 20 * i) end", "0"]).await;
    source.run("SET earlier 2; DEL earlier; SELECT 1").await;
    follower.signal(Signal::INT);
    until("the load ends", async || {
        source.run("SET unselected 1; DEL unselected").await;
        follower.exit_status()
    })
    .await;

    assert_contains(&ended(follower, 0).await, &["key earlier: replaced"]);
    assert_eq!(henge.call("MGET earlier other").await, "[nil 1]");
}

#[tokio::test]
async fn a_plain_load_resumes_after_its_connection_is_closed() {
    let Some(mut servers) = Servers::start("load-resume").await else { return };
    last_reply(&mut servers.redis, "SELECT 1; DEBUG POPULATE 3000").await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let load = format!("henge load redis://{} --serial", relay.local_addr().unwrap());

    // Each connection ends after the replies for little more than one page of keys.
    let mut connections = 0;
    let relay_briefly = async {
        while let Ok((client, _)) = relay.accept().await {
            connections += 1;
            let (mut commands, mut to_client) = client.into_split();
            let (replies, mut to_server) = TcpStream::connect(("127.0.0.1", servers.port)).await.unwrap().into_split();
            let mut replies = replies.take(70_000);
            tokio::select! {
                _ = copy(&mut commands, &mut to_server) => {}
                _ = copy(&mut replies, &mut to_client) => {}
            }
        }
    };
    tokio::select! {
        () = relay_briefly => panic!("the relay has failed"),
        output = servers.shell(&load, 0) => assert_contains(&output.stdout, &["3000 keys: 3000 acknowledged"]),
    }
    assert!(connections > 1);
}

#[tokio::test]
async fn a_follower_outlasts_the_idle_timeout() {
    let Some(servers) = Servers::start("load-idle").await else { return };
    let source = Source::start(&servers, "", "").await;

    // The connection for the keys is idle while the server delays the snapshot.
    let redis = format!("redis-cli -e -p {}", source.port);
    servers.shell(&format!("{redis} SET a 1; {redis} CONFIG SET timeout 1 repl-diskless-sync-delay 4"), 0).await;
    finish(source.follow(&servers).await).await;
    assert_eq!(servers.connect(Frontend::Serial).await.call("GET a").await, "1");
}

#[tokio::test]
async fn a_flush_that_new_writes_follow_deletes_nothing() {
    let Some(servers) = Servers::start("load-flushed").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    for (withheld, commands, reason) in [
        (MANAGED, "INCR a; FLUSHALL; MSET b 9 c 9", "has run FLUSHALL"),
        (MANAGED, "INCR a; SWAPDB 0 1", "has run SWAPDB"),
        ("", "CLIENT KILL TYPE replica; FLUSHDB; MSET b 9 c 9", "has run FLUSHDB"),
        (MANAGED, "INCR a; FLUSHALL; OWN-CONFIG RESETSTAT; MSET c 9 d 9", "cannot rule out a flush"),
    ] {
        henge.call("DEL a b").await;
        let mut source = Source::start(&servers, withheld, "--notify-keyspace-events EA").await;
        source.run("MSET a 1 b 2").await;
        let mut follower = source.follow(&servers).await;

        source.run(commands).await;
        // Without the counts, only the final comparison notices.
        if commands.contains("RESETSTAT") {
            follower.signal(Signal::INT);
        }
        assert_contains(&ended(follower, 4).await, &[reason]);
        assert_eq!(henge.call("MGET a b").await, "[1 2]", "{commands}");
    }
}

#[tokio::test]
async fn a_restart_or_a_failover_deletes_nothing() {
    let Some(servers) = Servers::start("load-restarted").await else { return };
    let mut source = Source::start(&servers, "", "").await;
    source.run("SET a 1").await;
    let follower = source.follow(&servers).await;

    source.process.kill().await.unwrap();
    let mut restart = Command::new("redis-server");
    restart.args(["--bind", "127.0.0.1", "--port", &source.port.to_string(), "--save", ""]);
    let _restarted = restart.current_dir(servers.cluster.folder.path()).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    assert_contains(&ended(follower, 4).await, &["has restarted"]);

    let mut source = Source::start(&servers, "", "").await;
    source.run("SET b 2").await;
    let follower = source.follow(&servers).await;
    source.redis.call(&format!("REPLICAOF 127.0.0.1 {}", servers.port)).await;
    assert_contains(&ended(follower, 4).await, &["failover"]);
    assert_eq!(servers.connect(Frontend::Serial).await.call("MGET a b").await, "[1 2]");
}

#[tokio::test]
async fn a_follower_gets_no_snapshot_hides_from_sentinel_and_paces_a_large_key() {
    let Some(servers) = Servers::start("load-light").await else { return };
    let mut source = Source::start(&servers, "", "--rdbcompression no").await;
    let mut henge = servers.connect(Frontend::Serial).await;
    source.run("SETRANGE large 4999999 x").await;
    let started = Instant::now();
    let follower = source.follow(&servers).await;
    assert!(statistic(&mut source.redis, "total_net_repl_output_bytes:").await < 100_000);

    let folder = servers.cluster.folder.path();
    let port = free_ports(1);
    let settings = format!("bind 127.0.0.1\nport {port}\nsentinel monitor old 127.0.0.1 {} 1\n", source.port);
    std::fs::write(folder.join("sentinel.conf"), settings).unwrap();
    let mut command = Command::new("redis-server");
    command.args(["sentinel.conf", "--sentinel"]).current_dir(folder);
    let _sentinel = command.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    until("Sentinel listens", async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;

    // Sentinel learns the master's id from the reply that also lists its replicas.
    let mut sentinel = Redis::connect(&format!("127.0.0.1:{port}")).await;
    let info = source.redis.call("INFO server").await;
    until_reply(&mut sentinel, "SENTINEL MASTER old", &info.split_once("run_id:").unwrap().1[..40]).await;
    assert_contains(&sentinel.call("INFO sentinel").await, &["slaves=0"]);

    // The small key shows that a round has passed. A slow machine only raises the allowance.
    for round in 1..=10 {
        source.run("APPEND large x; INCR small").await;
        until_reply(&mut henge, "MGET small", &format!("[{round}]")).await;
    }
    let large_reads = statistic(&mut source.redis, "cmdstat_dump:calls=").await - 10;
    assert!(large_reads <= 1 + started.elapsed().as_secs() / 20, "{large_reads}");

    finish(follower).await;
    assert_eq!(henge.call("STRLEN large").await, ":5000010");
}

async fn statistic(redis: &mut Redis, prefix: &str) -> u64 {
    let info = redis.call("INFO all").await;
    info.split_once(prefix).unwrap().1.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}
