//! `henge backup --follow`, and the commands that read its directory.

use super::transactions::{WRITERS, register};
use super::{contents, sh, sh_json, start};
use crate::harness::process::{PROGRAM, Process, command};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, sized, until, write};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-log-1");
const LIBRARY: &str = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";

/// Starts a command in the cluster's directory. Its output goes to files named after its first word.
pub(super) fn spawn(cluster: &Cluster, line: &str) -> Process {
    let mut program = command(PROGRAM);
    program.args(line.split(' ')).env("HENGE_PEER", cluster.addresses().join(",")).current_dir(cluster.folder.path());
    Process::spawn(&mut program, cluster.folder.path(), line.split(' ').next().unwrap())
}

/// Waits until the follower with this name has every earlier write.
pub(super) async fn caught_up(cluster: &Cluster, name: &str) {
    let began = std::time::Instant::now();
    until("the follower has caught up", async || {
        let elapsed_ms = began.elapsed().as_millis() as u64;
        let status = sh(cluster, "henge status --json", 0).await.stdout;
        let mut peers = status.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let has_caught_up =
            |(follower, lag_ms): (&String, &Value)| follower.starts_with(name) && lag_ms.as_u64() < Some(elapsed_ms);
        peers.any(|peer| peer["follower_lags_ms"].as_object().unwrap().iter().any(has_caught_up)).then_some(())
    })
    .await;
}

/// Starts a follower, and waits until it has listed all keys.
pub(crate) async fn follow(cluster: &Cluster, line: &str) -> Process {
    let process = spawn(cluster, line);
    let earlier = process.stdout().len();
    until("the follower has listed all keys", async || process.stdout()[earlier..].contains("caught up").then_some(())).await;
    process
}

pub(super) async fn stop(mut follower: Process) {
    follower.signal(Signal::TERM);
    assert!(follower.wait().await.success(), "{}", follower.stderr());
}

pub(super) async fn with_both_ports(name: &str, peers: usize, partitions: u16) -> Cluster {
    let flags = ["--partitions", &partitions.to_string(), "--replicas", &peers.min(3).to_string()];
    Cluster::new(name, peers).serving(&[Frontend::Http, Frontend::Resp, Frontend::Serial]).form_with(&flags).await
}

pub(super) async fn serial(cluster: &Cluster) -> Redis {
    Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await
}

/// Every kind of key, and a library.
pub(super) async fn fill(cluster: &Cluster) {
    contents::fill(cluster).await;
    let mut redis = serial(cluster).await;
    assert_eq!(redis.call("RPUSH jobs a b").await, ":2");
    assert_eq!(redis.call_args(&["FUNCTION", "LOAD", LIBRARY]).await, "shop");
}

pub(super) async fn check(cluster: &Cluster) {
    contents::check(cluster).await;
    let mut redis = serial(cluster).await;
    assert_eq!(redis.call("LLEN jobs").await, ":2");
    assert_eq!(redis.call("FCALL one 0").await, ":1");
}

/// A time that lies between the earlier writes and the later ones.
fn now() -> String {
    let millisecond = std::time::Duration::from_millis(2);
    std::thread::sleep(millisecond);
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    std::thread::sleep(millisecond);
    humantime::format_rfc3339_millis(UNIX_EPOCH + time).to_string()
}

/// Asserts that the users of [`register`] all have their addresses, and returns their number.
pub(super) async fn whole_users(cluster: &Cluster, export: &str) -> usize {
    let lines = sh(cluster, export, 0).await.stdout;
    let keys = Vec::from_iter(lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["key"].clone()));
    let ids =
        |prefix: &str| std::collections::BTreeSet::from_iter(keys.iter().filter_map(|key| key.as_str()?.strip_prefix(prefix)));
    assert_eq!(ids("{users}user:"), ids("{users}address:"), "{export}");
    ids("{users}user:").len()
}

#[tokio::test]
async fn every_kind_of_key_is_recorded_and_a_flush_of_both_ports_is_undone() {
    let cluster = with_both_ports("follow-kinds", 3, 8).await;
    let backup = follow(&cluster, "backup dir --follow").await;
    fill(&cluster).await;
    caught_up(&cluster, "backup").await;

    let from = now();
    let mut redis = serial(&cluster).await;
    assert_eq!([redis.call("FLUSHALL").await, redis.call("FUNCTION FLUSH").await, redis.call("SET junk 1").await], ["+OK"; 3]);
    sh(&cluster, "henge del --all --yes; henge put junk 1", 0).await;
    let to = now();
    sh(&cluster, "henge put later 1", 0).await;

    let preview = sh(&cluster, &format!("henge restore dir --undo {from} {to} --dry-run"), 0).await.stdout;
    assert_contains(
        &preview,
        &["create   \"object\"\n", "delete   \"junk\"\n", "delete   \"junk\" (serial)\n", "libraries: 1 created"],
    );
    assert_eq!(sh(&cluster, "henge scan", 0).await.stdout, "junk\nlater\n");

    for (created, deleted, unchanged) in [(contents::KEYS + 1, 2, 0), (0, 0, contents::KEYS + 3)] {
        let report = sh_json(&cluster, &format!("henge restore dir --undo {from} {to} --json"), 0).await;
        assert_eq!([&report["created"], &report["deleted"], &report["unchanged"]], [created, deleted, unchanged], "{report}");
    }
    sh(&cluster, "henge get later; henge del later", 0).await;
    check(&cluster).await;
    stop(backup).await;

    for flags in [format!("--at {from}"), String::new()] {
        let other = with_both_ports("follow-kinds-restored", 1, 4).await;
        sh(&other, &format!("henge restore {:?} {flags}", cluster.folder.path().join("dir")), 0).await;
        check(&other).await;
    }
}

#[tokio::test]
async fn an_undo_keeps_the_writes_around_its_period_and_history_finds_it() {
    let cluster = start("follow-undo", 1, 4).await;
    sh(&cluster, "for n in 1 2 3 4; do henge put t:$n '{\"title\":\"old\"}'; done", 0).await;
    let _backup = follow(&cluster, "backup dir --follow").await;

    sh(&cluster, "henge patch t:4.title before; for n in 1 2 3; do henge patch t:$n.title '\"\"'; done", 0).await;
    let to = now();
    sh(&cluster, "henge put t:5 after", 0).await;
    caught_up(&cluster, "backup").await;
    sh(&cluster, "henge patch t:2.title repaired; henge del t:3", 0).await;

    let history = sh(&cluster, "henge history t:1 --from dir", 0).await.stdout;
    let states = Vec::from_iter(history.lines().map(|line| line.split_once("   ").unwrap()));
    assert_eq!(Vec::from_iter(states.iter().map(|(_, value)| *value)), [r#"{"title":"old"}"#, r#"{"title":""}"#]);
    let undo = format!("henge restore dir --undo {} {to}", states[1].0);

    let report = sh_json(&cluster, &format!("{undo} --json"), 7).await;
    assert_eq!([&report["replaced"], &report["conflicts"]], [1, 2]);
    let titles = "henge scan --values | cut -f2 | tr -d '{}\"' | xargs";
    assert_eq!(sh(&cluster, titles, 0).await.stdout, "title:old title:repaired title:before after\n");
    sh(&cluster, &format!("{undo} --overwrite --prefix t:3"), 0).await;
    assert_eq!(sh(&cluster, titles, 0).await.stdout, "title:old title:repaired title:old title:before after\n");
    assert_contains(&sh(&cluster, "henge history t:9 --from dir", 1).await.stderr, &["no state of t:9"]);
}

#[tokio::test]
async fn a_wrong_ttl_is_undone_after_it_has_run_out() {
    let cluster = with_both_ports("follow-ttl", 1, 2).await;
    sh(&cluster, "henge put k '{\"title\":\"old\"}'", 0).await;
    let _backup = follow(&cluster, "backup dir --follow").await;

    let from = now();
    assert_eq!(Redis::connect(cluster.peers[0].address_of(Frontend::Resp)).await.call("PEXPIRE k 1").await, ":1");
    sh(&cluster, &format!("henge restore dir --undo {from} {}", now()), 0).await;
    assert_eq!(sh(&cluster, "henge export", 0).await.stdout, format!("{}\n", json!({"key": "k", "value": {"title": "old"}})));
}

#[tokio::test]
async fn a_backup_of_a_prefix_has_the_times_of_its_serial_keys_and_no_others() {
    let cluster = with_both_ports("follow-prefix", 1, 2).await;
    let _backup = follow(&cluster, "backup dir --follow --prefix a:").await;
    let mut redis = serial(&cluster).await;
    redis.call("MSET a:before 1 secret 1").await;
    let from = now();
    redis.call("RPUSH a:within 1").await;
    let to = now();
    redis.call("SET a:after 1").await;

    sh(&cluster, &format!("henge restore dir --undo {from} {to}"), 0).await;
    assert_eq!([redis.call("EXISTS a:before a:after secret").await, redis.call("EXISTS a:within").await], [":3", ":0"]);
    sh(&cluster, "henge history secret --serial --from dir", 1).await;

    // A key can be larger than a record of the log.
    let push = "for n = 1, 8 do redis.call('RPUSH', 'a:long', string.rep('x', 1000000)) end";
    for _ in 0..9 {
        redis.call_args(&["EVAL", push, "0"]).await;
    }
    caught_up(&cluster, "backup").await;
    assert_eq!(redis.call("RPUSH a:long x").await, ":73");
    caught_up(&cluster, "backup").await;
    assert_contains(&sh(&cluster, "henge history a:long --serial --from dir", 0).await.stdout, &["(list of 73)"]);
}

#[tokio::test]
async fn each_time_has_whole_transactions_through_kills_a_join_and_a_restart_at_scale() {
    let mut cluster = start("follow-faults", 3, 16).await;
    let client = cluster.client().await;
    write(&client, 0..500).await;
    let mut backup = follow(&cluster, "backup dir --follow").await;
    let (is_running, mut times) = (Cell::new(true), Vec::new());

    let faults = async {
        let mut joining = Peer::new(cluster.folder.path(), "joining");
        joining.start().await;
        sh(&cluster, &format!("henge cluster join --yes {}", joining.address), 0).await;
        cluster.peers.push(joining);
        for _ in 0..sized(2, 30) {
            caught_up(&cluster, "backup").await;
            times.push(now());
            backup.signal(Signal::KILL);
            backup.wait().await;
            backup = spawn(&cluster, "backup dir --follow");
        }
        cluster.peers[0].kill().await;
        caught_up(&cluster, "backup").await;
        times.push(now());
        is_running.set(false);
    };
    tokio::join!(faults, join_all((0..WRITERS / 2).map(|writer| register(&client, writer, &is_running))));

    // The change logs end with their peers, so the changes meanwhile are found only by a listing.
    backup.signal(Signal::STOP);
    sh(&cluster, "henge del --prefix document:1 --yes", 0).await;
    for peer in &mut cluster.peers[1..] {
        peer.kill().await;
    }
    backup.signal(Signal::CONT);
    cluster.start().await;
    caught_up(&cluster, "backup").await;
    stop(backup).await;

    for time in times {
        assert!(whole_users(&cluster, &format!("henge export --from dir --at {time}")).await > 0);
    }
    sh(&cluster, "diff <(henge export --from dir | sort) <(henge export | sort); henge restore --verify dir", 0).await;
}

#[tokio::test]
async fn old_files_go_and_the_objects_of_kept_times_stay_or_are_repaired() {
    let cluster = start("follow-keep", 1, 2).await;
    sh(&cluster, "head -c 2000000 /dev/urandom >data; henge put kept --file data; henge put replaced --file data", 0).await;
    let backup = follow(&cluster, "backup dir --follow --keep 1s").await;
    sh(&cluster, "henge put replaced small", 0).await;

    let directory = cluster.folder.path().join("dir");
    let is_pruned = || !directory.join("0000000001.log").exists() && directory.join("objects").read_dir().unwrap().count() == 1;
    until("the old files are gone", async || is_pruned().then_some(())).await;

    let object = directory.join("objects").read_dir().unwrap().next().unwrap().unwrap().path();
    let data = std::fs::read(&object).unwrap();
    std::fs::write(&object, vec![0; data.len()]).unwrap();
    until("the object is back", async || std::fs::read(&object).is_ok_and(|read| read == data).then_some(())).await;
    caught_up(&cluster, "backup").await;
    stop(backup).await;
    sh(&cluster, "henge del --all --yes; henge restore dir; henge get kept -o - | cmp - data", 0).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn it_continues_after_its_writes_have_failed() {
    let cluster = start("follow-full", 1, 2).await;
    let script = "trap '' XFSZ; exec \"$0\" backup dir --follow";
    let mut shell = command("sh");
    shell.args(["-c", script, PROGRAM]).env("HENGE_PEER", &cluster.peers[0].address).current_dir(cluster.folder.path());
    let backup = Process::spawn(&mut shell, cluster.folder.path(), "backup");
    until("a base", async || backup.stdout().contains("caught up").then_some(())).await;

    let limit = |bytes: &str| format!("prlimit --pid {} --fsize={bytes}:unlimited", backup.id());
    sh(&cluster, &format!("{}; head -c 100000 /dev/urandom >data; henge put k --file data", limit("10000")), 0).await;
    until("a warning", async || backup.stderr().contains("cannot write its files").then_some(())).await;
    sh(&cluster, &limit("unlimited"), 0).await;
    caught_up(&cluster, "backup").await;
    sh(&cluster, "henge del k; henge restore dir --at 1ms; henge get k -o - | cmp - data; henge restore --verify dir", 0).await;
}

#[tokio::test]
async fn wrong_directories_and_times_are_refused_before_anything_is_written() {
    let cluster = with_both_ports("follow-refusals", 1, 2).await;
    sh(&cluster, "head -c 2000000 /dev/urandom >data; henge put a 1; henge put object --file data; henge backup file", 0).await;
    let backup = follow(&cluster, "backup dir --follow").await;
    assert_contains(&sh(&cluster, "henge backup dir --follow", 2).await.stderr, &["another `henge backup`"]);
    caught_up(&cluster, "backup").await;
    assert_contains(&cluster.peers[0].http().metrics().await, &["henge_follower_lag_seconds{follower=\"backup /"]);
    stop(backup).await;
    sh(&cluster, "henge del --all --yes; mkdir empty", 0).await;

    for (script, code, part) in [
        ("henge backup dir --follow --prefix a", 4, "another --prefix"),
        ("henge backup file --follow", 2, "cannot use directory"),
        ("henge restore empty", 2, "no logs"),
        ("henge restore file --at 1m", 2, "not a directory"),
        ("henge restore dir --at 2027-01-09T14:30:00", 2, "no time zone"),
        ("henge restore dir --at 1h", 4, "its earliest time is"),
        ("henge restore dir --at 9999-01-01T00:00:00Z", 4, "its latest time is"),
        ("henge restore dir --undo 1s 1m", 2, "after its end"),
        ("cp -r dir a; truncate -s -1 a/objects/*; henge restore a", 6, "large object; it has the value of \"object\""),
        ("henge restore a --prefix a --dry-run", 0, "every write up to"),
        ("cp -r dir b; rm b/objects/*; henge restore --verify b", 6, "is missing"),
        ("cp -r dir c; truncate -s -1 c/*1.log; henge restore c", 6, "1.log\" is unfinished"),
        ("cp -r dir d; cp file d/*2.log; henge export --from d", 6, "the last time before that damage"),
        ("cp -r dir e; rm e/*1.log; henge restore e", 6, "1.log\" is missing"),
    ] {
        assert_contains(&sh(&cluster, script, code).await.stderr, &[part]);
    }
    assert_eq!(sh(&cluster, "henge scan", 0).await.stdout, "");
    assert_eq!(sh(&cluster, "henge export --from file", 5).await.stdout, format!("{}\n", json!({"key": "a", "value": 1})));

    let other = start("follow-refusals-other", 1, 2).await;
    let refusal = sh(&other, &format!("henge backup {:?} --follow", cluster.folder.path().join("dir")), 4).await;
    assert_contains(&refusal.stderr, &["has a backup of cluster"]);

    let forget = "henge cluster forget-follower \"backup $(realpath dir)\"";
    assert_contains(&sh(&cluster, &format!("henge status; {forget}"), 0).await.stdout, &["Followers: ", "is forgotten"]);
    sh(&cluster, forget, 1).await;
}

/// If this fails, fix the code: every later release must read format 1 of the logs and of a mirror's state.
#[tokio::test]
async fn the_files_of_format_1_are_read() {
    let cluster = with_both_ports("follow-fixture", 1, 4).await;
    sh(&cluster, &format!("zcat '{FIXTURE}/files.tar.gz' | tar x; henge restore --verify dir; henge restore dir"), 0).await;
    check(&cluster).await;
    assert_contains(&sh(&cluster, "henge history deleted --from dir", 0).await.stdout, &["   1\n", "~ (deleted)\n"]);

    let other = start("follow-fixture-other", 1, 1).await;
    let refusal = sh(&cluster, &format!("henge mirror --to {} --state mirror.state", other.peers[0].address), 4).await;
    assert_contains(&refusal.stderr, &["belongs to a mirror from cluster"]);
}

#[tokio::test]
#[ignore = "it overwrites the fixture"]
async fn generate_fixture() {
    let (cluster, other) = (with_both_ports("follow-generate", 3, 4).await, start("follow-generate-other", 1, 1).await);
    sh(&cluster, "henge put deleted 1", 0).await;
    serial(&cluster).await.call("SET deleted 1").await;
    let backup = follow(&cluster, "backup dir --follow").await;
    fill(&cluster).await;
    serial(&cluster).await.call("DEL deleted").await;
    sh(&cluster, &format!("henge del deleted; henge mirror --to {} --state mirror.state --once", other.peers[0].address), 0).await;
    stop(backup).await;
    sh(&cluster, &format!("mkdir -p '{FIXTURE}'; tar cz dir mirror.state >'{FIXTURE}/files.tar.gz'"), 0).await;
}
