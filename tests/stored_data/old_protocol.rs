//! Opens clusters that never ran `henge cluster upgrade`. They take no writes until they have raised their protocol by themselves.

use super::release_0_2::contents::{Expected, GROUPS, STAGES, bytes};
use super::release_0_4::contents;
use super::release_0_5::files::{FRONTENDS, RELEASE, assert_frontends};
use super::release_files::{self, Release, saved, unpack};
use crate::harness::{Cluster, Frontend, Peer, TIMEOUT, assert_contains, henge, until};
use crate::resp_client::Redis;
use henge::Error;
use henge::message::FailureKind;
use serde_json::Value as Json;

/// The protocol that the cluster of 0.5.0 requires.
const OLD_PROTOCOL: u16 = 7;

/// Starts the cluster of 0.5.0 without its last member, which is returned. Every partition has a majority.
async fn start_without_a_member(name: &str) -> Option<(Cluster, Peer)> {
    let mut cluster = unpack(&RELEASE, name).await?.serving(&FRONTENDS).serving(&[Frontend::Http]);
    let missing = cluster.peers.pop().unwrap();
    release_files::link(&mut cluster).await;

    for peer in &cluster.peers {
        assert_eq!(release_files::ring_config(peer).await.protocol, OLD_PROTOCOL);
        let db = henge::connect(&peer.address).timeout(TIMEOUT).await.unwrap();
        assert_eq!(db.get("{0}overwritten-later").await.unwrap().unwrap(), "new");

        let Err(Error::Request(failure)) = db.put("refused", "value").await else { panic!("{} did not refuse a write", peer.name) };
        assert_eq!(failure.kind, FailureKind::Unavailable, "{failure}");
        assert_contains(&failure.to_string(), &[&missing.name]);

        let readiness = peer.http().get("/readyz").await;
        assert!(readiness.status == 503 && readiness.text().contains(&missing.name), "{readiness:?}");
    }
    Some((cluster, missing))
}

/// The listing of all keys also shows that the refused write has left none.
async fn assert_serves(release: &Release, cluster: &Cluster) {
    for peer in &cluster.peers {
        until("readiness", async || (peer.http().get("/readyz").await.status == 200).then_some(())).await;
    }

    let last = cluster.peers.last().unwrap();
    assert_frontends(last, &String::from_utf8(saved(&cluster.folder, "uploader.env")).unwrap()).await;
    release_files::assert_running(release, cluster).await;

    // 0.5.0 could not read the TTL of a field.
    let mut redis = Redis::connect(last.address_of(Frontend::Serial)).await;
    assert_eq!(redis.call("HSETEX session EX 1000 FIELDS 1 user ada").await, ":1");

    let upgrade = henge(&["--peer", &last.address, "cluster", "upgrade", "--yes"]).await;
    assert_eq!(upgrade.code, Some(0), "{upgrade:?}");
    assert_contains(&upgrade.stdout, &["require protocol 10"]);
}

#[tokio::test]
async fn writes_wait_for_a_missing_member() {
    let Some((mut cluster, mut missing)) = start_without_a_member("late-member").await else { return };
    missing.add_flags(&["--seeds", &cluster.addresses().join(",")]);
    missing.start().await;
    cluster.peers.push(missing);

    release_files::settle(&cluster).await;
    assert_serves(&RELEASE, &cluster).await;
}

#[tokio::test]
async fn writes_resume_once_a_missing_member_is_removed() {
    let Some((cluster, missing)) = start_without_a_member("lost-member").await else { return };
    let removal = henge(&["--peer", &cluster.peers[0].address, "cluster", "remove", &missing.name, "--yes", "--wait"]).await;
    assert_eq!(removal.code, Some(0), "{removal:?}");

    release_files::settle(&cluster).await;
    assert_serves(&RELEASE, &cluster).await;
}

/// See tests/fixtures/interrupted-join/README.md.
#[tokio::test]
async fn a_join_that_a_crash_interrupted_is_completed() {
    fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
        let mut keys = contents::keys(stages);
        keys.extend(GROUPS.map(|group| (format!("{group}during-join"), bytes("written"))));
        keys
    }
    let release = Release { keys, ..RELEASE };

    let Some(cluster) = release_files::unpack_fixture("interrupted-join", 5, "compat-interrupted-join").await else { return };
    let mut cluster = cluster.serving(&FRONTENDS).serving(&[Frontend::Http]);
    let joiner = &mut cluster.peers[4];
    let holds: Json = serde_json::from_slice(&std::fs::read(joiner.dir.with_extension("json")).unwrap()).unwrap();
    joiner.start().await;
    let config = release_files::ring_config(joiner).await;
    assert!(config.protocol == OLD_PROTOCOL && config.transition.is_some() && holds["incomplete"] != 0, "{config:?}");
    assert!(joiner.stop().await.success());

    release_files::start(&mut cluster).await;
    for peer in &cluster.peers {
        assert_eq!(release_files::ring_config(peer).await.members.len(), 5);
        release_files::assert_replica(&release, peer, &STAGES).await;
    }
    assert_serves(&release, &cluster).await;
}
