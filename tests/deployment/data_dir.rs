//! The data directory: fresh volumes, permissions and the `REFUSED` marker.

use super::{assert_has_key, single_peer};
use crate::harness::{Cluster, Folder, assert_contains, until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[tokio::test]
async fn a_fresh_volume_with_lost_and_found_is_accepted() {
    let folder = Folder::new("deploy-volume");
    let peer = single_peer(&folder, |peer| fs::create_dir_all(peer.dir.join("lost+found")).unwrap()).await;
    assert_has_key(&peer).await;
}

#[tokio::test]
async fn new_data_is_private_and_exposed_data_gets_a_warning() {
    fn assert_private(path: &Path) {
        let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{path:?}");
        fs::read_dir(path).into_iter().flatten().for_each(|entry| assert_private(&entry.unwrap().path()));
    }
    let folder = Folder::new("deploy-modes");
    let mut peer =
        single_peer(&folder, |peer| peer.wrapper = ["sh", "-c", r#"umask 0; exec "$@""#, "sh"].map(Into::into).into()).await;
    peer.stop().await;
    assert_private(&peer.dir);
    assert!(!peer.stderr().contains("chmod 700"));
    for dir in [peer.dir.clone(), peer.dir.join("log")] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap();
    }
    peer.start().await;
    assert_contains(&peer.stderr(), &["chmod 700"]);
}

#[tokio::test]
async fn a_refusal_does_not_outlive_a_good_restart() {
    let folder = Folder::new("deploy-refused");
    let mut peer = single_peer(&folder, |_| {}).await;
    let marker = peer.dir.join("REFUSED");
    peer.stop().await;
    fs::write(&marker, "an old copy").unwrap();
    peer.start().await;
    assert!(!marker.exists());
    peer.stop().await;

    // Earlier versions restarted without removing the marker.
    fs::write(&marker, "an old copy").unwrap();
    fs::File::open(&marker).unwrap().set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
    peer.arguments.push("--quarantine".into());
    peer.start().await;
    assert_has_key(&peer).await;
    assert!(!marker.exists());
    peer.stop().await;

    // Their marker of the latest start still counts.
    fs::write(&marker, "an old copy").unwrap();
    peer.start().await;
    assert_eq!(peer.status().await.unwrap().member.keys, 0);
}

#[tokio::test]
async fn an_old_copy_stays_refused_in_a_restart_loop_and_warns_about_backups() {
    let mut cluster = Cluster::formed("deploy-restart-loop", 2).await;
    // The member with the smaller id dials without delay.
    let status = cluster.peers[0].status().await.unwrap();
    let index = usize::from(status.member.member > status.links[0].member);
    let (peer, copy) = (&mut cluster.peers[index], cluster.folder.path().join("copy"));
    peer.stop().await;
    assert!(std::process::Command::new("cp").arg("-R").args([&peer.dir, &copy]).status().unwrap().success());
    peer.start().await;
    cluster.linked().await;
    let peer = &mut cluster.peers[index];
    let newest = u64::from(peer.status().await.unwrap().member.generation.0);
    peer.stop().await;
    until("a later generation", async || (UNIX_EPOCH.elapsed().unwrap().as_secs() > newest).then_some(())).await;
    peer.dir = copy;
    // More starts than a data directory remembers.
    for _ in 0..15 {
        let (code, stderr) = peer.run_until_exit().await;
        assert_eq!(code, Some(1), "{stderr}");
        assert_contains(&stderr, &["old copy", "copied peer by peer", "keys would be lost"]);
    }
}
