//! Disk corruption and repair. Startup recovers from a torn WAL write, but refuses other WAL corruption without changing the log.

use crate::harness;
use crate::harness::values::{bytes, document, key, put, read_all, value, write};
use crate::harness::{Cluster, Folder, Frontend, Peer, assert_contains, henge, until};
use henge::unstable::ring::partition_of;
use std::path::PathBuf;

const DOCUMENTS: usize = 300;
/// Segment header length (spec/storage-format.md).
const HEADER_BYTES: usize = 4_096;

/// The segments of a peer's log, in order, and their bytes.
fn read_segments(peer: &Peer) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = std::fs::read_dir(peer.dir.join("log")).expect("a log");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), std::fs::read(path).expect("read"))).collect()
}

/// The last written segment: its path, its bytes and the end offset of its records.
fn end_of_log(peer: &Peer) -> (PathBuf, Vec<u8>, usize) {
    let written = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let segments = read_segments(peer).into_iter().map(|(path, bytes)| (written(&bytes), path, bytes));
    // Skip preallocated segments, which contain only a header.
    let (end, path, bytes) = segments.rev().find(|(end, ..)| *end > HEADER_BYTES).expect("a segment with records");
    (path, bytes, end)
}

/// A cluster with documents, and its first peer stopped.
async fn with_one_stopped(name: &str) -> Cluster {
    let mut cluster = Cluster::formed(name, 3).await;
    write(&cluster.client().await, 0..DOCUMENTS).await;
    assert!(cluster.peers[0].stop().await.success());
    cluster
}

#[tokio::test]
async fn a_torn_log_is_truncated_and_other_replicas_serve_the_rest() {
    let mut cluster = with_one_stopped("corruption-torn").await;
    let (path, mut bytes, end) = end_of_log(&cluster.peers[0]);
    // A power cut leaves a partial record followed by zeros in a preallocated file.
    let torn = (end - (end - HEADER_BYTES) / 3) | 1;
    bytes[torn..].fill(0);
    std::fs::write(&path, &bytes).expect("written");

    cluster.peers[0].start().await;
    assert_contains(&cluster.peers[0].stderr(), &["log replay complete", "cut_bytes="]);
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    // Read repair has updated the first peer for the keys just read. New writes must work too.
    write(&cluster.client().await, DOCUMENTS..2 * DOCUMENTS).await;
    read_all(&cluster.client().await, 0..2 * DOCUMENTS).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_truncated_or_corrupt_segment_is_refused_and_left_unchanged() {
    let mut cluster = with_one_stopped("corruption-rot").await;
    let peer = &mut cluster.peers[0];
    let (path, intact, end) = end_of_log(peer);
    let name = format!("log/{}", path.file_name().expect("a name").to_string_lossy());

    // A crash cannot make a file shorter than the size in its header.
    std::fs::write(&path, &intact[..end - 101]).expect("written");
    let before = read_segments(peer);
    let (code, stderr) = peer.run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_contains(
        &stderr,
        &[&name, "is corrupt", &format!("it has {} bytes", end - 101), "its header specifies", "Nothing was changed"],
    );
    assert!(read_segments(peer) == before, "a failed startup changed the log");

    // Flip one bit in data known to be durable.
    for at in [HEADER_BYTES + (end - HEADER_BYTES) / 2, HEADER_BYTES + (end - HEADER_BYTES) / 5] {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        std::fs::write(&path, &flipped).expect("written");
        let before = read_segments(peer);
        let (code, stderr) = peer.run_until_exit().await;
        assert_eq!(code, Some(4), "{stderr}");
        let advice = ["Nothing was changed", "restore the file from a backup", "henge serve --quarantine"];
        assert_contains(&stderr, &[&name, "is corrupt at byte", "expected record", "found", "so this is not a torn write"]);
        assert_contains(&stderr, &advice);
        let offset: usize =
            stderr.split("at byte ").nth(1).and_then(|rest| rest.split(':').next()?.parse().ok()).expect("an offset");
        assert!(offset <= at && at - offset < 4_096, "corrupted byte {at}, but the error reports {offset}: {stderr}");
        assert!(read_segments(peer) == before, "a failed startup changed the log");
    }

    // `henge check` finds the same corruption, and refuses a running peer's directory.
    let check = async |dir: PathBuf| henge(&["check", &dir.to_string_lossy()]).await;
    let dir = peer.dir.clone();
    let report = check(dir.clone()).await;
    assert_eq!(report.code, Some(6), "{}", report.stderr);
    assert_contains(&report.stdout, &[&format!("DAMAGED {name}: bytes "), "are corrupt: a ", "DAMAGED log: startup would fail"]);
    std::fs::write(&path, &intact).expect("written");
    let report = check(dir).await;
    assert_eq!(report.code, Some(0), "{}", report.stdout);
    assert_contains(&report.stdout, &["holds ", " keys in ", "no corruption found", "last shutdown: clean"]);
    let report = check(cluster.peers[1].dir.clone()).await;
    assert_eq!(report.code, Some(3), "{}", report.stdout);
    assert_contains(&report.stderr, &["is using the data directory"]);

    // The other peers keep serving, and this one starts once the intact file is restored.
    let client = harness::connect(&cluster.addresses()[1..]).await;
    read_all(&client, 0..DOCUMENTS).await;
    cluster.peers[0].start().await;
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    cluster.check_events();
}

/// Waits until a peer has no incomplete partitions, asserting that it raises no alarm.
async fn wait_until_complete(peer: &Peer) {
    until("all partitions to be complete", async || {
        let status = peer.status().await?.member;
        assert!(status.alarms.is_empty(), "{:?}", status.alarms);
        (status.incomplete_partitions == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_quarantined_log_is_repaired_from_replicas_while_reads_stay_correct() {
    let mut cluster = with_one_stopped("corruption-quarantine").await;
    let (path, mut bytes, end) = end_of_log(&cluster.peers[0]);
    bytes[HEADER_BYTES + (end - HEADER_BYTES) / 2] ^= 0x10;
    std::fs::write(&path, &bytes).expect("written");
    let (code, stderr) = cluster.peers[0].run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_contains(&stderr, &["is corrupt at byte", "henge serve --quarantine"]);

    cluster.peers[0].arguments = vec!["--quarantine".into()];
    cluster.peers[0].start().await;
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    wait_until_complete(&cluster.peers[0]).await;
    let quarantined = std::fs::read_dir(cluster.peers[0].dir.join("quarantine")).expect("a directory").count();
    assert_eq!(quarantined, 1, "the corrupt log must be quarantined");

    // Leaving the flag set is harmless, and the repair persists.
    assert!(cluster.peers[0].stop().await.success());
    cluster.peers[0].start().await;
    cluster.linked().await;
    wait_until_complete(&cluster.peers[0]).await;
    cluster.peers[1].kill().await;
    read_all(&harness::connect(&cluster.addresses()[..1]).await, 0..DOCUMENTS).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_replacement_peer_is_rebuilt_from_replicas() {
    let mut cluster = with_one_stopped("corruption-lost").await;
    std::fs::remove_dir_all(&cluster.peers[0].dir).expect("removed");
    let from = cluster.addresses()[1].clone();
    cluster.peers[0].arguments = ["--replace", "nobody", "--from", &from].map(String::from).into();
    let (code, stderr) = cluster.peers[0].run_until_exit().await;
    assert_eq!(code, Some(2), "{stderr}");
    assert_contains(&stderr, &["nobody matches 0 members", "peer-1", "peer-2"]);

    cluster.peers[0].arguments = ["--replace", "peer-1", "--from", &from].map(String::from).into();
    cluster.peers[0].start().await;
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    wait_until_complete(&cluster.peers[0]).await;
    cluster.peers[2].kill().await;
    read_all(&harness::connect(&cluster.addresses()[..1]).await, 0..DOCUMENTS).await;
    cluster.check_events();
}

#[tokio::test]
async fn replace_uses_the_secret_from_a_config_file() {
    let folder = Folder::new("corruption-secret");
    let [secret, options] = ["secret", "henge.toml"].map(|file| folder.path().join(file).display().to_string());
    std::fs::write(&secret, "the secret of this test cluster").expect("written");
    std::fs::write(&options, format!("secret-file = {secret:?}\n")).expect("written");
    let mut peers = ["peer-1", "peer-2"].map(|name| Peer::new(folder.path(), name));
    for peer in &mut peers {
        peer.arguments = vec!["--config".into(), options.clone()];
        peer.launch();
    }
    let [lost, other] = [peers[0].address.clone(), peers[1].address.clone()];
    until("ready peers", async || peers.iter().all(|peer| peer.stderr().contains(" ready ")).then_some(())).await;
    let formed = henge(&["form", &lost, &other, "--secret-file", &secret]).await;
    assert_eq!(formed.code, Some(0), "{formed:?}");

    peers[0].kill().await;
    std::fs::remove_dir_all(&peers[0].dir).expect("removed");
    peers[0].arguments.extend(["--replace", "peer-1", "--from", &other].map(String::from));
    peers[0].launch();
    let both_addresses = format!("{lost},{other}");
    let status = ["status", "--wide", "--peer", &both_addresses, "--secret-file", &secret];
    let in_sync = |stdout: String| stdout.matches("in sync with all replicas").count() == 2;
    until("both peers to be in sync", async || in_sync(henge(&status).await.stdout).then_some(())).await;
}

#[tokio::test]
async fn a_corrupt_record_is_repaired_online() {
    let mut cluster = with_one_stopped("corruption-record").await;
    // Restart with an empty cache.
    cluster.peers[0].start().await;
    cluster.linked().await;
    // Pick a key whose first owner is this peer, so that the client routes to it.
    let client = harness::connect(&cluster.addresses()[..1]).await;
    let me = cluster.peers[0].status().await.expect("the peer responds").member.member;
    let ring = client.ring_table().await.expect("a ring");
    let owners = |n: usize| &ring.owners[usize::from(partition_of(key(n).as_bytes(), ring.owners.len() as u16).0)];
    let first = |n: &usize| ring.members[usize::from(owners(*n)[0])].member == me;
    let victim = (100..DOCUMENTS).find(first).expect("a key whose first owner is this peer");
    let needle = format!("\"first-{victim}\"").into_bytes();
    let mut corrupted = 0;
    for (path, mut bytes) in read_segments(&cluster.peers[0]) {
        while let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            bytes[at + 3] ^= 0x10;
            let file = std::fs::OpenOptions::new().write(true).open(&path).expect("a segment");
            std::os::unix::fs::FileExt::write_all_at(&file, &bytes[at..at + needle.len()], at as u64).expect("written");
            corrupted += 1;
        }
    }
    assert_eq!(corrupted, 1, "one record holds the document");
    let one = henge::message::Get { r: henge::message::Quorum::Exactly(1), ..harness::get(&key(victim)) };
    let found = harness::values::found(client.get(one).await);
    assert_eq!(value(&found), document(victim));
    until("the repair to be logged", async || cluster.peers[0].stderr().contains("repaired a corrupt").then_some(())).await;
    assert_eq!(cluster.peers[0].status().await.expect("the peer responds").member.alarms, Vec::<String>::new());

    // Once the peer can be stopped, all startups skip the repaired range.
    let address = &cluster.peers[0].address;
    let verdict = henge(&["--peer", address, "cluster", "can-stop", address, "--wait"]).await;
    assert_eq!(verdict.code, Some(0), "{}", verdict.stderr);
    for is_clean in [true, false] {
        match is_clean {
            true => assert!(cluster.peers[0].stop().await.success()),
            false => cluster.peers[0].kill().await,
        }
        cluster.peers[0].start().await;
        assert_contains(&cluster.peers[0].stderr(), &["skipped corrupt log regions"]);
        let status = cluster.peers[0].status().await.expect("the peer responds").member;
        assert_eq!((status.incomplete_partitions, status.alarms), (0, Vec::new()));
        cluster.linked().await;
    }
    let quarantined = std::fs::read_dir(cluster.peers[0].dir.join("quarantine")).expect("a directory").count();
    assert_eq!(quarantined, 0, "no file should be quarantined");
    cluster.peers[1].kill().await;
    read_all(&harness::connect(&cluster.addresses()[..1]).await, 0..DOCUMENTS).await;
    cluster.check_events();
}

/// Flips one bit in place, even if the file is in use.
fn flip(path: &std::path::Path, at: u64) {
    use std::os::unix::fs::FileExt;
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("read");
    file.write_all_at(&[byte[0] ^ 0x10], at).expect("written");
}

/// Corrupts a stopped peer's checkpoint files until it hits one that startup would read. Others may be obsolete or not yet in the
/// manifest.
async fn corrupt_checkpoint_file(peer: &Peer, files: Vec<PathBuf>) -> PathBuf {
    for path in files {
        flip(&path, 50);
        let report = henge(&["check", &peer.dir.to_string_lossy()]).await;
        if report.stdout.contains(&format!("DAMAGED checkpoint/{}", path.file_name().expect("a name").to_string_lossy())) {
            return path;
        }
    }
    panic!("{} reads none of these checkpoint files at startup", peer.name);
}

/// The sorted entries of a directory.
fn files_in(dir: PathBuf) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn corrupt_checkpoint_and_identity_files_are_repaired_under_load() {
    let mut cluster = Cluster::formed("corruption-each", 3).await;
    let client = cluster.client().await;
    write(&client, 0..DOCUMENTS).await;
    // Write until a checkpoint is triggered.
    let large = bytes(&vec![7; 256 << 10]);
    let checkpoint = cluster.peers[0].dir.join("checkpoint");
    for number in 0..400 {
        if checkpoint.join("MANIFEST.1").exists() {
            break;
        }
        client.put(put(&format!("large:{number}"), large.clone())).await.expect("the write succeeds");
    }
    until("a checkpoint", async || checkpoint.join("MANIFEST.1").exists().then_some(())).await;
    // After a restart both identity slots are identical and the cache is empty.
    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    cluster.linked().await;

    let is_done = std::cell::Cell::new(false);
    let load = async {
        let mut at = DOCUMENTS;
        while !is_done.get() {
            harness::values::write_through_kill(&client, at..at + 20, |_| ()).await;
            read_all(&client, at - 40..at + 20).await;
            at += 20;
        }
        at
    };
    let corrupt = async {
        let peer = &mut cluster.peers[0];
        peer.kill().await;
        // The kill can fall between the writes of the two manifest copies, which then list different files. Corrupt one copy first,
        // so that `check` follows the copy that startup will use.
        let manifest = checkpoint.join("MANIFEST.0");
        [&manifest, &peer.dir.join("NODE.0")].into_iter().for_each(|path| flip(path, 50));
        // Only the checkpoint file of the tables has a spare.
        let has_spare = |path: &PathBuf| path.with_extension("spare").exists();
        let files = files_in(checkpoint.clone()).into_iter().filter(|path| path.extension().is_some_and(|end| end == "img"));
        let (tables, partitions): (Vec<PathBuf>, Vec<PathBuf>) = files.partition(has_spare);
        let corrupted = [corrupt_checkpoint_file(peer, tables).await, corrupt_checkpoint_file(peer, partitions).await, manifest];
        let before = peer.stderr().len();
        peer.start().await;
        let stderr = peer.stderr().split_off(before);
        for path in &corrupted {
            let name = path.file_name().expect("a name").to_string_lossy();
            assert_contains(&stderr, &[&format!("checkpoint/{name}")]);
        }
        assert_contains(&stderr, &["cannot be used"]);
        wait_until_complete(peer).await;
        let start = files_in(peer.dir.join("quarantine"));
        assert!(start.len() == 1 && files_in(start[0].clone()).len() == 3, "the corrupt files must be quarantined: {start:?}");
        // The next startup finds no corruption.
        assert!(peer.stop().await.success());
        let before = peer.stderr().len();
        peer.start().await;
        let stderr = peer.stderr().split_off(before);
        assert!(!stderr.contains("cannot be used"), "{stderr}");
        wait_until_complete(peer).await;
        is_done.set(true);
    };
    let (end, ()) = tokio::join!(load, corrupt);
    cluster.linked().await;
    read_all(&cluster.client().await, 0..end).await;
    // Reads stay correct when the quorum must include the repaired peer.
    cluster.peers[1].kill().await;
    read_all(&harness::connect(&cluster.addresses()[..1]).await, 0..end).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_corrupt_unloaded_partition_triggers_a_restart_and_recovery() {
    const KEYS: usize = 3_000;
    let mut cluster = Cluster::new("corruption-unused", 3);
    cluster.peers[0].serve(&[Frontend::Http]);
    cluster.peers[0].add_flags(&["--unload-after", "1"]);
    let mut cluster = cluster.form_with(&["--partitions", "1"]).await;
    let addresses = cluster.addresses();
    let http = cluster.peers[0].http();

    write(&cluster.client().await, 0..KEYS).await;
    let is_unloaded = async || http.metrics().await.contains("henge_partitions_unloaded 1\n").then_some(());
    until("the idle partition to be unloaded", is_unloaded).await;

    let peer = &mut cluster.peers[0];
    let start = peer.status().await.expect("the peer responds").member.generation;
    let files = files_in(peer.dir.join("checkpoint"));
    let largest = files.iter().max_by_key(|path| std::fs::metadata(path).expect("a file").len()).expect("a checkpoint file");
    flip(largest, 20_000);
    // Read through the affected peer; the other owners supply the value.
    let read = http.get(&format!("/doc/{}", key(7))).await;
    assert_contains(&read.assert_status(200, "").text(), &[&document(7).to_string()]);
    until("a restart", async || (peer.status().await?.member.generation > start).then_some(())).await;
    assert!(peer.is_running(), "the peer must restart in place");
    let name = largest.file_name().expect("a name").to_string_lossy().into_owned();
    assert_contains(&peer.stderr(), &["the keys of a partition could not be loaded", &name, "restarting this peer"]);
    wait_until_complete(peer).await;
    let quarantined = files_in(peer.dir.join("quarantine"));
    assert!(
        quarantined.len() == 1 && files_in(quarantined[0].clone()).len() == 1,
        "the corrupt checkpoint file must be quarantined: {quarantined:?}"
    );
    cluster.linked().await;
    cluster.peers[1].kill().await;
    read_all(&harness::connect(&addresses[..1]).await, 0..KEYS).await;
    assert!(cluster.peers[0].stop().await.success());
    cluster.check_events();
}
