//! Full memory refuses new data, whoever writes it. It loses no job, and leaves a way to free it.

use super::serial::fill;
use super::{assert_replies, info_number, last_reply};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, henge};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::ops::Range;

const JOBS: usize = 50;

async fn start(name: &str, flags: &[&str]) -> Cluster {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::Resp, Frontend::Serial]).flags(flags);
    cluster.form_with(&["--replicas", "1", "--partitions", "64"]).await
}

async fn connect(cluster: &Cluster) -> Redis {
    Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await
}

/// A command whose key takes much of the sharded port's memory.
pub(super) fn set_long_key(number: usize) -> String {
    format!("SET {} v", format!("{number:08}").repeat(500))
}

/// Writes numbered keys with [`set_long_key`], and asserts that none is refused.
pub(super) async fn write_long_keys(sharded: &mut Redis, numbers: Range<usize>) {
    for first in numbers.clone().step_by(100) {
        for reply in sharded.pipeline(&Vec::from_iter((first..numbers.end).take(100).map(set_long_key))).await {
            assert_eq!(reply, "+OK", "from key {first} on");
        }
    }
}

#[tokio::test]
async fn the_first_push_beside_a_nearly_full_sharded_port_stops_neither() {
    // At the least memory, the pages of the program can make the resident size reach its limit before the accounts do.
    let mut cluster = start("full-both", &["--memory", "160MiB", "--sync", "never"]).await;
    let mut sharded = Redis::connect(cluster.peers[0].resp()).await;
    let mut serial = connect(&cluster).await;

    // A limit of 3 MiB means that less is free than the 8 MiB that the peer would set aside for its serial databases.
    let mut keys = 22_000;
    write_long_keys(&mut sharded, 0..keys).await;
    while info_number(&mut serial, "maxmemory").await > 3 << 20 {
        write_long_keys(&mut sharded, keys..keys + 100).await;
        keys += 100;
    }

    assert_replies(&mut serial, &[("RPUSH jobs a b c", ":3"), ("LPOP jobs", "a"), ("SET other v", "+OK")]).await;
    assert_eq!(sharded.call("SET new v").await, "+OK");

    // The queue gets only what is free.
    let push = format!("RPUSH jobs {}", "x".repeat(20_000));
    let pushed = fill(&mut serial, |_| push.clone()).await;
    assert!((1..200).contains(&pushed), "{pushed}");
    assert_replies(&mut serial, &[("LPOP jobs", "b"), ("EXISTS other", ":1")]).await;

    // A cache takes memory of its own, which puts the peer beyond the point at which it refuses even the keys of a repair.
    assert!(cluster.peers[0].stop().await.success());
    cluster.peers[0].add_flags(&["--evict", "cache:"]);
    cluster.peers[0].start().await;
    cluster.linked().await;

    let mut serial = connect(&cluster).await;
    assert_contains(&serial.call("SET more v").await, &["-OOM", "raise --memory"]);
    assert_replies(&mut serial, &[("LPOP jobs", "c"), ("DEL other", ":1"), ("FLUSHDB", "+OK"), ("DBSIZE", ":0")]).await;
}

/// Lets a worker pop jobs beside a full cache, and record each in a block. Returns the numbers of recorded and of queued jobs.
async fn record_jobs(name: &str, record_bytes: usize, has_second_connection: bool) -> (usize, usize) {
    let cluster = start(name, &["--serial-memory", "1MiB"]).await;
    let mut worker = connect(&cluster).await;
    let mut second = connect(&cluster).await;
    worker.pipeline(&Vec::from_iter((0..JOBS).map(|id| format!("RPUSH jobs task-{id:016}")))).await;

    let mut cache = connect(&cluster).await;
    cache.call("SELECT 1").await;
    fill(&mut cache, |number| format!("SET {number} {}", "x".repeat(1_000))).await;

    for _ in 0..JOBS {
        let job = worker.call("LPOP jobs").await;
        let id = job.strip_prefix("task-").unwrap();
        let recorder = if has_second_connection { &mut second } else { &mut worker };
        let record = format!("HSET active {id} {}", "x".repeat(record_bytes));
        assert_replies(recorder, &[("MULTI", "+OK"), (&record, "+QUEUED")]).await;

        let reply = recorder.call("EXEC").await;
        assert!(reply == "[:1]" || reply.starts_with("-OOM"), "{reply}");
    }

    let recorded = worker.call("HKEYS active").await;
    let queued = worker.call("LRANGE jobs 0 -1").await.replace("task-", "");
    let [recorded, queued] = [&recorded, &queued].map(|jobs| Vec::from_iter(jobs.trim_matches(['[', ']']).split_whitespace()));
    assert_eq!(BTreeSet::from_iter(recorded.iter().chain(&queued)).len(), JOBS, "{recorded:?} {queued:?}");
    (recorded.len(), queued.len())
}

#[tokio::test]
async fn workers_record_their_jobs_although_a_cache_has_filled_the_limit() {
    assert_eq!(record_jobs("full-record-one", 2_000, false).await, (JOBS, 0));
    assert_eq!(record_jobs("full-record-two", 2_000, true).await, (JOBS, 0));
}

#[tokio::test]
async fn a_job_that_cannot_be_recorded_stays_in_its_queue() {
    assert_eq!(record_jobs("full-return-one", 49_000, false).await, (5, JOBS - 5));
    assert_eq!(record_jobs("full-return-two", 49_000, true).await, (5, JOBS - 5));
}

#[tokio::test]
async fn a_held_job_may_be_stored_under_another_key_of_a_full_database() {
    const JOB: &str = "a-job-of-some-length";
    let cluster = start("full-moved", &["--serial-memory", "1MiB"]).await;
    let mut worker = connect(&cluster).await;
    let mut other = connect(&cluster).await;
    assert_eq!(last_reply(&mut worker, &format!("RPUSH jobs {JOB}; SETRANGE cache 1000000 x; LPOP jobs")).await, JOB);

    assert_contains(&other.call(&format!("LPUSH jobs {JOB}")).await, &["-OOM"]);
    assert_eq!(other.call(&format!("LPUSH processing {JOB}")).await, ":1");
}

/// Lets each of several workers pop `job`, and returns their connections.
async fn pop_equal_jobs(cluster: &Cluster, job: &str, count: usize) -> Vec<Redis> {
    assert_eq!(connect(cluster).await.call(&format!("RPUSH jobs{}", format!(" {job}").repeat(count))).await, format!(":{count}"));
    let pop = async |_| {
        let mut worker = connect(cluster).await;
        assert!(worker.call("LPOP jobs").await == job);
        worker
    };
    join_all((0..count).map(pop)).await
}

#[tokio::test]
async fn a_refused_command_returns_every_job_that_it_may_have_wrapped() {
    let cluster = start("full-equal", &["--serial-memory", "1MiB"]).await;
    let mut recorder = connect(&cluster).await;
    // These do not return in one entry.
    let job = "j".repeat(280_000);
    let _workers = pop_equal_jobs(&cluster, &job, 3).await;

    let record = format!("HSET active job [{job}] input {}", "x".repeat(1_100_000));
    assert_contains(&recorder.call(&record).await, &["-OOM"]);
    assert_eq!(recorder.call("LLEN jobs").await, ":3");
}

#[tokio::test]
async fn the_jobs_of_other_workers_keep_no_record_out() {
    let cluster = start("full-others", &["--serial-memory", "1MiB"]).await;
    let mut workers = pop_equal_jobs(&cluster, &"j".repeat(200_000), 4).await;

    // The peer cannot recognize a job that its worker has encoded anew.
    assert_eq!(workers[0].call(&format!("HSET active 1 {}", "6a".repeat(200_000))).await, ":1");
}

#[tokio::test]
async fn the_refusal_of_other_data_repeats_no_job() {
    let cluster = start("full-unrelated", &["--serial-memory", "1MiB"]).await;
    let mut worker = connect(&cluster).await;
    let mut other = connect(&cluster).await;
    assert_eq!(last_reply(&mut worker, "RPUSH jobs mail; SETRANGE cache 1000000 x; LPOP jobs").await, "mail");

    let value = "x".repeat(250_000);
    assert_contains(&last_reply(&mut other, &format!("MULTI; HSET session data {value}; EXEC")).await, &["-OOM"]);
    assert_contains(&worker.call(&format!("SET result {value}")).await, &["-OOM"]);
    assert_eq!(other.call("LLEN jobs").await, ":0");

    // A short job occurs in other data by chance, and the result of a finished job has its id.
    let cases = [
        ("1", "MULTI; HSET session visits 1 data VALUE; EXEC"),
        ("job-0123456789abcdef", "HSET results JOB VALUE"),
        ("job-fedcba9876543210", "HSET result status [JOB,done] data VALUE"),
    ];
    for (job, write) in cases {
        let pop = format!("DEL cache; RPUSH jobs {job}; SETRANGE cache 1000000 x; LPOP jobs");
        assert_eq!(last_reply(&mut worker, &pop).await, job);

        let write = write.replace("JOB", job).replace("VALUE", &value.repeat(2));
        assert_contains(&last_reply(&mut other, &write).await, &["-OOM"]);
        assert_eq!(other.call("LLEN jobs").await, ":0");
    }
}

#[tokio::test]
async fn blocks_that_remove_a_member_and_store_data_leave_the_workers_their_memory() {
    for (index, block) in [
        "SADD set a; SREM set a; SETRANGE KEY 20000 x",
        "SADD set a; SREM set a; HSET KEY data VALUE",
        "SADD set a; SREM set a; RPUSH KEY VALUE",
        "HSET hash a 1; HDEL hash a; SETRANGE KEY 20000 x",
        "LPUSH feed a b; LTRIM feed 0 0; SETRANGE KEY 20000 x",
        "LPUSH feed a b; EXPIRE feed 1000; LTRIM feed 0 0; SETRANGE KEY 20000 x",
        "ZREMRANGEBYSCORE window 0 1; ZADD window 1 a; SETRANGE KEY 20000 x",
    ]
    .into_iter()
    .enumerate()
    {
        let cluster = start(&format!("full-blocks-{index}"), &["--serial-memory", "1MiB"]).await;
        let mut worker = connect(&cluster).await;
        let mut other = connect(&cluster).await;
        assert_eq!(last_reply(&mut worker, "RPUSH jobs a b; ZADD window 1 a").await, ":1");

        let mut blocks = 0;
        let commands = format!("MULTI; {block}; EXEC").replace("VALUE", &"x".repeat(20_000));
        while !last_reply(&mut other, &commands.replace("KEY", &blocks.to_string())).await.starts_with("-OOM") {
            blocks += 1;
            assert!(blocks < 100, "{block}: the memory has no limit");
        }

        let take = "MULTI; LMOVE jobs active LEFT LEFT; SETRANGE receipt 100000 x; EXEC";
        assert_eq!(last_reply(&mut worker, take).await, "[a :100001]", "{block}");

        // RQ finishes a job in this way.
        assert_eq!(last_reply(&mut worker, "MULTI; LREM active 1 a; ZADD started 1 a:run; EXEC").await, "[:1 :1]");
        let finish = format!("MULTI; ZREM started a:run; XADD result 1-1 value {}; ZADD finished 1 a; EXEC", "x".repeat(10_000));
        assert_eq!(last_reply(&mut worker, &finish).await, "[:1 1-1 :1]", "{block}");
    }
}

#[tokio::test]
async fn a_restore_is_checked_although_only_one_peer_has_the_serial_port() {
    let source = start("full-one-port-source", &[]).await;
    let mut redis = connect(&source).await;
    let backup = async |name: &str| {
        let file = source.folder.path().join(name).display().to_string();
        assert_eq!(henge(&["--peer", &source.peers[0].address, "backup", &file]).await.code, Some(0));
        file
    };
    assert_eq!(redis.call("SETRANGE first 1499999 x").await, ":1500000");
    let fitting = backup("fitting").await;
    assert_eq!(redis.call("RENAME first second").await, "+OK");
    let excess = backup("excess").await;

    // The client goes to the journal's owners in their order, whichever peer it is given. Each peer takes a turn with the port.
    let mut target = Cluster::new("full-one-port", 3).form_with(&["--partitions", "16"]).await;
    for index in 0..3 {
        let mut with_port = Peer::new(target.folder.path(), &target.peers[index].name);
        with_port.address = target.peers[index].address.clone();
        with_port.serve(&[Frontend::Serial]);
        with_port.add_flags(&["--serial-memory", "2MiB"]);
        assert!(target.peers[index].stop().await.success());
        let without_port = std::mem::replace(&mut target.peers[index], with_port);
        target.peers[index].start().await;
        target.linked().await;

        for (file, code) in [(&fitting, 0), (&excess, 4)] {
            let output = henge(&["--peer", &target.peers[(index + 1) % 3].address, "restore", "--overwrite", file]).await;
            assert_eq!(output.code, Some(code), "{output:?}");
        }
        let mut redis = Redis::connect(target.peers[index].address_of(Frontend::Serial)).await;
        assert_replies(&mut redis, &[("KEYS *", "[first]"), ("FLUSHDB", "+OK")]).await;

        assert!(target.peers[index].stop().await.success());
        target.peers[index] = without_port;
        target.peers[index].start().await;
    }
}

#[tokio::test]
async fn a_restore_that_does_not_fit_is_refused_with_the_memory_that_it_needs() {
    let source = start("full-restore-source", &[]).await;
    let push = format!("RPUSH ids{}", " 1234567890123456".repeat(115_000));
    assert_eq!(connect(&source).await.call(&push).await, ":115000");
    let file = source.folder.path().join("backup").display().to_string();
    assert_eq!(henge(&["--peer", &source.peers[0].address, "backup", &file]).await.code, Some(0));

    let restore = async |target: &Cluster, code| {
        let output = henge(&["--peer", &target.peers[0].address, "restore", "--overwrite", &file]).await;
        assert_eq!(output.code, Some(code), "{output:?}");
        output.stderr
    };
    let small = start("full-restore-small", &["--serial-memory", "2MiB"]).await;
    assert_contains(&restore(&small, 4).await, &["--serial-memory of 2MiB", "need 3MiB"]);
    assert_eq!(connect(&small).await.call("DBSIZE").await, ":0");

    // Only the peer knows what its other databases take.
    let target = start("full-restore-target", &["--serial-memory", "4MiB"]).await;
    let mut redis = connect(&target).await;
    assert_eq!(last_reply(&mut redis, "SELECT 1; SETRANGE cache 2000000 x; SELECT 0").await, "+OK");
    assert_contains(&restore(&target, 4).await, &["--serial-memory of 4MiB", "need 3MiB"]);
    assert_replies(&mut redis, &[("DBSIZE", ":0"), ("FLUSHALL", "+OK")]).await;

    // A key that replaces another needs only the difference.
    for _ in 0..2 {
        restore(&target, 0).await;
        assert_eq!(redis.call("RPUSH ids more").await, ":115001");
    }
}
