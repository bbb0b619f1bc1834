//! A backup has all or nothing of each transaction, beside writers that never pause.

use super::contents::connect;
use super::{sh, start};
use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, Peer, assert_contains, bytes, sized, write};
use bytes::Bytes;
use futures_util::future::join_all;
use henge::client::Client;
use henge::message::{Expiry, KeyOperation, Mutation, Transaction};
use henge::unstable::backup::{Reader, Record};
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::process::Stdio;
use tokio::io::AsyncReadExt;

pub(super) const WRITERS: u64 = 8;
const DOCUMENTS: usize = 2_000;

/// Registers user after user under one hash tag, as in the manual's recipe for unique addresses. Each transaction also deletes an
/// earlier user, and counts in a key that has the tag as its whole name.
pub(super) async fn register(client: &Client, writer: u64, is_running: &Cell<bool>) {
    for number in (0u64..).take_while(|_| is_running.get()) {
        let key = |kind: &str, number: u64| KeyOperation::new(format!("{{users}}{kind}:{writer}:{number}"));
        let put = || Mutation::Put(bytes(b"x"), Expiry::Never);
        let mut operations = vec![key("user", number).then(put()), key("address", number).then(put())];
        if number % 3 == 2 {
            operations.extend(["user", "address"].map(|kind| key(kind, number / 3).then(Mutation::Delete(String::new()))));
        }
        for counter in ["users", "count{users}"] {
            operations.push(
                KeyOperation::new(counter).then(Mutation::Put(bytes(format!("{writer}:{number}").as_bytes()), Expiry::Never)),
            );
        }
        // Beside a lost peer, the outcome may be unknown.
        let _ = client.transact(Transaction::new(operations)).await;
    }
}

/// Takes a backup and checks it. Returns its number of users.
async fn back_up(cluster: &Cluster, flags: &str) -> usize {
    let output = sh(cluster, &format!("henge backup all --overwrite {flags}"), 0).await;
    assert!(!output.stderr.contains("in part"), "{output:?}");

    let mut reader = Reader::open(std::fs::File::open(cluster.folder.path().join("all")).unwrap()).unwrap();
    let mut values = BTreeMap::<String, Bytes>::new();
    while let Record::Key { key, snapshot, .. } = reader.read().unwrap() {
        let key = String::from_utf8(key.into()).unwrap();
        assert!(values.insert(key.clone(), snapshot.live()[0].value.clone()).is_none(), "{key} appears twice");
    }

    let ids = |prefix: &str| Vec::from_iter(values.keys().filter_map(|key| key.strip_prefix(prefix)));
    assert_eq!(ids("{users}user:"), ids("{users}address:"));
    assert_eq!(values.get("users"), values.get("count{users}"));
    assert_eq!(ids("document:").len(), if flags.is_empty() { DOCUMENTS } else { 0 });
    ids("{users}user:").len()
}

#[tokio::test]
async fn transactions_stay_whole_through_a_join_and_a_lost_peer_at_scale() {
    let mut cluster = start("backup-transactions", 3, 16).await;
    let client = cluster.client().await;
    write(&client, 0..DOCUMENTS).await;
    let is_running = Cell::new(true);

    let backups = async {
        for _ in 0..sized(3, 30) {
            back_up(&cluster, "").await;
        }
        assert!(back_up(&cluster, "--prefix '{users}'").await > 0);

        let mut joining = Peer::new(cluster.folder.path(), "joining");
        joining.start().await;
        let has_joined = Cell::new(false);
        let join = async {
            sh(&cluster, &format!("henge cluster join --yes {}", joining.address), 0).await;
            has_joined.set(true);
        };
        tokio::join!(join, async {
            while !has_joined.get() {
                back_up(&cluster, "").await;
            }
        });

        cluster.peers.push(joining);
        cluster.peers[0].kill().await;
        back_up(&cluster, "").await;
        is_running.set(false);
    };
    tokio::join!(backups, join_all((0..WRITERS).map(|writer| register(&client, writer, &is_running))));

    assert_contains(&sh(&cluster, "henge backup one -r one", 0).await.stderr, &["a transaction", "saved in part", "-r"]);
    assert_contains(&sh(&cluster, "TMPDIR=absent henge backup - | wc -c", 4).await.stderr, &["absent", "TMPDIR"]);
}

#[tokio::test]
async fn transactions_that_delete_large_objects_during_their_download_stay_whole() {
    let cluster = start("backup-deleted-objects", 1, 1).await;
    let db = connect(&cluster).await;
    let client = cluster.client().await;
    let mut noise = vec![0; 5 << 20];
    rand::rngs::ChaCha8Rng::seed_from_u64(1).fill(&mut noise[..]);
    let groups = [&["a"][..], &["b"], &["c"], &["z"], &["{z2}1", "{z2}2"]];
    for key in groups.concat() {
        db.put_stream(key, &noise[..]).await.unwrap();
    }

    // The pipe stalls the backup after its first object, and long before its last.
    let mut backup = tokio::process::Command::from(command(PROGRAM));
    backup.args(["backup", "-", "--peer", &cluster.peers[0].address]).stdout(Stdio::piped()).kill_on_drop(true);
    let mut backup = backup.spawn().unwrap();
    let mut file = vec![0; 6 << 20];
    backup.stdout.as_mut().unwrap().read_exact(&mut file).await.unwrap();
    let tombstone_of = |objects: &[&str]| format!("deleted{{{}}}", objects[0].trim_matches(['{', '}', '1']));
    for objects in groups {
        let deletes = objects.iter().map(|key| KeyOperation::new(*key).then(Mutation::Delete(String::new())));
        let tombstone = KeyOperation::new(tombstone_of(objects)).then(Mutation::Put(bytes(b"x"), Expiry::Never));
        client.transact(Transaction::new(deletes.chain([tombstone]))).await.unwrap();
    }
    let rest = backup.wait_with_output().await.unwrap();
    assert!(rest.status.success());

    let file = [file, rest.stdout].concat();
    let mut reader = Reader::open(&file[..]).unwrap();
    let mut keys = Vec::new();
    loop {
        match reader.read().unwrap() {
            Record::Key { key, .. } => keys.push(String::from_utf8(key.into()).unwrap()),
            Record::Cancel => drop(keys.pop()),
            Record::Data(_) => {}
            Record::End(..) => break,
        }
    }
    let are_deleted = groups.map(|objects| keys.contains(&tombstone_of(objects)));
    for (objects, is_deleted) in groups.into_iter().zip(are_deleted) {
        assert!(objects.iter().all(|object| keys.contains(&object.to_string()) != is_deleted), "{keys:?}");
    }
    assert!(!are_deleted[0] && are_deleted[4], "{keys:?}");
}
