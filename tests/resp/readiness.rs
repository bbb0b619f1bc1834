//! What PING, INFO, `/readyz` and `can-stop` report, and how the serial port fails, while a peer cannot do all its work.

use super::serial::{connect, run, start};
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, tools, until};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use rustix::process::Signal;
use std::cell::Cell;
use std::time::Duration;

async fn wait_for_reply(redis: &mut Redis, command: &str, part: &str) -> String {
    until(part, async || Some(redis.call(command).await).filter(|reply| reply.contains(part))).await
}

async fn wait_for_jobs(cluster: &Cluster, length: &str) {
    let has_returned = async || {
        let mut redis = connect(cluster, 0).await;
        redis.send(b"LLEN jobs\r\n").await;
        redis.next().await.filter(|reply| reply == length)
    };
    until("the jobs return", has_returned).await;
}

/// The reasons for which a peer cannot be stopped.
async fn obstacles(cluster: &Cluster, peer: usize) -> String {
    let address = &cluster.peers[peer].address;
    crate::harness::henge(&["--peer", address, "cluster", "can-stop", address]).await.stderr
}

#[tokio::test]
async fn a_cut_off_peer_fails_ping_and_closes_only_connections_whose_commands_have_not_run() {
    let mut cluster = start("ready-cut-off", 3, &[]).await;
    let mut serial = connect(&cluster, 0).await;
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(&mut serial, &[("PING", "+PONG"), ("INCR count", ":1")]).await;
    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;

    for redis in [&mut serial, &mut sharded] {
        wait_for_reply(redis, "PING", "-LOADING the peer is cut off").await;
        assert_eq!(redis.call("SENTINEL MASTERS").await, "[]");
        assert_contains(&redis.call("SENTINEL MASTER mymaster").await, &["-UNAVAILABLE the peer is cut off"]);

        // A client that resent these pipelines would publish twice.
        for refused in ["PING", "GET count"] {
            let replies = redis.pipeline(&[refused, "PUBLISH news hello", refused].map(String::from)).await;
            assert_eq!(
                Vec::from_iter(replies.iter().flat_map(|reply| reply.split(' ').next())),
                ["-UNAVAILABLE", ":0", "-UNAVAILABLE"]
            );
        }
    }
    assert_contains(&sharded.call("GET count").await, &["-UNAVAILABLE"]);
    assert_replies(&mut sharded, &[("READONLY", "+OK"), ("PING", "+PONG")]).await;

    assert_replies(&mut serial, &[("MULTI", "+OK"), ("INCR count", "+QUEUED")]).await;
    serial.send(b"EXEC\r\n").await;
    assert_eq!(serial.next().await, None);

    cluster.peers[1].start().await;
    let mut serial = connect(&cluster, 0).await;
    wait_for_reply(&mut serial, "PING", "+PONG").await;
    assert_eq!(serial.call("GET count").await, "1");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_job_returns_if_its_worker_cannot_record_it_for_lack_of_a_majority() {
    let mut cluster = start("ready-unrecorded", 3, &[]).await;
    let mut worker = connect(&cluster, 0).await;
    assert_replies(&mut worker, &[("RPUSH jobs a b", ":2"), ("LPOP jobs", "a")]).await;
    let mut recorder = connect(&cluster, 0).await;
    assert_eq!(recorder.call("LPOP jobs").await, "b");
    for peer in &mut cluster.peers[1..] {
        peer.signal(Signal::STOP);
    }

    // Job a is recorded through a second connection, as by Celery, and b through its own. The failure outlasts their handover.
    // The read keeps the record from being proposed, after which it would wait for the majority. It has no keys, and so takes a round.
    let mut reader = connect(&cluster, 0).await;
    reader.send(b"DBSIZE\r\n").await;
    cluster.peers[0].until_idle().await;
    recorder.send(b"HSET unacked 1 a 2 b\r\n").await;
    assert_eq!(recorder.next().await, None);
    worker.finish().await;
    worker.skip_to_end().await;
    drop(worker);
    wait_for_reply(&mut connect(&cluster, 0).await, "PING", "-LOADING the peer is cut off").await;

    for peer in &mut cluster.peers[1..] {
        peer.signal(Signal::CONT);
    }
    wait_for_jobs(&cluster, ":2").await;
}

#[tokio::test]
async fn a_job_returns_if_its_worker_gives_up_its_record_at_a_frozen_peer() {
    let mut cluster = start("ready-given-up", 1, &[]).await;
    let mut worker = connect(&cluster, 0).await;
    let mut recorder = connect(&cluster, 0).await;
    assert_replies(&mut worker, &[("RPUSH jobs a", ":1"), ("LPOP jobs", "a")]).await;

    // The first sleep lets the signal arrive, and the second is the client's timeout.
    cluster.peers[0].signal(Signal::STOP);
    tokio::time::sleep(Duration::from_millis(500)).await;
    recorder.send(b"HSET unacked 1 a\r\n").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    drop(recorder);

    cluster.peers[0].signal(Signal::CONT);
    wait_for_jobs(&cluster, ":1").await;
}

#[tokio::test]
async fn busy_writers_get_no_error_when_the_majority_goes_and_their_writes_run_once() {
    let mut cluster = start("ready-in-doubt", 3, &[]).await;
    let mut writers = Vec::new();
    for database in 0..4 {
        let mut redis = connect(&cluster, 0).await;
        assert_eq!(last_reply(&mut redis, &format!("SELECT {database}; INCR count")).await, ":1");
        writers.push(redis);
    }

    let is_over = Cell::new(false);
    let write = async |mut redis: Redis| {
        let mut count = 1;
        while !is_over.get() {
            redis.send(b"INCR count\r\n").await;
            let Some(reply) = redis.next().await else { break };
            count += 1;
            assert_eq!(reply, format!(":{count}"));
        }
        count
    };
    let outage = async {
        let mut observer = connect(&cluster, 0).await;
        until("the writers are busy", async || (observer.call("GET count").await != "1").then_some(())).await;
        for peer in &mut cluster.peers[1..] {
            peer.signal(Signal::STOP);
        }

        // A later command is refused only once the commit before it has timed out.
        wait_for_reply(&mut observer, "PING", "-LOADING").await;
        observer.send(b"GET count\r\n").await;
        assert_eq!(observer.next().await, None);
        is_over.set(true);
        for peer in &mut cluster.peers[1..] {
            peer.signal(Signal::CONT);
        }
    };
    let (counts, ()) = tokio::join!(join_all(writers.into_iter().map(write)), outage);

    run(&cluster, "cluster wait", 0).await;
    let mut redis = connect(&cluster, 1).await;
    for (database, count) in counts.into_iter().enumerate() {
        assert_eq!(last_reply(&mut redis, &format!("SELECT {database}; GET count")).await, count.to_string());
    }
}

#[tokio::test]
async fn a_restarted_peer_loads_its_databases_unasked_and_is_ready_afterwards() {
    let cluster = Cluster::new("ready-loading", 2).serving(&[Frontend::Http, Frontend::Resp, Frontend::Serial]);
    let flags = ["--resp-r", "1"];
    let mut cluster = cluster.flags(&flags).form_with(&["--replicas", "2", "--partitions", "16"]).await;
    let pairs = String::from_iter((0..5_000).map(|key| format!(" {key} v")));
    assert_eq!(last_reply(&mut connect(&cluster, 0).await, &format!("SELECT 7; MSET{pairs}")).await, "+OK");

    // Alone, the peer cannot load, which does not concern the clients of small quorums.
    cluster.peers[0].kill().await;
    cluster.peers[1].kill().await;
    cluster.peers[0].start().await;
    let http = cluster.peers[0].http();
    http.get("/readyz?r=1").await.ok();
    assert_eq!(Redis::connect(cluster.peers[0].resp()).await.call("PING").await, "+PONG");

    cluster.peers[1].start().await;
    until("the peer is ready", async || (http.get("/readyz").await.status == 200).then_some(())).await;
    assert_contains(&http.metrics().await, &["henge_serial_keys 5000"]);
    run(&cluster, "cluster wait", 0).await;
    assert_contains(&cluster.peers[1].http().metrics().await, &["henge_serial_keys 5000"]);
}

#[tokio::test]
async fn info_counts_the_keys_of_a_load() {
    let cluster = start("ready-info", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    assert_eq!(redis.call("DBSIZE").await, ":0");
    run(&cluster, "load tests/fixtures/rdb/redis-8.8.rdb --serial", 0).await;

    let info = redis.call("INFO keyspace").await;
    let size = redis.call("DBSIZE").await;
    assert_ne!(size, ":0");
    assert_contains(&info, &[&format!("db0:keys={},", &size[1..])]);
}

#[tokio::test]
async fn a_peer_without_memory_takes_clients_but_cannot_replace_another() {
    let mut cluster = Cluster::new("ready-memory", 3).serving(&[Frontend::Resp]);
    cluster.peers[2].add_flags(&["--memory", "128MiB"]);
    let cluster = cluster.form_with(&["--partitions", "16"]).await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut keys = 0..;
    while !cluster.peers[2].status().await.unwrap().member.alarms.concat().contains("no memory left") {
        assert!(keys.start < 100_000, "the keys exceed the memory");
        redis.pipeline(&Vec::from_iter(keys.by_ref().take(500).map(|key| format!("SET {key:x<4000} v")))).await;
    }

    until("can-stop refuses", async || obstacles(&cluster, 0).await.contains("memory").then_some(())).await;
    run(&cluster, &format!("cluster can-stop {} --wait", cluster.peers[2].address), 0).await;
    assert_eq!(Redis::connect(cluster.peers[2].resp()).await.call("PING").await, "+PONG");
}

#[tokio::test]
async fn a_peer_with_a_stalled_disk_cannot_replace_another() {
    if !tools::available("strace", &["true"]) {
        return;
    }

    let mut cluster = Cluster::new("ready-stalled", 3).serving(&[Frontend::Resp]);
    let strace = "strace -f --seccomp-bpf -o /dev/null -e trace=fdatasync --inject=fdatasync:delay_enter=400ms";
    cluster.peers[2].wrapper = strace.split(' ').map(String::from).collect();
    let cluster = cluster.form_with(&["--partitions", "16"]).await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let is_refused = async || {
        assert_eq!(redis.call("SET key value").await, "+OK");
        obstacles(&cluster, 0).await.contains("has a stalled disk").then_some(())
    };
    until("can-stop refuses", is_refused).await;
}

#[tokio::test]
async fn a_member_on_an_empty_disk_advises_its_replacement() {
    let mut cluster = start("ready-empty-disk", 3, &[]).await;
    cluster.peers[0].kill().await;
    std::fs::remove_dir_all(&cluster.peers[0].dir).unwrap();
    cluster.peers[0].start().await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_contains(&redis.call("GET key").await, &["--replace"]);
    let error = wait_for_reply(&mut redis, "GET key", "expects a member at this address").await;
    assert!(error.contains("--replace") && !error.contains("henge form"), "{error}");
}
