//! `henge mirror`, between real clusters of different shapes.

use super::continuous::{caught_up, check, fill, follow, serial, spawn, stop, whole_users, with_both_ports};
use super::transactions::register;
use super::{sh, start};
use crate::harness::{Cluster, Peer, assert_contains, sized, write};
use rustix::process::Signal;
use std::cell::Cell;

fn line(target: &Cluster) -> String {
    format!("mirror --to {} --state state", target.addresses().join(","))
}

async fn join(cluster: &mut Cluster) {
    let mut joining = Peer::new(cluster.folder.path(), "joining");
    joining.start().await;
    sh(cluster, &format!("henge cluster join --yes {}", joining.address), 0).await;
    cluster.peers.push(joining);
}

async fn assert_equal(source: &Cluster, target: &Cluster) {
    let exports = [sh(source, "henge export", 0).await.stdout, sh(target, "henge export", 0).await.stdout];
    assert!(exports[0] == exports[1], "{} keys against {}", exports[0].lines().count(), exports[1].lines().count());
}

#[tokio::test]
async fn every_kind_of_key_follows_and_an_application_switches_over() {
    let source = with_both_ports("mirror-kinds", 3, 16).await;
    let target = with_both_ports("mirror-kinds-target", 1, 4).await;
    let mut redis = serial(&source).await;
    redis.call("SET flushed 1").await;
    sh(&source, "henge put deleted 1; henge put expired 1", 0).await;

    let mirror = follow(&source, &line(&target)).await;
    redis.call("FLUSHALL").await;
    fill(&source).await;
    redis.call("LPUSH jobs taken").await;
    sh(&source, "henge del deleted; henge put expired 2 --ttl 1ms", 0).await;
    caught_up(&source, "mirror").await;
    assert_eq!(serial(&target).await.call("LLEN jobs").await, ":3");

    assert_eq!([redis.call("BLPOP jobs 0").await, redis.call("PING").await][1], "+PONG");
    stop(mirror).await;
    sh(&source, &format!("henge {} --once", line(&target)), 0).await;
    check(&target).await;
    assert_eq!(serial(&target).await.call("DBSIZE").await, ":1");
    sh(&target, "henge get deleted || henge get expired", 1).await;
    assert!(!sh(&source, "henge status", 0).await.stdout.contains("Followers"));
}

#[tokio::test]
async fn it_moves_to_more_partitions_through_joins_and_kills_at_scale() {
    let partitions = sized(16, 256);
    let mut source = start("mirror-faults", sized(1, 3), partitions).await;
    let mut target = start("mirror-faults-target", sized(1, 3), 4 * partitions).await;
    let client = source.client().await;
    write(&client, 0..sized(500, 20_000)).await;
    let line = line(&target);
    let mut mirror = follow(&source, &line).await;
    let is_running = Cell::new(true);

    let faults = async {
        tokio::join!(join(&mut source), join(&mut target));
        for _ in 0..sized(1, 10) {
            caught_up(&source, "mirror").await;
            mirror.signal(Signal::KILL);
            mirror.wait().await;
            mirror = spawn(&source, &line);
        }
        is_running.set(false);
    };
    tokio::join!(faults, register(&client, 0, &is_running));

    caught_up(&source, "mirror").await;
    assert!(whole_users(&target, "henge export").await > 0);
    assert_equal(&source, &target).await;
}

#[tokio::test]
async fn the_keys_of_the_target_are_lost_only_on_request() {
    let mut source = start("mirror-guard", 1, 1).await;
    let target = with_both_ports("mirror-guard-target", 1, 2).await;
    write(&source.client().await, 0..200).await;
    sh(&target, "henge put own 1", 0).await;

    let mirror = format!("henge {} --once", line(&target));
    assert_contains(&sh(&source, &mirror, 4).await.stderr, &["the target has keys", "--overwrite"]);
    sh(&source, &format!("{mirror} --overwrite"), 0).await;
    assert_equal(&source, &target).await;

    // The restart ends the change log, so only a listing shows the deletes.
    sh(&source, "henge del --all --yes", 0).await;
    source.restart_all().await;
    assert_contains(&sh(&source, &mirror, 4).await.stderr, &["the source lacks 200 of 200 keys", "--overwrite"]);
    assert_eq!(sh(&target, "henge scan | wc -l", 0).await.stdout.trim(), "200");
    sh(&source, &format!("{mirror} --overwrite"), 0).await;
    assert_equal(&source, &target).await;

    serial(&target).await.call_args(&["EVAL", "for n = 1, 100 do redis.call('SET', n, n) end", "0"]).await;
    assert_contains(&sh(&source, &mirror, 4).await.stderr, &["the source lacks 100 of 100 keys"]);

    for (script, code, part) in [
        (format!("{mirror} --prefix a"), 4, "another --prefix"),
        (format!("truncate -s -1 state; {mirror}"), 6, "damaged"),
        (format!("echo notes >state; {mirror}"), 2, "not a state file"),
        (format!("rm state; henge {}", line(&source)), 2, "same cluster"),
    ] {
        assert_contains(&sh(&source, &script, code).await.stderr, &[part]);
    }
}
