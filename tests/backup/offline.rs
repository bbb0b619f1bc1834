//! Backups from copies of data directories.

use super::contents::{self, KEYS};
use super::{restore, sh, sh_json, start};
use crate::harness::fixture::{Driver, ME, entry, formed, log_options};
use crate::harness::values::key;
use crate::harness::{Cluster, assert_contains, bytes, put, read, read_all, tools, write};
use henge::message::{ObjectId, Put, Quorum, Value};
use henge::unstable::membership::{RingConfig, Snapshot};
use henge::unstable::message::Manifest;
use henge::unstable::ring::{Change, PartitionId, partition_of};
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, replace};
use henge::unstable::vclock::{DotSet, Entry, Generation, Kind, Version, pack};
use std::path::Path;

const CHECKSUMS: &str = "find copies -type f -exec cksum {} + | sort; find copies | sort";

/// Stops a peer, copies its directory and starts it again.
async fn copy(cluster: &mut Cluster, index: usize) {
    cluster.peers[index].stop().await;
    sh(cluster, &format!("mkdir -p copies; cp -R {} copies/", cluster.peers[index].name), 0).await;
    cluster.peers[index].start().await;
    cluster.linked().await;
}

#[tokio::test]
async fn copies_taken_peer_by_peer_yield_all_keys_and_no_deleted_one() {
    let (mut source, mut target) = (start("offline-source", 5, 16).await, start("offline-target", 1, 4).await);
    let (client, db) = (source.client().await, contents::connect(&source).await);
    contents::fill(&source).await;
    write(&client, 0..1_050).await;
    for number in 0..50 {
        client.put(Put { w: Quorum::All, ..put(&format!("changed:{number}"), bytes(b"old")) }).await.unwrap();
    }
    copy(&mut source, 0).await;
    // The first copy keeps the old versions of these.
    for number in 0..50 {
        db.delete(key(1_000 + number)).await.unwrap();
        client.put(put(&format!("changed:{number}"), bytes(b"new"))).await.unwrap();
    }
    for index in 1..5 {
        copy(&mut source, index).await;
    }

    let (before, file) = (sh(&source, CHECKSUMS, 0).await.stdout, target.folder.path().join("all"));
    let report = sh_json(&source, &format!("henge backup {file:?} --json --from-dir copies"), 0).await;
    assert_eq!(sh(&source, CHECKSUMS, 0).await.stdout, before);
    assert_eq!(report["backup"]["keys"], KEYS + 1_050);
    assert_eq!(restore(&target, "henge restore all", 0).await, [KEYS + 1_050, 0, 0, 0]);
    let client = target.client().await;
    read_all(&client, 0..1_000).await;
    for number in 0..50 {
        assert_eq!(read(&client, &format!("changed:{number}")).await.value, Some(Value::Bytes("new".into())));
    }
    contents::check(&target).await;

    assert_contains(&sh(&source, "henge backup x --from-dir peer-1", 2).await.stderr, &["a peer is running"]);
    assert_contains(&sh(&source, "henge backup x --from-dir copies/peer-1/log", 2).await.stderr, &["not a henge data directory"]);
    let missing = sh(&source, "henge backup x --from-dir copies/peer-2", 6).await;
    assert_contains(&missing.stderr, &["of 16 partitions have less than half", "--allow-partial"]);
    let partial = sh(&source, "test ! -e x; henge backup x --from-dir copies/peer-2 --allow-partial", 0).await;
    assert_contains(&partial.stderr, &["the backup is partial", "too few replicas of 16 partitions"]);
    assert_eq!(sh_json(&source, "henge restore x --verify --json", 6).await["state"], "partial");

    target.peers[0].stop().await;
    let mixed = sh(&source, &format!("henge backup y --from-dir copies {:?}", target.peers[0].dir), 2).await;
    assert_contains(&mixed.stderr, &["different clusters"]);
}

#[tokio::test]
async fn hints_are_included() {
    let (mut source, target) = (start("offline-hints", 4, 1).await, start("offline-hints-target", 1, 1).await);
    let client = source.client().await;
    let ring = client.ring_table().await.unwrap();
    let is_owner = |address: &str| ring.owners[0].iter().any(|owner| ring.members[usize::from(*owner)].address == address);
    for peer in source.peers.iter_mut().filter(|peer| is_owner(&peer.address)) {
        peer.stop().await;
    }
    source.linked().await;
    client.put(Put { w: Quorum::Exactly(1), ..put("hinted", bytes(b"only on the fallback node")) }).await.unwrap();
    source.peers.iter_mut().find(|peer| !is_owner(&peer.address)).unwrap().kill().await;

    sh(&source, &format!("henge backup - --from-dir . | henge restore - --peer {}", target.peers[0].address), 0).await;
    assert_eq!(sh(&target, "henge get hinted", 0).await.stdout, "only on the fallback node");
}

#[tokio::test]
async fn one_directory_of_three_gives_only_a_partial_backup() {
    let mut cluster = start("offline-minority", 3, 4).await;
    cluster.peers[2].stop().await;
    sh(&cluster, "henge put missed 1", 0).await;
    for peer in &mut cluster.peers[..2] {
        peer.stop().await;
    }

    assert_contains(&sh(&cluster, "henge backup one --from-dir peer-3", 6).await.stderr, &["--allow-partial"]);
    sh(&cluster, "henge backup one --from-dir peer-3 --allow-partial", 0).await;
    assert_eq!(sh_json(&cluster, "henge restore one --verify --json", 6).await["state"], "partial");
    assert_eq!(sh_json(&cluster, "henge backup two --json --from-dir peer-2 peer-3", 0).await["backup"]["keys"], 1);
}

#[tokio::test]
async fn directories_of_the_first_release_are_read() {
    if tools::available("tar", &["--version"]) {
        let (cluster, archive) =
            (start("offline-released", 1, 1).await, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-1/cluster.tar.gz"));
        let script = format!("mkdir old; tar -xzf '{archive}' -C old; henge backup - --from-dir old | henge restore -");
        // In each of 8 groups, 3 stages of 7 keys and an overwritten one. The rest is filler.
        assert_eq!(restore(&cluster, &script, 0).await, [8 * (3 * 7 + 1) + 160, 0, 0, 0]);
        let script = "henge get '{0}hinted:counter'; henge get '{0}overwritten-later'; henge get '{0}deleted-later'";
        assert_eq!(sh(&cluster, script, 1).await.stdout, "42\nnew");
    }
}

/// The ring of a cluster whose only member is [`ME`].
fn lone_ring() -> Snapshot {
    let mut formed = formed();
    let Change::Formed { replicas, founders, .. } = &mut formed;
    *replicas = 1;
    founders.retain(|founder| founder.member == ME);
    Snapshot { config: RingConfig::initial(&formed), formed }
}

/// Writes a data directory with a checkpoint, so that startup does not read its records.
fn write_directory(dir: &Path, entries: &[(&str, Entry)]) {
    let disk = FileDisk::open(dir).unwrap();
    replace(&disk, &log_options(1), (ME, Generation(1)), &lone_ring()).unwrap();
    let mut driver = Driver::open(disk, 2);
    (0..4).for_each(|partition| _ = driver.store.record_exchange(PartitionId(partition), None, &[]));
    for (key, entry) in entries {
        driver.store.apply(partition_of(key.as_bytes(), 4), &key.to_string().into(), &pack(entry), None).unwrap();
    }
    // Startup reads the whole segment in which the checkpoint ends.
    for number in 100..400 {
        let previous: DotSet = entry(number - 1).dots().collect();
        let filler = Entry::new(entry(number).split().0, previous);
        driver.store.apply(partition_of(b"filler", 4), &"filler".into(), &pack(&filler), None).unwrap();
    }
    driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
    driver.idle_for_a_minute();
    assert_eq!(driver.store.checkpoint_lag(), 0);
}

fn corrupt(dir: &Path, value: &[u8]) {
    for segment in std::fs::read_dir(dir.join("log")).unwrap().map(|entry| entry.unwrap().path()) {
        let mut bytes = std::fs::read(&segment).unwrap();
        if let Some(offset) = memchr::memmem::find(&bytes, value) {
            bytes[offset] ^= 1;
            std::fs::write(segment, bytes).unwrap();
        }
    }
}

#[tokio::test]
async fn damage_is_repaired_from_another_copy_or_reported() {
    let cluster = start("offline-damaged", 1, 1).await;
    let dir = |name: &str| cluster.folder.path().join(name);
    let value = entry(1).live()[0].value.clone();
    ["a", "b"].iter().for_each(|name| write_directory(&dir(name), &[("corrupt", entry(1)), ("intact", entry(2))]));
    corrupt(&dir("a"), &value);
    assert_eq!(sh_json(&cluster, "henge backup whole --json --from-dir a b", 0).await["backup"]["keys"], 3);
    corrupt(&dir("b"), &value);
    assert_contains(&sh(&cluster, "henge backup partial --from-dir a b", 6).await.stderr, &["key \"corrupt\" is damaged"]);

    // An object without its chunks, beside a small sibling.
    let manifest = Manifest::decode(&rmp_serde::to_vec(&(ObjectId::new(b"large", 0), 9, 6, 2, 0, "")).unwrap()).unwrap();
    let object = Version { kind: Kind::Typed, value: manifest.to_typed().into(), ..entry(3).live()[0].clone() };
    write_directory(&dir("c"), &[("large", Entry::new(vec![object, entry(4).live()[0].clone()], DotSet::new()))]);
    let partial = sh(&cluster, "henge backup partial --from-dir a b c --allow-partial", 0).await;
    assert_contains(&partial.stderr, &["key \"large\" is damaged", "the backup is partial", "2 damaged keys"]);
    assert_eq!(restore(&cluster, "henge restore partial", 6).await, [3, 0, 0, 0]);
    assert_eq!(read(&cluster.client().await, "large").await.value, Some(Value::Bytes(entry(4).live()[0].value.clone())));
}
