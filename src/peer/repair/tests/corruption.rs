//! Recovery from a corrupt or lost WAL.

use super::is_fenced;
use super::*;
use crate::membership::{RingConfig, Snapshot};
use crate::storage::{OpenOptions, ReplicaCompleteness, StoreOptions, replace, store_refusal};

/// Three peers that each own all partitions, with some keys; the first of them is down.
fn with_one_down() -> (TestCluster, Vec<String>) {
    let mut cluster = TestCluster::new(3);
    let keys: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    keys.iter().for_each(|key| drop(cluster.put(0, key, "1", &NONE)));
    cluster.put(0, "gone", "1", &NONE);
    cluster.request(0, remove("gone", "", &NONE));
    // Wait for the idle marker, which records that all of these writes are durable.
    cluster.wait(300);
    cluster.kill(0);
    (cluster, keys)
}

pub(super) fn options(cluster: &TestCluster, quarantine: bool) -> StoreOptions {
    let log = OpenOptions { wall_ms: cluster.now.wall_ms, seed: 77, quarantine, ..cluster.options.log };
    StoreOptions { log, ..cluster.options }
}

/// The path of a peer's first WAL segment, and an offset inside a key's record about halfway through.
fn record_in_mid_wal(cluster: &TestCluster, node: usize) -> (String, usize) {
    let (path, bytes) = cluster.machines[node].disk.files("log/").swap_remove(0);
    let offset = bytes.windows(6).position(|window| window == b"key-20").expect("the segment has records");
    (path, offset)
}

/// Starts a peer as `serve --quarantine` does.
pub(super) fn start_with_quarantine(cluster: &mut TestCluster, node: usize) {
    cluster.options.log.quarantine = true;
    cluster.start(node);
    cluster.options.log.quarantine = false;
}

pub(super) fn version_count(cluster: &mut TestCluster, node: usize, key: &str) -> usize {
    let partition = cluster.peer(node).env.cluster.partition_of(key.as_bytes());
    let store = cluster.machines[node].peer.as_mut().expect("the peer is up").replica.store_mut();
    store.read(partition, key.as_bytes()).map_or(0, |(entry, _)| entry.live().len())
}

#[test]
fn corrupt_wal_fails_startup_and_quarantine_salvages_it_under_a_new_actor() {
    let (mut cluster, keys) = with_one_down();
    let (path, offset) = record_in_mid_wal(&cluster, 0);
    let intact = cluster.machines[0].disk.files("log/");
    cluster.machines[0].disk.flip(&path, offset);
    let error =
        Store::open(&cluster.machines[0].disk, &options(&cluster, false)).map(drop).expect_err("the data is corrupt").to_string();
    assert!(error.contains("henge serve --quarantine") && error.contains("is corrupt at byte"), "{error}");

    start_with_quarantine(&mut cluster, 0);
    let store = cluster.peer(0).store();
    let survivors = store.keys();
    assert!(survivors >= 30 && survivors < keys.len() as u64, "{survivors}");
    let partitions = (0..8).map(PartitionId);
    partitions.clone().for_each(|partition| assert_eq!(*store.completeness(partition), ReplicaCompleteness::lost()));
    let ended: Vec<_> = store.fences().filter(|(_, fence)| fence.member == store.member()).collect();
    assert!(matches!(ended[..], [(actor, fence)] if actor != store.actor() && fence.below == Generation(u32::MAX)), "{ended:?}");
    // The clocks hold only the surviving dots, and not those of the deleted key.
    let seen: u64 = partitions.map(|partition| store.clock(partition).dots().count() as u64).sum();
    assert_eq!(seen, survivors);
    let moved = cluster.machines[0].disk.files("quarantine/");
    assert_eq!(moved.len(), intact.len(), "nothing is deleted");

    // The peer reports its partitions as incomplete, and reads stay correct. Block anti-entropy so that it does not recover.
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    cluster.connect(0);
    let Reply::Status(status) = cluster.request(0, Request::Status) else { panic!("expected a status") };
    assert_eq!((status.member.incomplete_partitions, status.member.exchanges_needed), (8, 16));
    for key in &keys {
        assert_eq!(cluster.found(0, key).value, json("1"), "{key}");
    }
    assert!(matches!(cluster.get(0, "gone"), Reply::Missing(missing) if missing.answered == 2));
    let list = List { prefix: bytes("key-"), after: NONE, limit: 100, r: Quorum::Default, deadline_ms: 0 };
    assert!(matches!(cluster.request(0, Request::from(list)), Reply::Listed(listed) if listed.keys.len() == keys.len()));
    cluster.kill(1);
    assert!(matches!(cluster.get(0, "gone"), Reply::Failed(_)), "one complete owner is not enough");

    // The partitions are still incomplete after another restart.
    cluster.kill(0);
    cluster.start(0);
    assert!((0..8).all(|partition| !cluster.peer(0).store().is_complete(PartitionId(partition))));
}

#[test]
fn quarantine_of_an_intact_store_changes_nothing() {
    let (mut cluster, keys) = with_one_down();
    let before = cluster.machines[0].disk.files("log/").len();
    start_with_quarantine(&mut cluster, 0);
    assert_eq!(cluster.peer(0).store().keys(), keys.len() as u64);
    assert!((0..8).all(|partition| cluster.peer(0).store().is_complete(PartitionId(partition))));
    assert!(cluster.machines[0].disk.files("quarantine/").is_empty());
    assert!(cluster.machines[0].disk.files("log/").len() >= before);
}

#[test]
fn quarantine_salvages_corruption_at_any_offset() {
    let (cluster, keys) = with_one_down();
    let (path, _) = record_in_mid_wal(&cluster, 0);
    let intact = cluster.machines[0].disk.clone_files();
    let end = intact[&path].iter().rposition(|byte| *byte != 0).expect("the segment has records");
    for offset in (4_096..end).step_by(331) {
        cluster.machines[0].disk.restore(&intact);
        cluster.machines[0].disk.flip(&path, offset);
        match Store::open(&cluster.machines[0].disk, &options(&cluster, true)) {
            Ok((store, _)) => {
                assert!(store.keys() <= keys.len() as u64 + 1 && store.keys() + 3 >= keys.len() as u64, "byte {offset}")
            }
            // The corruption hit the membership record.
            Err(error) => assert!(error.to_string().contains("--replace"), "byte {offset}: {error}"),
        }
    }
    cluster.machines[0].disk.restore(&intact);
}

#[test]
fn wal_that_has_lost_all_records_fails_startup_and_recommends_a_replacement() {
    let (cluster, _) = with_one_down();
    let disk = &cluster.machines[0].disk;
    let first_mark = 4_096;
    for (path, mut bytes) in disk.files("log/") {
        bytes[first_mark..].fill(0);
        disk.put(&path, bytes);
    }

    for quarantine in [false, true] {
        let error = Store::open(disk, &options(&cluster, quarantine)).map(drop).expect_err("the members are unknown");
        assert!(error.to_string().contains("--replace"), "{error}");
    }
}

#[test]
fn interrupted_wal_rebuild_is_discarded_and_redone() {
    let (mut cluster, keys) = with_one_down();
    let (path, offset) = record_in_mid_wal(&cluster, 0);
    let first_mark = 4_096;
    for offset in [offset, first_mark] {
        let disk = cluster.machines[0].disk.clone();
        let intact = disk.clone_files();
        disk.flip(&path, offset);
        let corrupt = disk.clone_files();
        let (salvaged, _) = Store::open(&disk, &options(&cluster, true)).expect("salvage succeeds");
        let (survivors, actor) = (salvaged.keys(), salvaged.actor());
        // The rebuilt WAL is on disk, but the `NODE` file does not refer to it yet.
        let rebuilt = disk.files("log/");
        disk.restore(&corrupt);
        rebuilt.into_iter().for_each(|(name, bytes)| disk.put(&name, bytes));
        let error = Store::open(&disk, &options(&cluster, false)).map(drop).expect_err("neither WAL is usable");
        assert!(error.to_string().contains("henge serve --quarantine"), "byte {offset}: {error}");
        cluster.now.wall_ms += 5_000;
        let (again, _) = Store::open(&disk, &options(&cluster, true)).expect("a second salvage succeeds");
        assert_eq!(again.keys(), survivors, "byte {offset}");
        assert!(survivors + 10 >= keys.len() as u64 && again.actor() == actor, "the seed is the same, so is the actor");
        assert!((0..8).all(|partition| !again.is_complete(PartitionId(partition))));
        disk.restore(&intact);
    }
}

#[test]
fn quarantine_empties_a_data_directory_rejected_as_a_stale_copy() {
    let (mut cluster, _) = with_one_down();
    let (member, before) = (cluster.id(1), cluster.machines[0].disk.files("log/").len());
    store_refusal(&cluster.machines[0].disk, "an old copy").expect("the marker is written");
    start_with_quarantine(&mut cluster, 0);
    let store = cluster.peer(0).store();
    assert_eq!((store.keys(), store.is_complete(PartitionId(3))), (0, false));
    assert_ne!(store.member(), member);
    let fenced: Vec<_> = store.fences().filter(|(_, fence)| fence.member == store.member()).map(|(actor, _)| actor).collect();
    let ended: Vec<_> = cluster.peer(0).env.cluster.gossip().own_record().retired_actors.iter().map(|ended| ended.actor).collect();
    assert_eq!((fenced.len(), &ended), (1, &fenced), "the retired actor is known without gossip");
    let moved = cluster.machines[0].disk.files("quarantine/");
    assert_eq!(moved.len(), before + 1, "the WAL and the rejection marker");
    assert!(cluster.machines[0].disk.files("REFUSED").is_empty());
    // Starting with the flag again quarantines nothing more.
    cluster.kill(0);
    start_with_quarantine(&mut cluster, 0);
    assert_eq!(cluster.machines[0].disk.files("quarantine/").len(), moved.len());
}

#[test]
fn replacing_a_member_is_idempotent_and_starts_incomplete() {
    let (mut cluster, keys) = with_one_down();
    let changes = cluster.peer(1).store().membership().to_vec();
    let Change::Formed { founders, .. } = &changes[0];
    let ring = Snapshot { formed: changes[0].clone(), config: RingConfig::initial(&changes[0]) };
    let member = founders[0].member;
    let last = cluster.peer(1).newest_generation(member).expect("the handshake has completed");
    let disk = &cluster.machines[0].disk;
    let old = Store::open(disk, &options(&cluster, false)).expect("the store opens").0.actor();
    let occupied = replace(disk, &options(&cluster, false).log, (founders[1].member, Generation(0)), &ring);
    assert!(occupied.is_err_and(|error| error.to_string().contains("belongs to member")));
    disk.wipe();
    let outsider = replace(disk, &options(&cluster, false).log, (MemberId(5), Generation(0)), &ring);
    assert!(outsider.is_err_and(|error| error.to_string().contains("is not in the list of members")));
    for _ in 0..2 {
        replace(disk, &options(&cluster, false).log, (member, last), &ring).expect("replacing is idempotent");
    }
    // The generation must increase even though the wall clock has gone back.
    cluster.now.wall_ms -= 5_000;
    cluster.start(0);
    let store = cluster.peer(0).store();
    assert_eq!(store.generation(), Generation(last.0 + 1));
    assert_eq!((store.member(), store.keys()), (member, 0));
    assert!(store.actor() != old && (0..8).all(|partition| !store.is_complete(PartitionId(partition))));
    cluster.connect(0);
    assert_eq!(cluster.peer(1).stale_copy_reason(&cluster.peer(0).identity()), None);
    for key in &keys {
        assert_eq!(cluster.found(0, key).value, json("1"), "{key}");
    }
    // An incomplete replica accepts writes normally, though it does not count towards W for a delete without a context.
    let receipt = cluster.put(0, "key-1", "2", &NONE);
    assert_eq!(receipt.acks.len(), 2);
    assert_eq!(version_count(&mut cluster, 0, "key-1"), 1);
}

#[test]
fn pulls_from_both_other_owners_restore_completeness_durably() {
    let (mut cluster, _) = with_one_down();
    let (path, offset) = record_in_mid_wal(&cluster, 0);
    cluster.machines[0].disk.flip(&path, offset);
    start_with_quarantine(&mut cluster, 0);
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    cluster.connect(0);
    let (one, two, now) = (cluster.id(1), cluster.id(2), cluster.now);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    for (partition, partners) in [(0, vec![(one, true)]), (1, vec![(one, true), (two, true)]), (2, vec![(one, true), (two, false)])]
    {
        partners.into_iter().for_each(|(partner, complete)| {
            peer.repair.anti_entropy.on_pull_finished(
                &mut peer.env.cx(now, &mut Vec::new()),
                &mut peer.replica,
                PartitionId(partition),
                partner,
                complete,
            )
        });
    }
    let complete = |cluster: &TestCluster| {
        (0..3).map(|partition| cluster.peer(0).store().is_complete(PartitionId(partition))).collect::<Vec<_>>()
    };
    assert_eq!(complete(&cluster), [false, true, true]);
    let Reply::Status(status) = cluster.request(0, Request::Status) else { panic!("expected a status") };
    assert_eq!(status.member.alarms.len(), 1, "one of the two partners was incomplete");
    assert!(status.member.alarms[0].contains("may be missing in 1 of"), "{:?}", status.member.alarms);
    assert_eq!((status.member.incomplete_partitions, status.member.exchanges_done), (6, 1));
    cluster.wait(100);
    cluster.kill(0);
    cluster.start(0);
    assert_eq!(complete(&cluster), [false, true, true]);
}

#[test]
fn fence_survives_a_restart_and_rejects_older_generations() {
    let mut cluster = TestCluster::new(3);
    let (actor, start, member) = {
        let identity = cluster.peer(0).identity();
        (identity.actor, identity.generation, identity.member)
    };
    let request =
        |below| PeerMessage::FenceAsk(crate::message::FenceAsk { operation: crate::message::OperationId(1), actor, member, below });
    let from = (cluster.id(1), cluster.peer(1).identity().generation);
    cluster.step(0, received(from.0, from.1, request(Generation(start.0 + 1))));
    cluster.run();
    assert_eq!(cluster.peer(0).store().fence(actor), None, "a peer never fences its running generation");
    cluster.step(2, received(from.0, from.1, request(Generation(start.0 + 1))));
    cluster.run();
    assert_eq!(cluster.peer(2).store().fence(actor), Some(Generation(start.0 + 1)));
    cluster.kill(2);
    cluster.start(2);
    assert!(is_fenced(cluster.peer(2), member, start) && !is_fenced(cluster.peer(2), member, Generation(start.0 + 1)));
    assert!(!is_fenced(cluster.peer(2), from.0, from.1));
}

/// Restarts a peer to empty its caches, and flips a bit of a value in its WAL.
pub(super) fn corrupt_value(cluster: &mut TestCluster, node: usize, value: &str) {
    cluster.wait(300);
    cluster.kill(node);
    cluster.start(node);
    cluster.connect(node);
    let found = cluster.machines[node].disk.files("log/").into_iter().find_map(|(path, bytes)| {
        let offset = bytes.windows(value.len()).position(|window| window == value.as_bytes())?;
        Some((path, offset))
    });
    let (path, offset) = found.expect("the value is in the WAL");
    cluster.machines[node].disk.flip(&path, offset + 2);
}

pub(super) fn read_with_r1(cluster: &mut TestCluster, node: usize, key: &str) -> Reply {
    let Request::Read(base) = get(key, "") else { unreachable!() };
    cluster.request(node, Request::Read(PlainRead { r: Quorum::Exactly(1), ..base }))
}

pub(super) fn alarms(cluster: &mut TestCluster, node: usize) -> Vec<String> {
    let Reply::Status(status) = cluster.request(node, Request::Status) else { panic!("expected a status") };
    status.member.alarms.clone()
}

#[test]
fn corrupt_record_is_repaired_from_another_owner_while_the_read_waits() {
    for (key, value) in [("plain", "\"needle\""), ("document", "{\"a\":\"needle\",\"b\":1}")] {
        let mut cluster = TestCluster::new(3);
        cluster.put(0, key, value, &NONE);
        corrupt_value(&mut cluster, 0, "needle");
        let before = cluster.peer(0).store().summary(cluster.peer(0).env.cluster.partition_of(key.as_bytes()));
        assert_eq!(version_count(&mut cluster, 0, key), 0, "the record is not cached");
        let response = read_with_r1(&mut cluster, 0, key);
        assert!(matches!(&response, Reply::Found(found) if found.value.is_some()), "{key}: {response:?}");
        assert_eq!(
            cluster.peer(0).store().summary(cluster.peer(0).env.cluster.partition_of(key.as_bytes())),
            before,
            "the same dots and bytes"
        );
        assert!(version_count(&mut cluster, 0, key) > 0, "the record was rewritten");
        assert_eq!(alarms(&mut cluster, 0), Vec::<String>::new());

        // Later startups skip the corrupt range, and keep the same actor and all data.
        let digest = cluster.peer(0).store().digest();
        let actor = cluster.peer(0).identity().actor;
        for _ in 0..2 {
            cluster.wait(300);
            cluster.kill(0);
            cluster.start(0);
            cluster.connect(0);
            let store = cluster.peer(0).store();
            assert_eq!((store.actor(), store.digest()), (actor, digest));
            assert!((0..8).all(|partition| store.is_complete(PartitionId(partition))));
            let response = read_with_r1(&mut cluster, 0, key);
            assert!(matches!(&response, Reply::Found(found) if found.value.is_some()), "{key}: {response:?}");
        }
    }
}

/// A cluster whose first peer has repaired the record of "key", which lies between those of "before" and "behind".
fn repaired() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "before", "\"needle-before\"", &NONE);
    cluster.put(0, "key", "\"needle-key\"", &NONE);
    cluster.put(0, "behind", "\"needle-behind\"", &NONE);
    corrupt_value(&mut cluster, 0, "needle-key");
    assert!(matches!(read_with_r1(&mut cluster, 0, "key"), Reply::Found(_)));
    cluster.wait(300);
    cluster
}

/// Opens a store on a copy of the first peer's disk.
fn reopened(cluster: &TestCluster) -> Result<Store, String> {
    let disk = crate::storage::memory_disk::MemoryDisk::default();
    disk.restore(&cluster.machines[0].disk.clone_files());
    Store::open(&disk, &options(cluster, false)).map(|(store, _)| store).map_err(|error| error.to_string())
}

/// Deletes the checkpoint files to force a full WAL replay, and returns the startup error, if any.
fn replay_error(cluster: &TestCluster) -> Option<String> {
    assert!(!cluster.machines[0].disk.files("checkpoint/").is_empty(), "a checkpoint follows each repair");
    cluster.machines[0].disk.forget("checkpoint/");
    reopened(cluster).err()
}

/// True if startup from checkpoints reproduces the running store, despite corruption in the part of the WAL that it skips.
fn checkpoints_suffice(cluster: &TestCluster) -> bool {
    reopened(cluster).is_ok_and(|store| store.digest() == cluster.peer(0).store().digest())
}

/// Flips a bit in the last occurrence of `bytes` in the WAL.
fn flip_last(cluster: &TestCluster, bytes: &[u8]) {
    let files = cluster.machines[0].disk.files("log/");
    let mut matches =
        files.iter().rev().filter_map(|(path, file)| Some((path, file.windows(bytes.len()).rposition(|window| window == bytes)?)));
    let (path, offset) = matches.next().expect("the value is in the WAL");
    cluster.machines[0].disk.flip(path, offset);
}

#[test]
fn startup_skips_only_repaired_ranges_with_an_intact_marker() {
    assert_eq!(replay_error(&repaired()), None);

    // Both the original record and its replacement are corrupt.
    let mut cluster = repaired();
    flip_last(&cluster, b"needle-key");
    assert!(replay_error(&cluster).is_some_and(|reason| reason.contains("is corrupt at byte")));
    cluster.kill(0);
    start_with_quarantine(&mut cluster, 0);
    assert!(cluster.peer(0).store().keys() == 2 && !cluster.peer(0).store().is_complete(PartitionId(0)));

    // A neighbouring record is corrupt and unrepaired, which extends the corrupt range or adds a second one.
    for other in ["needle-before", "needle-behind"] {
        let cluster = repaired();
        flip_last(&cluster, other.as_bytes());
        assert!(checkpoints_suffice(&cluster), "{other}");
        assert!(replay_error(&cluster).is_some_and(|reason| reason.contains("is corrupt at byte")), "{other}");
    }

    // The repair marker is corrupt.
    let cluster = repaired();
    let marker = repair_marker(&cluster);
    cluster.machines[0].disk.flip(&marker.0, marker.1 + 20);
    assert!(replay_error(&cluster).is_some_and(|reason| reason.contains("is corrupt at byte")));
}

/// The file and offset of the repair marker.
fn repair_marker(cluster: &TestCluster) -> (String, usize) {
    let files = cluster.machines[0].disk.files("log/");
    let is_marker = |record: &[u8]| record[4..8] == 77u32.to_le_bytes() && record[16] == 14;
    let found = files.iter().find_map(|(path, bytes)| {
        let offset = (4_096..bytes.len() - 88).step_by(8).find(|offset| is_marker(&bytes[*offset..]))?;
        Some((path.clone(), offset))
    });
    found.expect("the WAL has a repair marker")
}

#[test]
fn repair_includes_neighbouring_keys_but_replay_cannot_skip_a_corrupt_delete() {
    for is_removed in [false, true] {
        let mut cluster = TestCluster::new(3);
        cluster.put(0, "one", "\"needle-one\"", &NONE);
        if is_removed {
            cluster.put(0, "gone", "\"needle-gone\"", &NONE);
            cluster.wait(300);
        }
        cluster.put(0, "two", "\"needle-two\"", &NONE);
        if is_removed {
            cluster.request(0, remove("gone", "", &NONE));
        }
        cluster.put(0, "three", "\"needle-three\"", &NONE);
        corrupt_value(&mut cluster, 0, "needle-two");
        // Corrupt everything from there to the third value.
        let (path, bytes) = cluster.machines[0].disk.files("log/").swap_remove(0);
        let offset_of = |value: &str| bytes.windows(value.len()).position(|window| window == value.as_bytes()).expect("a value");
        (offset_of("dle-two")..offset_of("needle-three") + 3).for_each(|offset| cluster.machines[0].disk.flip(&path, offset));
        assert!(matches!(read_with_r1(&mut cluster, 0, "two"), Reply::Found(_)));
        cluster.wait(2_000);
        assert!(version_count(&mut cluster, 0, "three") > 0, "the record was rewritten without being read");
        assert!(checkpoints_suffice(&cluster));
        let error = replay_error(&cluster);
        assert_eq!(error.is_some(), is_removed, "{error:?}");
        if let Some(reason) = error {
            assert!(reason.contains("is corrupt at byte"), "{reason}");
            cluster.kill(0);
            start_with_quarantine(&mut cluster, 0);
            assert!(!cluster.peer(0).store().is_complete(PartitionId(0)));
        }
    }
}

#[test]
fn corrupt_record_superseded_elsewhere_raises_no_alarm() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "key", "\"needle-old\"", &NONE);
    cluster.filter = Box::new(|to, _| to != 0);
    cluster.put(1, "key", "\"new\"", &NONE);
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    corrupt_value(&mut cluster, 0, "needle-old");
    let Reply::Found(found) = read_with_r1(&mut cluster, 0, "key") else { panic!("expected a value") };
    assert_eq!((found.value, found.conflicts), (json("\"new\""), vec![]));
    assert_eq!(alarms(&mut cluster, 0), Vec::<String>::new());
}

#[test]
fn unreplicated_corrupt_record_raises_an_alarm_only_after_all_owners_respond() {
    let mut cluster = TestCluster::new(3);
    cluster.filter = Box::new(|to, _| to == 0);
    let Request::Write(base) = put("key", "\"needle-alone\"", &NONE) else { unreachable!() };
    cluster.request(0, Request::Write(PlainWrite { w: Quorum::Exactly(1), ..base }));
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    corrupt_value(&mut cluster, 0, "needle-alone");
    cluster.kill(2);
    read_with_r1(&mut cluster, 0, "key");
    cluster.wait(7_000);
    assert_eq!((alarms(&mut cluster, 0).len(), cluster.peer(0).store().keys()), (0, 1), "one owner has not responded");
    cluster.start(2);
    cluster.connect(2);
    cluster.wait(2_000);
    let reported = alarms(&mut cluster, 0);
    assert!(reported.len() == 1 && reported[0].contains("\"key\""), "{reported:?}");
    assert!(matches!(cluster.get(0, "key"), Reply::Missing(_)));
    cluster.wait(2_000);
    let reason = reopened(&cluster).err();
    assert!(reason.is_some_and(|reason| reason.contains("is corrupt at byte")), "lost data is not skipped");
}

/// Sets up three owners of the document "key". While the first is down, the document is deleted, expires or gains a leaf, depending
/// on `change`. The first then returns with a corrupt record while the third is down. With `has_unreplicated_leaf`, the first also
/// has an unreplicated leaf.
fn with_corrupt_document(change: &str, has_unreplicated_leaf: bool) -> TestCluster {
    let mut cluster = TestCluster::new(3);
    let Request::Write(base) = put("key", "{\"a\":\"needle\",\"b\":1}", &NONE) else { unreachable!() };
    let ttl_ms = if change == "expire" { 2_000 } else { 0 };
    let receipt =
        written(cluster.request(1, Request::Write(PlainWrite { expiry: WriteExpiry::decode(ttl_ms), w: Quorum::All, ..base })));
    if has_unreplicated_leaf {
        cluster.filter = Box::new(|to, _| to == 0);
        let Request::Write(base) = set("key", "c", "\"alone\"", &NONE) else { unreachable!() };
        written(cluster.request(0, Request::Write(PlainWrite { w: Quorum::Exactly(1), ..base })));
        cluster.filter = Box::new(|_, _| true);
    }
    cluster.wait(300);
    cluster.kill(0);
    match change {
        "expire" => cluster.wait(crate::limits::EXPIRY_GRACE_MS + 5_000),
        "remove" => drop(cluster.request(1, remove("key", "", &receipt.context))),
        _ => drop(written(cluster.request(1, set("key", "d", "2", &receipt.context)))),
    }
    cluster.kill(2);
    cluster.filter = Box::new(|to, message| !matches!(message, PeerMessage::Exchange(_)) && (to != 0 || !message.is_write()));
    cluster.start(0);
    // Reads use the last copy in the WAL.
    flip_last(&cluster, b"needle");
    cluster.connect(0);
    cluster
}

#[test]
fn one_owner_that_saw_every_dot_suffices_to_repair_a_document() {
    for (change, keys) in [("remove", 0), ("expire", 0), ("add", 1)] {
        let mut cluster = with_corrupt_document(change, false);
        assert_eq!(cluster.peer(0).store().keys(), 1, "{change}");
        let response = read_with_r1(&mut cluster, 0, "key");
        assert_eq!(matches!(response, Reply::Missing(_)), keys == 0, "{change}: {response:?}");
        assert!(!matches!(response, Reply::Failed(_)), "{change}: {response:?}");
        assert_eq!((cluster.peer(0).store().keys(), alarms(&mut cluster, 0).len()), (keys, 0), "{change}");
        // Startup can now skip the corrupt range.
        cluster.wait(2_000);
        assert_eq!(replay_error(&cluster), None, "{change}");
    }
}

#[test]
fn unreplicated_corrupt_leaf_raises_an_alarm_only_after_all_owners_respond() {
    for change in ["remove", "expire", "add"] {
        let mut cluster = with_corrupt_document(change, true);
        read_with_r1(&mut cluster, 0, "key");
        cluster.wait(7_000);
        assert_eq!(
            (cluster.peer(0).store().keys(), alarms(&mut cluster, 0).len()),
            (1, 0),
            "{change}: one owner has not responded"
        );
        cluster.start(2);
        cluster.connect(2);
        cluster.wait(2_000);
        let reported = alarms(&mut cluster, 0);
        assert!(reported.len() == 1 && reported[0].contains("\"key\""), "{change}: {reported:?}");
    }
}
