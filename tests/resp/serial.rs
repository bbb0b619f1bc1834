//! The serial port: blocked clients, held pops, limits, tokens and backups.

use super::{assert_replies, info_number, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, henge, machine, until};
use crate::resp_client::{Redis, encoded};
use henge::message::{KeyOperation, Mutation};
use henge::unstable::limits::DOCUMENT_BYTES_MAX;
use henge::unstable::message::INTERNAL_PREFIX;
use std::collections::BTreeSet;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// The contents of the fixture of backup format 4.
const FILL: &str = "SET text v PXAT 4000000000000; HSET hash f v; SADD set m; ZADD zset 1.5 m; XADD log 1-1 f v; \
    XGROUP CREATE log g 0; XREADGROUP GROUP g c STREAMS log >; SELECT 3; RPUSH jobs a b; SELECT 0";
const FILLED: &[(&str, &str)] = &[
    ("PEXPIRETIME text", ":4000000000000"),
    ("HGETALL hash", "[f v]"),
    ("SMEMBERS set", "[m]"),
    ("ZSCORE zset m", "1.5"),
    ("XPENDING log g", "[:1 1-1 1-1 [[c 1]]]"),
    ("SELECT 3", "+OK"),
    ("LRANGE jobs 0 -1", "[a b]"),
    ("SELECT 0", "+OK"),
];

pub(super) async fn start(name: &str, peers: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::new(name, peers).serving(&[Frontend::Resp, Frontend::Serial]).flags(flags);
    cluster.form_with(&["--replicas", &peers.to_string(), "--partitions", "16"]).await
}

pub(super) async fn connect(cluster: &Cluster, peer: usize) -> Redis {
    Redis::connect(cluster.peers[peer].address_of(Frontend::Serial)).await
}

/// Runs `henge`, in whose arguments `$` is the cluster's folder.
pub(super) async fn run(cluster: &Cluster, command: &str, code: i32) -> String {
    let command =
        format!("--peer {} {}", cluster.peers[0].address, command.replace('$', &cluster.folder.path().display().to_string()));
    let output = henge(&Vec::from_iter(command.split(' '))).await;
    assert_eq!(output.code, Some(code), "{command}: {output:?}");
    output.stdout
}

/// The reply to a command that returns a count.
pub(super) async fn integer_reply(redis: &mut Redis, command: &str) -> usize {
    let reply = redis.call(command).await;
    reply.strip_prefix(':').and_then(|number| number.parse().ok()).expect(&reply)
}

/// Runs numbered commands until one is refused for lack of memory, and returns its number.
pub(super) async fn fill(redis: &mut Redis, command: impl Fn(usize) -> String) -> usize {
    for first in (0..100_000).step_by(100) {
        let replies = redis.pipeline(&Vec::from_iter((first..first + 100).map(&command))).await;
        if let Some(index) = replies.iter().position(|reply| reply.starts_with('-')) {
            assert_contains(&replies[index], &["-OOM"]);
            return first + index;
        }
    }
    panic!("the memory has no limit");
}

/// Sends a command, and waits until it has blocked.
pub(super) async fn block(cluster: &Cluster, peer: usize, command: &str) -> Redis {
    let mut observer = connect(cluster, peer).await;
    let before = info_number(&mut observer, "blocked_clients").await;

    let mut worker = connect(cluster, peer).await;
    worker.send(&encoded(&Vec::from_iter(command.split(' ')))).await;
    until("the client blocks", async || (info_number(&mut observer, "blocked_clients").await > before).then_some(())).await;
    worker
}

#[tokio::test]
async fn blocked_clients_are_served_in_order_by_a_push_at_another_peer() {
    let mut cluster = start("serial-blocked", 3, &[]).await;
    let mut first = block(&cluster, 1, "BLPOP other jobs 0").await;
    let mut gone = block(&cluster, 1, "BLPOP jobs 0").await;
    let mut second = block(&cluster, 1, "BLMOVE jobs active LEFT LEFT 0").await;
    let mut reader = block(&cluster, 2, "XREAD BLOCK 0 STREAMS log $").await;
    let mut idle = block(&cluster, 1, "BZPOPMIN nothing 0").await;
    gone.send(b"QUIT\r\n").await;
    gone.finish().await;
    assert_eq!(gone.next().await, None);

    let mut producer = connect(&cluster, 0).await;
    assert_replies(&mut producer, &[("RPUSH jobs a b c", ":3"), ("XADD log 1-1 f v", "1-1")]).await;
    assert_eq!(first.next().await.unwrap(), "[jobs a]");
    assert_eq!(second.next().await.unwrap(), "b");
    assert_eq!(reader.next().await.unwrap(), "[[log [[1-1 [f v]]]]]");

    // A stopping peer closes its blocked connections, and confirms the pop of a worker that sends nothing more.
    let (status, end) = tokio::join!(cluster.peers[1].stop(), async move {
        let end = idle.next().await;
        assert_eq!(first.next().await, None);
        drop(second);
        end
    });
    assert!(status.success() && end.is_none(), "{status}, {end:?}");
    run(&cluster, "backup $/after", 0).await;
    assert_contains(&run(&cluster, "restore $/after", 0).await, &["3 already matching"]);
    assert_eq!(producer.call("LRANGE jobs 0 -1").await, "[c]");
}

#[tokio::test]
async fn a_job_whose_reply_is_not_written_returns_to_its_queue() {
    let mut cluster = start("serial-held", 3, &[]).await;
    let mut producer = connect(&cluster, 0).await;
    let job = "x".repeat(8_000_000);
    assert_eq!(producer.pipeline(&vec![format!("RPUSH jobs {job}"); 2]).await, [":1", ":2"]);

    for kills_peer in [false, true] {
        // The worker reads nothing, and the reply exceeds the socket's buffers.
        let mut worker = connect(&cluster, 1).await;
        worker.send(b"LPOP jobs 2\r\n").await;
        until("the job is popped", async || (producer.call("LLEN jobs").await == ":0").then_some(())).await;

        if kills_peer {
            cluster.peers[1].kill().await;
        }
        drop(worker);
        until("the job returns", async || (producer.call("LLEN jobs").await == ":2").then_some(())).await;
    }
}

#[tokio::test]
async fn a_job_whose_reply_is_left_unread_returns_to_its_queue() {
    let cluster = start("serial-unread", 1, &[]).await;
    let mut producer = connect(&cluster, 0).await;
    assert_replies(&mut producer, &[("ZADD jobs 1 a 2 b", ":2"), ("SADD set a", ":1")]).await;

    for (pop, read, jobs) in [("BZPOPMAX jobs 0", "ZRANGE jobs 0 -1 WITHSCORES", "[a 1 b 2]"), ("SPOP set", "SMEMBERS set", "[a]")]
    {
        let mut worker = TcpStream::connect(cluster.peers[0].address_of(Frontend::Serial)).await.unwrap();
        worker.write_all(format!("{pop}\r\n").as_bytes()).await.unwrap();
        worker.peek(&mut [0]).await.unwrap();
        drop(worker);
        until("the job returns", async || (producer.call(read).await == jobs).then_some(())).await;
    }
}

#[tokio::test]
async fn a_pipeline_of_large_replies_waits_for_its_reader() {
    let cluster = start("serial-paused", 1, &[]).await;
    let mut observer = connect(&cluster, 0).await;
    let mut reader = connect(&cluster, 0).await;
    observer.call(&format!("SET large {}", "x".repeat(1_000_000))).await;

    // After small replies, a connection starts a whole pipeline at once.
    reader.pipeline(&vec!["EXISTS large".to_string(); 200]).await;
    reader.send("INCR count\r\nGET large\r\n".repeat(60).as_bytes()).await;
    assert_eq!(reader.next().await.unwrap(), ":1");
    assert_ne!(observer.call("GET count").await, "60");

    for count in 2..=60 {
        assert_eq!(reader.next().await.unwrap().len(), 1_000_000);
        assert_eq!(reader.next().await.unwrap(), format!(":{count}"));
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn many_readers_of_a_large_string_stay_within_the_memory() {
    const BYTES: usize = 12 << 20;
    machine::reserve_a_core();
    let cluster = start("serial-readers", 1, &["--memory", "256MiB"]).await;
    assert_eq!(connect(&cluster, 0).await.call(&format!("SETRANGE large {} x", BYTES - 1)).await, format!(":{BYTES}"));

    let read = async |_| {
        let mut client = TcpStream::connect(cluster.peers[0].address_of(Frontend::Serial)).await.unwrap();
        client.write_all(b"GET large\r\nQUIT\r\n").await.unwrap();
        let received = tokio::io::copy(&mut client, &mut tokio::io::sink()).await.unwrap();
        assert_eq!(received as usize, BYTES + format!("${BYTES}\r\n\r\n+OK\r\n").len());
    };
    futures_util::future::join_all((0..40).map(read)).await;
    cluster.peers[0].assert_peak_memory_below(256 << 20);
}

#[tokio::test]
async fn a_large_collection_outlasts_a_restart_and_a_flush_of_the_sharded_port() {
    let mut cluster = start("serial-restart", 1, &["--resp-allow", "flush"]).await;
    let mut redis = connect(&cluster, 0).await;
    for first in (0..70_000).step_by(35_000) {
        let members = String::from_iter((first..first + 35_000).map(|player| format!(" {player} player-{player}")));
        assert_eq!(redis.call(&format!("ZADD board{members}")).await, ":35000");
    }

    let mut plain = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(&mut plain, &[("DBSIZE", ":0"), ("FLUSHALL", "+OK"), ("SET board plain", "+OK")]).await;
    for refused in ["LPUSH a b", "WATCH a b", "RENAME a b", &format!("HSET h f {0}; HSET h g {0}", "x".repeat(600_000))] {
        assert_contains(&last_reply(&mut plain, refused).await, &["--resp-serial"]);
    }

    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    let mut redis = connect(&cluster, 0).await;
    assert_replies(&mut redis, &[("ZRANK board player-69000", ":69000"), ("FLUSHALL", "+OK"), ("DBSIZE", ":0")]).await;
    assert_eq!(Redis::connect(cluster.peers[0].resp()).await.call("GET board").await, "plain");
}

#[tokio::test]
async fn a_scan_continues_at_any_peer() {
    let cluster = start("serial-scan", 3, &[]).await;
    let mut peers = [connect(&cluster, 0).await, connect(&cluster, 1).await, connect(&cluster, 2).await];
    let names = BTreeSet::from_iter((0..500).map(|number| format!("job:{number}")));
    let pairs = String::from_iter(names.iter().map(|name| format!(" {name} v other:{name} v")));
    assert_eq!(peers[0].call(&format!("MSET{pairs}")).await, "+OK");

    let mut found = Vec::new();
    let mut cursor = "0".to_string();
    for turn in 0.. {
        let reply = peers[turn % 3].call(&format!("SCAN {cursor} MATCH job:* COUNT 70")).await.replace(['[', ']'], "");
        let mut words = reply.split_whitespace().map(String::from);
        cursor = words.next().unwrap();
        found.extend(words);
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    assert_eq!(found, Vec::from_iter(names));
}

#[tokio::test]
async fn an_approximate_trim_leaves_at_most_a_node_of_redis() {
    let cluster = start("serial-trim", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;

    // Redis 7.0 reaches the same lengths, and 45 instead of 43.
    for (bytes, length_max) in [(1, 109), (100, 43), (700, 14), (5_000, 10)] {
        let add = format!("XADD s{bytes} MAXLEN ~ 10 * event {}", "x".repeat(bytes));
        let commands = Vec::from_iter((0..250).flat_map(|_| [add.clone(), format!("XLEN s{bytes}")]));
        let replies = redis.pipeline(&commands).await;

        let lengths = replies.iter().skip(20).filter_map(|reply| reply.strip_prefix(':')?.parse::<usize>().ok());
        assert_eq!((lengths.clone().min(), lengths.max()), (Some(10), Some(length_max)), "{bytes} bytes");
    }
}

#[tokio::test]
async fn a_full_database_raises_an_alarm_and_can_be_drained() {
    let cluster = start("serial-full", 1, &["--serial-memory", "1MiB"]).await;
    let has_alarm = async || cluster.peers[0].status().await.unwrap().member.alarms.concat().contains("--serial-memory");
    let mut redis = connect(&cluster, 0).await;
    let job = "x".repeat(100_000);

    let replies = redis.pipeline(&vec![format!("LPUSH jobs {job}"); 10]).await;
    assert_eq!(replies[8], ":9");
    assert_contains(&replies[9], &["-OOM", "--serial-memory"]);
    assert_eq!(redis.call(&format!("HSET unacknowledged 1 {job}")).await, ":1");
    assert_contains(&last_reply(&mut redis, &format!("MULTI; SET a 1; SET b {job}; EXEC")).await, &["-OOM"]);
    until("the alarm is raised", async || has_alarm().await.then_some(())).await;

    let take = "EVAL return(redis.call('SET','result',redis.call('RPOPLPUSH','jobs','active'))) 0";
    assert_replies(&mut redis, &[("EXISTS a", ":0"), (take, "+OK"), ("RPOP jobs", &job), ("LTRIM jobs 0 0", "+OK")]).await;
    until("the alarm ends", async || (!has_alarm().await).then_some(())).await;
}

#[tokio::test]
async fn a_short_request_cannot_take_unbounded_memory_or_time() {
    let cluster = start("serial-bounds", 1, &["--script-time", "2s"]).await;
    let mut redis = connect(&cluster, 0).await;
    last_reply(&mut redis, &format!("XADD s 1-1 f {}; XGROUP CREATE s g 0", "x".repeat(500_000))).await;

    let cases = [
        (format!("XREAD STREAMS{}{}", " s".repeat(200), " 0".repeat(200)), "the response exceeds"),
        (format!("XCLAIM s g c 0{} FORCE", " 1-1".repeat(200)), "the response exceeds"),
        (format!("XREADGROUP GROUP g {} STREAMS s >", "c".repeat(5_000)), "at most 4096 bytes"),
        (format!("SET {} v", "k".repeat(20_000)), "at most 16384 bytes"),
        (format!("MULTI; {}EXEC", "BITFIELD k INCRBY u8 #16000000 1; DEL k; ".repeat(100)), "can change at most"),
        (format!("MULTI; SET k v; {}EXEC", "EVAL while(true)do(type)(1)end 0; ".repeat(100)), "ran for more than 2s"),
    ];
    for (request, error) in cases {
        assert_contains(&last_reply(&mut redis, &request).await, &[error]);
    }
    assert_replies(&mut redis, &[("KEYS *", "[s]"), ("XPENDING s g - + 1", "[]")]).await;

    let growth = String::from_iter((0..500).map(|step| format!("SETBIT bits {} 1; ", step * 8_000)));
    assert_eq!(last_reply(&mut redis, &format!("MULTI; {growth}EXEC; BITCOUNT bits")).await, ":500");
}

#[tokio::test]
async fn a_token_holds_for_undeclared_keys_listings_and_journals() {
    let cluster = start("serial-tokens", 1, &[]).await;
    let mut listener = Redis::connect(cluster.peers[0].resp()).await;
    listener.call("PSUBSCRIBE *").await;
    let mut redis = connect(&cluster, 0).await;
    assert_eq!(last_reply(&mut redis, "SELECT 2; MSET app:a 1 secret 2 b 3 c 4 d 5 e 6 f 7").await, "+OK");

    let token = run(&cluster, "token create app --rights write --db 2 --prefix app:", 0).await;
    assert_eq!(redis.call(&format!("AUTH {}", token.trim())).await, "+OK");
    let script = "EVAL redis.call('DEL','app:a');redis.pcall('GET','secret') 0";
    for denied in [script, "BRPOPLPUSH app:a secret 0", "XREAD STREAMS app:a secret 0 0", "XINFO STREAM secret", "FLUSHDB"] {
        assert_contains(&redis.call(denied).await, &["-NOPERM"]);
    }
    let listings = [("KEYS *", "[app:a]"), ("EVAL return(redis.call('SCAN',0)) 0", "[0 [app:a]]"), ("DBSIZE", ":1")];
    assert_replies(&mut redis, &listings).await;
    assert_contains(&redis.call("SCAN 0 COUNT 1").await, &["[app:a]"]);

    // The subscriber has heard none of the notices before this message.
    assert_eq!(redis.call("EVAL return(redis.call('PUBLISH','app:news','hello')) 0").await, ":1");
    assert_eq!(listener.next().await.unwrap(), "[pmessage * app:news hello]");
    assert_contains(&last_reply(&mut redis, "SELECT 0; GET app:a").await, &["-NOPERM"]);

    let mut producer = connect(&cluster, 0).await;
    redis.send(b"SELECT 2\r\nBLMOVE app:jobs app:active LEFT LEFT 0\r\n").await;
    until("the client blocks", async || (info_number(&mut producer, "blocked_clients").await == 1).then_some(())).await;
    run(&cluster, "token revoke app", 0).await;
    assert_eq!(last_reply(&mut producer, "SELECT 2; LPUSH app:jobs a; LLEN app:jobs").await, ":1");
}

#[tokio::test]
async fn backups_hold_the_serial_databases() {
    let mut cluster = start("serial-backup", 1, &[]).await;
    last_reply(&mut connect(&cluster, 0).await, FILL).await;
    assert_contains(&run(&cluster, "backup $/online --json", 0).await, &["\"keys\":6"]);

    cluster.peers[0].stop().await;
    run(&cluster, &format!("backup $/offline --from-dir {}", cluster.peers[0].dir.display()), 0).await;
    cluster.peers[0].start().await;

    let mut redis = connect(&cluster, 0).await;
    for backup in ["$/online", "$/offline", "tests/fixtures/backup-4/backup.henge"] {
        assert_eq!(last_reply(&mut redis, "FLUSHALL; MSET hash other unrelated 1").await, "+OK");
        assert_contains(&run(&cluster, &format!("restore {backup} --db 3"), 0).await, &["1 key: 1 created"]);
        assert_contains(&run(&cluster, &format!("restore {backup}"), 7).await, &["4 created", "1 kept with other contents"]);
        assert_contains(&run(&cluster, &format!("restore {backup} --overwrite"), 0).await, &["1 replaced", "5 already matching"]);

        assert_replies(&mut redis, FILLED).await;
        assert_eq!(redis.call("GET unrelated").await, "1");
    }
}

#[tokio::test]
async fn only_an_overwriting_restore_empties_a_damaged_journal() {
    let cluster = start("serial-damaged", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    assert_eq!(redis.call("RPUSH jobs a").await, ":1");
    run(&cluster, "backup $/jobs", 0).await;
    assert_eq!(redis.call("SET later v").await, "+OK");

    let first_entry = [&INTERNAL_PREFIX[..], b"j{s\0}e", &1u64.to_be_bytes()].concat();
    let db = henge::connect(&cluster.peers[0].address).await.unwrap();
    db.transact([KeyOperation::new(first_entry).then(Mutation::Delete(String::new()))]).await.unwrap();

    run(&cluster, "restore $/jobs --patience 0", 3).await;
    // A load appends like any client, without reading the journal.
    run(&cluster, "load tests/fixtures/rdb/redis-8.8.rdb --serial --patience 0", 0).await;
    run(&cluster, "load tests/fixtures/rdb/redis-8.8.rdb --serial --patience 0 --verify", 3).await;
    assert_eq!(redis.call("GET later").await, "v");

    run(&cluster, "restore $/jobs --overwrite", 0).await;
    assert_replies(&mut redis, &[("KEYS *", "[jobs]"), ("LRANGE jobs 0 -1", "[a]")]).await;
}

#[tokio::test]
async fn a_large_key_is_restored_beside_a_busy_writer() {
    let cluster = start("serial-restore", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    let push = format!("RPUSH jobs{}", format!(" {}", "x".repeat(100)).repeat(50_000));
    assert_eq!(redis.call(&push).await, ":50000");
    run(&cluster, "backup $/jobs", 0).await;
    assert_eq!(redis.call("FLUSHDB").await, "+OK");

    let mut writer = connect(&cluster, 0).await;
    let write = async {
        for count in 1.. {
            assert_eq!(writer.call("INCR count").await, format!(":{count}"));
        }
    };
    tokio::select! {
        _ = run(&cluster, "restore $/jobs", 0) => assert_eq!(redis.call("LLEN jobs").await, ":50000"),
        () = write => unreachable!("it never ends"),
    }
}

#[tokio::test]
async fn an_export_rebuilds_the_serial_databases() {
    let cluster = start("serial-export", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    last_reply(&mut redis, &format!("{FILL}; XADD empty MAXLEN 0 7-7 f v")).await;
    for (flags, code) in [("", 5), (" --sharded", 0), (" --db 0", 0)] {
        assert_contains(&run(&cluster, &format!("export -o $/lines --json{flags}"), code).await, &["\"serial_dbs\":[0"]);
    }
    let commands = run(&cluster, "export --serial", 0).await;

    assert_eq!(redis.call("FLUSHALL").await, "+OK");
    assert_contains(&run(&cluster, "export -o $/lines --json", 0).await, &["\"serial_dbs\":[]"]);
    redis.send(format!("{commands}{commands}SELECT 0\r\nPING\r\n").as_bytes()).await;
    while let Some(reply) = redis.next().await.filter(|reply| reply != "+PONG") {
        assert!(!reply.starts_with('-'), "{reply}");
    }
    assert_replies(&mut redis, FILLED).await;
    assert_eq!(run(&cluster, "export --serial", 0).await, commands);
}

#[tokio::test]
async fn a_refusal_at_the_sharded_port_gives_the_address_of_an_open_serial_port() {
    let open = start("serial-advice", 1, &[]).await;
    let closed = Cluster::new("serial-advice-closed", 1).serving(&[Frontend::Resp]).form().await;

    for (cluster, address) in [(&open, Some(open.peers[0].address_of(Frontend::Serial))), (&closed, None)] {
        let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
        for refused in [
            "LPUSH jobs a",
            "RENAME a b",
            "MSET a 1 b 2",
            "MSETNX a 1 b 2",
            "EVAL return 2 a b",
            "MULTI; SET a 1; SET b 2; EXEC",
            "CONFIG SET notify-keyspace-events KEA",
            "WATCH a b",
        ] {
            assert_advice(&last_reply(&mut sharded, refused).await, address);
        }
    }
}

#[tokio::test]
async fn refusals_in_blocks_and_scripts_give_the_serial_address_but_the_text_of_a_user_is_unchanged() {
    let cluster = start("serial-advice-nested", 1, &["--resp-allow", "scripts,batch-multi"]).await;
    let address = Some(cluster.peers[0].address_of(Frontend::Serial));
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;

    for refused in [
        "MULTI; SET a 1; RENAME a b; EXEC",
        "MULTI; EVAL redis.call('lpush',KEYS[1],1) 1 jobs; EXEC",
        "EVAL redis.call('lpush',KEYS[1],1) 1 jobs",
        "EVAL return(redis.pcall('lpush',KEYS[1],1)) 1 jobs",
        "EVAL return(redis.pcall('lpush',KEYS[1],1).err) 1 jobs",
        "EVAL redis.call('get','undeclared') 1 jobs",
        "EVAL redis.call('keys','*') 1 jobs",
    ] {
        assert_advice(&last_reply(&mut sharded, refused).await, address);
    }

    // Only the key's coordinator can tell that the second field does not fit.
    let value = "x".repeat(DOCUMENT_BYTES_MAX * 2 / 3);
    assert_eq!(sharded.call_args(&["HSET", "hash", "first", &value]).await, ":1");
    assert_advice(&sharded.call_args(&["HSET", "hash", "second", &value]).await, address);
    assert_advice(&sharded.call_args(&["HSET", "hash", "long", &value.repeat(2)]).await, address);
    assert_advice(&sharded.call(&format!("EVAL return 2000{}", " key".repeat(2_000))).await, address);

    assert_eq!(sharded.call_args(&["EVAL", "return {err = 'MINE (--resp-serial)'}", "0"]).await, "-MINE (--resp-serial)");
    assert_contains(&sharded.call("EVAL redis.call('get','(--resp-serial)') 1 jobs").await, &["key '(--resp-serial)'"]);
}

/// Asserts that a refusal names the serial port's flag, and gives the port's address once if it has one.
#[track_caller]
fn assert_advice(reply: &str, address: Option<&str>) {
    const INTRODUCTION: &str = "The serial port is at";

    assert_contains(reply, &["(--resp-serial)"]);
    assert_eq!(reply.matches(INTRODUCTION).count(), usize::from(address.is_some()), "{reply}");
    if let Some(address) = address {
        assert_contains(reply, &[&format!("{INTRODUCTION} {address}")]);
    }
}
