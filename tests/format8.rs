//! Pins storage format 8. tests/fixtures/format-8/README.md describes the fixtures.

use crate::harness::fixture::Driver;
use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Frontend, Peer, assert_contains, henge, tools, until};
use crate::resp_client::Redis;
use henge::unstable::message::INTERNAL_PREFIX;
use henge::unstable::ring::PartitionId;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoppedStore, StoreBounds, check};
use std::process::Command;

/// The name of each archive, and whether its register is in a checkpoint.
const FIXTURES: [(&str, bool); 2] = [("log", false), ("checkpoint", true)];
/// Each key is written by one entry of the journal.
const KEYS: [&str; 3] = ["a", "b", "c"];

async fn tar(mode: &str, name: &str, folder: &Folder) {
    let archive = format!("{}/tests/fixtures/format-8/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let output = run(Command::new("tar").args([mode, &archive, "-C"]).arg(folder.path()).arg("peer-1")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// Asserts that the directory is intact, and that its keys lack an acknowledged entry.
fn assert_uncommitted(peer: &Peer, has_checkpoint: bool) {
    let report = check(&FileDisk::open(&peer.dir).unwrap()).unwrap();
    assert!(report.findings.is_empty(), "{report:?}");
    assert_eq!(report.holds.unwrap().has_images, has_checkpoint);

    let store = StoppedStore::open(FileDisk::open(&peer.dir).unwrap()).unwrap();
    let prefix = [&INTERNAL_PREFIX[..], b"j{s\0}e"].concat();
    let entries: usize = (0..store.partitions()).map(|partition| store.keys(PartitionId(partition), &prefix).count()).sum();
    assert!((1..KEYS.len()).contains(&entries), "{entries} entries are under their keys");
}

#[tokio::test]
async fn a_backup_and_a_peer_find_the_entries_that_only_a_register_has() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    for (name, has_checkpoint) in FIXTURES {
        let folder = Folder::new(&format!("format8-{name}-open"));
        tar("-xzf", name, &folder).await;
        let mut peer = Peer::new(folder.path(), "peer-1");
        assert_uncommitted(&peer, has_checkpoint);

        let file = folder.path().join("backup").display().to_string();
        let backup = henge(&["backup", &file, "--from-dir", &peer.dir.display().to_string()]).await;
        assert_eq!(backup.code, Some(0), "{backup:?}");

        peer.serve(&[Frontend::Serial]);
        peer.start().await;
        peer.upgraded().await;
        let read = async || {
            let mut redis = Redis::connect(peer.address_of(Frontend::Serial)).await;
            redis.send(b"MGET a b c\r\n").await;
            redis.next().await.filter(|reply| !reply.starts_with('-'))
        };
        assert_eq!(until("the database is readable", read).await, "[a b c]");
        assert_contains(&henge(&["restore", &file, "--peer", &peer.address]).await.stdout, &["3 already matching"]);
    }
}

#[tokio::test]
#[ignore = "overwrites the fixtures"]
async fn generate_fixtures() {
    for (name, has_checkpoint) in FIXTURES {
        let cluster = Cluster::new(&format!("format8-{name}-generate"), 1).serving(&[Frontend::Serial]);
        let mut cluster = cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await;
        let peer = &mut cluster.peers[0];

        let mut redis = Redis::connect(peer.address_of(Frontend::Serial)).await;
        for key in KEYS {
            assert_eq!(redis.call_args(&["SET", key, key]).await, "+OK");
        }
        peer.kill().await;

        if has_checkpoint {
            let mut driver = Driver::open(FileDisk::open(&peer.dir).unwrap(), 1);
            driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
            driver.idle_for_a_minute();
        }
        assert_uncommitted(peer, has_checkpoint);
        tar("-czf", name, &cluster.folder).await;
    }
}
