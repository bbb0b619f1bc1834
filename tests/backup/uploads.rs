//! Restores of many large objects, whose uploads overlap.

use super::contents::{connect, read_to_end};
use super::sh;
use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, Peer, assert_contains, until};
use henge::Db;
use henge::unstable::backup::{Reader, Record};
use henge::unstable::ring::partition_of;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::Child;

const PARTITIONS: u16 = 16;
/// Too large for an ordinary value, and for one block of a backup.
const OBJECT_BYTES: usize = 1_100_000;

fn key(number: usize) -> String {
    format!("photo-{number:02}")
}

fn object(number: usize) -> Vec<u8> {
    let mut data = vec![0; OBJECT_BYTES];
    rand::rngs::ChaCha8Rng::seed_from_u64(number as u64).fill(&mut data[..]);
    data
}

/// Peers that each have the only replica of their keys.
async fn start(name: &str, peers: usize) -> Cluster {
    Cluster::new(name, peers).form_with(&["--partitions", &PARTITIONS.to_string(), "--replicas", "1"]).await
}

/// A backup of the objects with these numbers.
async fn backup(name: &str, numbers: &[usize]) -> Vec<u8> {
    let source = start(name, 1).await;
    let db = connect(&source).await;
    for &number in numbers {
        db.put_stream(key(number), &object(number)[..]).await.unwrap();
    }
    sh(&source, "henge backup all", 0).await;
    std::fs::read(source.folder.path().join("all")).unwrap()
}

/// The keys in the order of a backup.
fn keys_in(backup: &[u8]) -> Vec<String> {
    let mut reader = Reader::open(backup).unwrap();
    let mut keys = Vec::new();
    loop {
        match reader.read().unwrap() {
            Record::Key { key, .. } => keys.push(String::from_utf8(key.into()).unwrap()),
            Record::End(..) => return keys,
            _ => {}
        }
    }
}

/// Pipes the start of a backup to a restore, and waits for its first key. Returns the restore, and the rest of the backup.
async fn begin_restore<'a>(target: &Cluster, db: &Db, backup: &'a [u8]) -> (Child, &'a [u8]) {
    let mut restore = tokio::process::Command::from(command(PROGRAM));
    restore.args(["restore", "-", "--peer", &target.addresses().join(",")]);
    let mut restore = restore.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();

    // The first object ends in the second block.
    let (head, rest) = backup.split_at(2 * OBJECT_BYTES);
    restore.stdin.as_mut().unwrap().write_all(head).await.unwrap();
    until_restored(db, &keys_in(backup)[0]).await;
    (restore, rest)
}

async fn until_restored(db: &Db, key: &str) {
    until(key, async || db.get_stream(key).await.unwrap().map(drop)).await;
}

async fn assert_finishes(mut restore: Child, db: &Db, numbers: &[usize]) {
    drop(restore.stdin.take());
    let output = restore.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_contains(&String::from_utf8_lossy(&output.stdout), &[&format!("{} keys: ", numbers.len())]);

    for &number in numbers {
        assert!(read_to_end(db.get_stream(key(number)).await.unwrap().unwrap()).await == object(number), "{number}");
    }
}

#[tokio::test]
async fn an_upload_that_waits_does_not_hold_up_the_objects_after_it() {
    let mut target = start("uploads-overlap", 2).await;
    let db = connect(&target).await;

    // Three objects for each peer, which are fewer than a restore uploads at once from the start.
    let ring = target.client().await.ring_table().await.unwrap();
    let owner = |key: &String| {
        let index = ring.owners[usize::from(partition_of(key.as_bytes(), PARTITIONS).0)][0];
        &ring.members[usize::from(index)].address
    };
    let owned_by = |peer: &Peer| Vec::from_iter((0..).filter(|number| *owner(&key(*number)) == peer.address).take(3));
    let numbers = Vec::from_iter(target.peers.iter().flat_map(owned_by));
    let backup = backup("uploads-overlap-source", &numbers).await;

    // The peer with the second object is frozen, so the other peer has at least two of the later ones.
    let keys = keys_in(&backup);
    let frozen = target.peers.iter().position(|peer| peer.address == *owner(&keys[1])).unwrap();
    let later = Vec::from_iter(keys[2..].iter().filter(|key| owner(key) != owner(&keys[1])));

    let (mut restore, rest) = begin_restore(&target, &db, &backup).await;
    target.peers[frozen].signal(Signal::STOP);
    let feed = restore.stdin.as_mut().unwrap().write_all(rest);
    let wait = async {
        for key in later {
            until_restored(&db, key).await;
        }
    };
    tokio::join!(feed, wait).0.unwrap();

    target.peers[frozen].signal(Signal::CONT);
    assert_finishes(restore, &db, &numbers).await;
}

#[tokio::test]
async fn a_restore_of_smaller_objects_from_a_pipe_survives_a_killed_peer() {
    let numbers = Vec::from_iter(0..12);
    let backup = backup("uploads-resend-source", &numbers).await;
    let mut target = start("uploads-resend", 1).await;
    let db = connect(&target).await;

    let (mut restore, rest) = begin_restore(&target, &db, &backup).await;
    let (body, end) = rest.split_at(rest.len() - OBJECT_BYTES);
    let input = restore.stdin.as_mut().unwrap();
    input.write_all(body).await.unwrap();
    until_restored(&db, &keys_in(&backup)[1]).await;

    target.peers[0].kill().await;
    target.peers[0].start().await;
    input.write_all(end).await.unwrap();
    assert_finishes(restore, &db, &numbers).await;
}
