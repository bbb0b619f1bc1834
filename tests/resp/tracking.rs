//! CLIENT TRACKING, and the other commands that concern connections: their replies and pushes, across peers and within tokens.

use super::serial::{block, connect, run, start};
use super::valkey::Valkey;
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, machine, process, tools};
use crate::resp_client::{Redis, encoded};
use futures_util::future::join_all;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

/// An invalidation waits 100 ms for earlier replies before a copy of it overtakes them. The margin is for rounding.
const OVERTAKING_DELAY: Duration = Duration::from_millis(99);

/// Each command follows the letter of its connection. `a` and `b` speak RESP 3, and `c` and `d` RESP 2. `$c` is the id of `c`.
const SCRIPTS: &[&str] = &[
    "a CLIENT TRACKING ON; a MGET k j; b SET k 1; b SET k 2; b MSET j 1 other 1; a GET k; a INCR k; a TTL k; b RENAME k j",
    "a CLIENT TRACKING ON NOLOOP; a GET k; a SET k 1; b SET k 2; a GET k; b DEL k; a GET k; b SET j 1; b FLUSHDB",
    "a CLIENT TRACKING ON; a EVAL return(redis.call('GET',KEYS[1])) 2 k j; b MSET k 1 j 1; a MULTI; a GET k; a INCR k; a EXEC",
    "a CLIENT TRACKING ON OPTIN; a GET k; a CLIENT CACHING YES; a CLIENT TRACKINGINFO; a GET j; a GET i; b MSET k 1 j 1 i 1; \
     a CLIENT CACHING YES; a MULTI; a PTTL k; a GET j; a EXEC; a GET i; b MSET i 2 j 2 k 2; a CLIENT CACHING NO",
    "a CLIENT TRACKING ON OPTOUT; a CLIENT CACHING NO; a GET k; a GET j; b MSET k 1 j 1; a CLIENT TRACKING ON OPTIN; \
     a CLIENT CACHING NO; a GET; a GET i; b SET i 1",
    "a CLIENT TRACKING ON BCAST PREFIX x: PREFIX y:; b MSET x:1 1 x:2 1 z 1; b SELECT 5; b SET y:1 1; a CLIENT TRACKINGINFO; \
     a CLIENT TRACKING ON BCAST PREFIX x; a CLIENT TRACKING ON; a CLIENT TRACKING OFF; b SET x:1 2; a CLIENT GETREDIR",
    "c SUBSCRIBE __redis__:invalidate; d CLIENT TRACKING ON REDIRECT $c; d CLIENT GETREDIR; d HGET k f; b HSET k f 1; d GET j; \
     b FLUSHDB; d GET j; d RESET; b SET j 1",
    "a CLIENT TRACKING ON PREFIX x; a CLIENT TRACKING ON OPTIN OPTOUT; a CLIENT TRACKING ON BCAST OPTIN; a CLIENT TRACKING MAYBE; \
     a CLIENT TRACKING ON BCAST PREFIX ab PREFIX a; a CLIENT TRACKING ON REDIRECT; a CLIENT CACHING YES; d CLIENT TRACKINGINFO",
    "a SSUBSCRIBE s t; a SUBSCRIBE s; c PSUBSCRIBE *; c SSUBSCRIBE s; b SPUBLISH s one; b PUBLISH t two; b PUBSUB SHARDNUMSUB s t u; \
     b PUBSUB SHARDCHANNELS t*; b PUBSUB CHANNELS; a SUNSUBSCRIBE s; a UNSUBSCRIBE; a SUNSUBSCRIBE; b SPUBLISH t three",
    "a CLIENT REPLY OFF; a RPUSH l x y; a LPOP l; a CLIENT REPLY ON; a LRANGE l 0 -1; a CLIENT REPLY WHEN; a ACL WHOAMI; \
     a CLIENT UNBLOCK $b; a CLIENT UNBLOCK $b NOW; a COMMAND GETKEYS MSET k 1 j 2; a COMMAND GETKEYS EVAL x 1 k j; \
     a COMMAND GETKEYS PING; a COMMAND GETKEYS GET k j; a COMMAND GETKEYS NOTHING k; a COMMAND GETKEYSANDFLAGS GET k",
];

async fn resp3(mut redis: Redis) -> Redis {
    redis.resp3 = true;
    assert_contains(&redis.call("HELLO 3").await, &["proto=:3"]);
    redis
}

async fn tracking(cluster: &Cluster, peer: usize, options: &str) -> Redis {
    let mut redis = resp3(connect(cluster, peer).await).await;
    assert_eq!(redis.call(&format!("CLIENT TRACKING {options}")).await, "+OK");
    redis
}

fn is_invalidation(frame: &str) -> bool {
    frame.starts_with(">[invalidate") || frame.starts_with("[message __redis__:invalidate")
}

/// All that a connection has been sent so far. An invalidation may follow the reply to the first PING.
///
/// The copy of an invalidation that has overtaken a slow reply is left out, once the original has followed that reply. Any other
/// repeat is kept. `since` precedes the commands that are still unanswered.
async fn received(redis: &mut Redis, since: Instant) -> Vec<String> {
    let mut frames: Vec<String> = Vec::new();
    // The invalidations that came late enough to be copies: those since the last reply, and those before it.
    let mut late: Vec<String> = Vec::new();
    let mut overtakers: Vec<String> = Vec::new();
    for _ in 0..2 {
        redis.send(b"PING end\r\n").await;
        while let Some(frame) = redis.next().await.filter(|frame| frame != "end" && frame != "[pong end]") {
            if is_invalidation(&frame) {
                if let Some(at) = overtakers.iter().position(|copy| *copy == frame) {
                    overtakers.swap_remove(at);
                    let copy = frames.iter().rposition(|earlier| *earlier == frame).expect("the copy was recorded");
                    frames.remove(copy);
                }
                if since.elapsed() >= OVERTAKING_DELAY {
                    late.push(frame.clone());
                }
            } else {
                overtakers.append(&mut late);
            }
            frames.push(frame);
        }
        overtakers.append(&mut late);
    }
    frames
}

/// Sends a command, and returns its reply and the frame after that. Invalidations may precede only a slow reply.
async fn reply_and_push(redis: &mut Redis, command: &[u8]) -> (String, String) {
    let sent = Instant::now();
    redis.send(command).await;
    loop {
        let frame = redis.next().await.expect("the connection stays open");
        if !is_invalidation(&frame) {
            return (frame, redis.next().await.expect("the connection stays open"));
        }
        assert!(sent.elapsed() >= OVERTAKING_DELAY, "{frame} has not waited for the reply");
    }
}

/// The frames of each connection, by command.
async fn transcript(address: &str, script: &str) -> Vec<String> {
    let mut clients = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let mut redis = Redis::connect(address).await;
        let id = last_reply(&mut redis, "FLUSHDB; CLIENT ID").await;
        clients.push((name, id, if name < "c" { resp3(redis).await } else { redis }));
    }

    let ids = Vec::from_iter(clients.iter().map(|(name, id, _)| (format!("${name}"), id.clone())));
    let mut lines = Vec::new();
    // A PING would be queued or go unanswered, and would use up the choice of CLIENT CACHING.
    let mut is_pingable = true;
    let mut since = Instant::now();
    for step in script.split("; ") {
        let (sender, command) = step.split_once(' ').unwrap();
        let command = ids.iter().fold(command.to_string(), |command, (name, id)| command.replace(name, &id[1..]));
        if sender != "a" && !is_pingable {
            lines.extend(received(&mut clients.iter_mut().find(|(name, ..)| *name == "a").unwrap().2, since).await);
        }
        clients.sort_by_key(|(name, ..)| (*name != sender, *name));
        clients[0].2.send(&encoded(&Vec::from_iter(command.split(' ')))).await;

        is_pingable &= !["MULTI", "CLIENT REPLY OFF", "CLIENT CACHING"].iter().any(|start| command.starts_with(start));
        is_pingable |= ["EXEC", "CLIENT REPLY ON"].contains(&&command[..]) || sender != "a";
        for (name, _, redis) in clients.iter_mut().filter(|_| is_pingable || script.ends_with(step)) {
            for frame in received(redis, since).await {
                lines.push(ids.iter().fold(format!("{step}: {name} {frame}"), |line, (name, id)| {
                    if command.contains("GETREDIR") { line.replace(id, name) } else { line }
                }));
            }
        }
        if is_pingable {
            since = Instant::now();
        }
    }
    lines
}

#[tokio::test]
async fn replies_and_pushes_are_those_of_valkey() {
    let cluster = start("tracking-differential", 1, &["--sync", "never"]).await;
    let Some(valkey) = Valkey::start(&cluster).await else { return };
    for script in SCRIPTS {
        let ours = transcript(cluster.peers[0].address_of(Frontend::Serial), script).await;
        assert_eq!(ours.join("\n"), transcript(&valkey.address, script).await.join("\n"));
    }

    // At the sharded port, the two GETs would form one run.
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    sharded.send(b"SET k 1\r\nCLIENT REPLY SKIP\r\nGET missing\r\nGET k\r\n").await;
    assert_eq!(received(&mut sharded, Instant::now()).await, ["+OK", "1"]);
    assert_contains(&sharded.call("CLIENT TRACKING ON").await, &["-ERR", "serial port"]);
}

async fn expect_invalidation(redis: &mut Redis, key: &str) {
    assert_eq!(redis.next().await.expect("the connection stays open"), format!(">[invalidate [{key}]]"));
}

/// Reads invalidations until each of these keys has been named.
async fn expect_names(redis: &mut Redis, keys: &[String]) {
    let mut missing = BTreeSet::from_iter(keys.iter().map(String::as_str));
    while !missing.is_empty() {
        let push = redis.next().await.expect("the connection stays open");
        let names = push.strip_prefix(">[invalidate [").and_then(|rest| rest.strip_suffix("]]")).expect(&push);
        names.split(' ').for_each(|name| _ = missing.remove(name));
    }
}

#[tokio::test]
async fn a_write_an_expiry_or_an_eviction_at_another_peer_invalidates_and_so_does_a_lost_majority() {
    let mut cluster = start("tracking-peers", 3, &["--serial-memory", "1MiB", "--serial-evict", "0", "--sync", "never"]).await;
    let mut writer = connect(&cluster, 1).await;
    let large = format!("SET large {}", "x".repeat(900_000));
    for (key, change) in [("written", "APPEND written x"), ("expired", "PEXPIRE expired 1"), ("evicted", &large)] {
        assert_eq!(writer.call(&format!("SET {key} v EX 3600")).await, "+OK");
        let mut reader = tracking(&cluster, 0, "ON").await;
        assert_eq!(reader.call(&format!("GET {key}")).await, "v");
        assert!(!writer.call(change).await.starts_with('-'));
        expect_invalidation(&mut reader, key).await;
    }

    let mut blocked = tracking(&cluster, 0, "ON").await;
    blocked.send(b"GET k\r\nBLPOP nothing 0\r\n").await;
    assert_eq!(blocked.next().await.unwrap(), "null");
    assert_eq!(writer.call("SET k v").await, "+OK");
    expect_invalidation(&mut blocked, "k").await;

    let mut reader = tracking(&cluster, 0, "ON").await;
    assert_eq!(reader.call("GET k").await, "v");
    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    expect_invalidation(&mut reader, "k").await;
}

#[tokio::test]
async fn during_a_stall_a_client_gets_the_names_of_all_its_keys_and_only_bcast_gets_a_null() {
    machine::reserve_a_core();
    let mut cluster = start("tracking-stall", 2, &["--serial-memory", "8MiB", "--sync", "never"]).await;
    let mut broadcast = tracking(&cluster, 0, "ON BCAST").await;
    let mut reader = tracking(&cluster, 0, "ON").await;
    let mut worker = tracking(&cluster, 0, "ON").await;
    // The table has 256 KiB. With these clients, the names of each of the two exceed its share of the backlogs.
    let _idle = join_all((0..5).map(|_| tracking(&cluster, 0, "ON"))).await;

    let keys = Vec::from_iter((0..1_000).map(|number| format!("key:{number}")));
    let read = format!("EXISTS {}", keys.join(" "));
    assert_eq!(reader.call(&read).await, ":0");
    worker.send(format!("{read}\r\nBLPOP jobs 0\r\n").as_bytes()).await;
    assert_eq!(worker.next().await.unwrap(), ":0");

    cluster.peers[1].signal(Signal::STOP);
    expect_names(&mut worker, &keys).await;
    cluster.peers[1].signal(Signal::CONT);
    expect_names(&mut reader, &keys).await;
    assert_eq!(broadcast.next().await.unwrap(), ">[invalidate null]");

    // The worker's names have overtaken the reply of BLPOP, and so are repeated after it.
    assert_eq!(connect(&cluster, 0).await.call("RPUSH jobs first").await, ":1");
    assert_eq!(worker.next().await.unwrap(), "[jobs first]");
    expect_names(&mut worker, &keys).await;
}

#[tokio::test]
async fn a_redirect_is_broken_once_its_target_has_sent_quit() {
    let cluster = start("tracking-quit", 1, &["--sync", "never"]).await;
    let mut writer = connect(&cluster, 0).await;

    // The peer keeps the first target for a moment after its QUIT, and the second for as long as its BLPOP waits.
    for (commands, first_reply) in [("QUIT\r\n", "+OK"), ("PING\r\nBLPOP nothing 0\r\nQUIT\r\n", "+PONG")] {
        let mut target = resp3(connect(&cluster, 0).await).await;
        let id = target.call("CLIENT ID").await;
        let mut reader = tracking(&cluster, 0, &format!("ON REDIRECT {}", &id[1..])).await;
        reader.call("GET k").await;

        target.send(commands.as_bytes()).await;
        assert_eq!(target.next().await.unwrap(), first_reply);
        assert_eq!(writer.call("SET k v").await, "+OK");
        assert_eq!(reader.next().await.unwrap(), format!(">[tracking-redir-broken {id}]"));
        assert_contains(&reader.call("CLIENT TRACKINGINFO").await, &["broken_redirect"]);
    }
}

#[tokio::test]
async fn a_redirect_is_broken_if_its_target_closes_with_an_invalidation_unwritten() {
    let cluster = start("tracking-unwritten", 1, &["--sync", "never"]).await;
    let mut writer = connect(&cluster, 0).await;
    let mut target = resp3(connect(&cluster, 0).await).await;
    let id = target.call("CLIENT ID").await;
    let mut reader = tracking(&cluster, 0, &format!("ON REDIRECT {}", &id[1..])).await;
    assert_eq!(reader.call("GET k").await, "null");

    // The invalidation waits for the reply of BLPOP, even after a copy has overtaken that.
    target.send(b"PING\r\nBLPOP nothing 0\r\n").await;
    assert_eq!(target.next().await.unwrap(), "+PONG");
    assert_eq!(writer.call("SET k v").await, "+OK");
    assert_eq!(writer.call(&format!("CLIENT KILL ID {}", &id[1..])).await, ":1");
    assert_eq!(reader.next().await.unwrap(), format!(">[tracking-redir-broken {id}]"));
}

#[tokio::test]
async fn tracking_and_unblocking_stay_within_a_token_and_a_full_table_invalidates() {
    let cluster = start("tracking-tokens", 1, &["--serial-memory", "1MiB", "--sync", "never"]).await;
    let token = run(&cluster, "token create app --rights write --prefix app:", 0).await;
    let auth = format!("AUTH {}", token.trim());
    let mut admin = connect(&cluster, 0).await;
    let mut app = connect(&cluster, 0).await;
    let mut listener = connect(&cluster, 0).await;
    assert_replies(&mut app, &[(&auth, "+OK"), ("ACL WHOAMI", "app")]).await;

    let redirect = format!("CLIENT TRACKING ON BCAST REDIRECT {}", &listener.call("CLIENT ID").await[1..]);
    assert_contains(&app.call(&redirect).await, &["-ERR", "does not exist"]);
    assert_eq!(listener.call(&auth).await, "+OK");
    assert_contains(&listener.call("SUBSCRIBE __redis__:invalidate").await, &["subscribe"]);
    assert_eq!(app.call(&redirect).await, "+OK");
    let since = Instant::now();
    assert_eq!(admin.call("MSET secret 1 app:k 1").await, "+OK");
    let mut messages = received(&mut listener, since).await;
    messages.retain(|message| !message.ends_with("nil]"));
    assert_eq!(messages, ["[message __redis__:invalidate [app:k]]"]);

    let mut worker = block(&cluster, 0, "BLPOP app:jobs 0").await;
    let clients = admin.call("CLIENT LIST").await;
    let id = &clients.lines().find(|line| line.contains("cmd=blpop")).unwrap().split(' ').next().unwrap()[3..];
    assert_eq!(app.call(&format!("CLIENT UNBLOCK {id}")).await, ":0");
    assert_eq!(admin.call(&format!("CLIENT UNBLOCK {id} ERROR")).await, ":1");
    assert_contains(&worker.next().await.unwrap(), &["-UNBLOCKED"]);

    // The table has 32 KiB.
    let mut reader = tracking(&cluster, 0, "ON").await;
    let read = format!("EXISTS{}\r\n", String::from_iter((0..1_000).map(|number| format!(" key:{number}"))));
    let (reply, push) = reply_and_push(&mut reader, read.as_bytes()).await;
    assert_eq!(reply, ":0");
    assert_contains(&push, &[">[invalidate"]);

    let mut reader = tracking(&cluster, 0, "ON").await;
    let script = "for i = 1, 1000 do redis.call('EXISTS', KEYS[1], KEYS[2]) end";
    let eval = encoded(&["EVAL", script, "2", &"a".repeat(1_000), &"b".repeat(1_000)]);
    let (reply, push) = reply_and_push(&mut reader, &eval).await;
    assert_eq!([reply, push], ["null", ">[invalidate null]"]);
}

#[tokio::test]
async fn the_cache_of_redis_py_follows_writes_through_a_killed_peer() {
    if !tools::available("python3", &["-c", "import redis.cache"]) {
        return;
    }
    let cluster = start("tracking-redis-py", 3, &["--sync", "never"]).await;
    let peers = cluster.peers.iter().map(|peer| format!("{}/{}", peer.address_of(Frontend::Serial), peer.process_id()));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/resp/python_cache.py");
    let output = process::run(Command::new("python3").arg(script).args(peers)).await;
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{output:?}");
}
