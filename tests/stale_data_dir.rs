//! A peer restarted from a stale copy of its data directory has lost acknowledged writes. The other peers must detect this and
//! reject it.

use crate::harness;
use crate::harness::values::{read_all, write};
use crate::harness::{Cluster, assert_contains, until};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const DOCUMENTS: usize = 200;

#[tokio::test]
async fn a_stale_data_directory_is_rejected_after_a_full_restart_without_data_loss() {
    let mut cluster = Cluster::formed("old-copy", 3).await;
    write(&cluster.client().await, 0..DOCUMENTS).await;

    // Copy after a clean stop, then write more in a new generation.
    assert!(cluster.peers[0].stop().await.success());
    let (dir, copy) = (cluster.peers[0].dir.clone(), cluster.peers[0].dir.with_extension("copy"));
    copy_dir(&dir, &copy);
    cluster.peers[0].start().await;
    cluster.linked().await;
    write(&cluster.client().await, DOCUMENTS..2 * DOCUMENTS).await;

    let newest = cluster.peers[0].status().await.expect("the peer responds").member.generation;

    // Stop all peers, so that detection depends only on persisted state.
    for peer in &mut cluster.peers {
        assert!(peer.stop().await.success());
    }
    std::fs::remove_dir_all(&dir).expect("removed");
    copy_dir(&copy, &dir);
    // The generation is the current Unix time in seconds, if that exceeds the directory's last generation.
    let seconds = || SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    until("the next second", async || (seconds() > u64::from(newest.0)).then_some(())).await;
    // Start the copy twice in isolation, so that even its previous generation is newer than any that the others know.
    for _ in 0..2 {
        cluster.peers[0].start().await;
        assert!(cluster.peers[0].stop().await.success());
    }
    for peer in &mut cluster.peers[1..] {
        peer.start().await;
    }
    let (code, stderr) = cluster.peers[0].run_until_exit().await;
    assert_eq!(code, Some(1), "{stderr}");
    assert_contains(
        &stderr,
        &[
            "old copy of its data directory",
            "has no record of",
            "start the peer from its newest data directory",
            "henge serve --quarantine",
        ],
    );

    cluster.linked().await;
    let others: Vec<String> = cluster.peers[1..].iter().map(|peer| peer.address.clone()).collect();
    read_all(&harness::connect(&others).await, 0..2 * DOCUMENTS).await;

    // If the current directory is lost, `--quarantine` sets the stale data aside and the other owners rebuild the peer.
    cluster.peers[0].arguments = vec!["--quarantine".into()];
    cluster.peers[0].start().await;
    cluster.linked().await;
    until("all partitions to be complete", async || {
        (cluster.peers[0].status().await?.member.incomplete_partitions == 0).then_some(())
    })
    .await;
    cluster.peers[1].kill().await;
    read_all(&harness::connect(&cluster.addresses()[..1]).await, 0..2 * DOCUMENTS).await;
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("a directory") {
        let path = entry.expect("a directory entry").path();
        let target = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy_dir(&path, &target);
        } else {
            std::fs::copy(&path, &target).expect("copied");
        }
    }
}
