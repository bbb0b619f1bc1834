//! The checks that the data directories, the backup and the tokens of every release since 0.2.0 must pass.
//! tests/fixtures/release_files.py writes those files.

use super::release_0_2::contents::{self, Expected, GROUPS, STAGES};
use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Peer, TIMEOUT, get, henge, tools, until};
use henge::client::Options;
use henge::message::{FailureKind, Get, Quorum};
use henge::unstable::auth::{AccessReply, AccessRequest, Grant};
use henge::unstable::client::{Admin, Connection};
use henge::unstable::membership::{AdminReply, AdminRequest, RingConfig};
use henge::unstable::message::{Reply, Request};
use henge::unstable::ring::partition_of;
use henge::{CausalContext, Db, Error};
use serde_json::Value as Json;
use std::process::Command;
use tokio::io::AsyncReadExt;

/// The peer that missed the stage `log`.
pub const HINT_TARGET: &str = "peer-4";
/// A cluster that requires an older protocol takes no writes.
const WRITABLE_PROTOCOL: u16 = 9;

/// What the files of one release hold.
pub struct Release {
    pub version: &'static str,
    /// Every key that was ever written, with its state at the end of these stages.
    pub keys: fn(&[&str]) -> Vec<(String, Expected)>,
    /// The live tokens, by name.
    pub grants: fn() -> Vec<(&'static str, Grant)>,
    /// True if the owner of an object's key may lack some of its chunks.
    pub has_spread_chunks: bool,
}

impl Release {
    /// The path of a file of the fixture.
    pub fn file(&self, name: &str) -> String {
        format!("{}/tests/fixtures/release-{}/{name}", env!("CARGO_MANIFEST_DIR"), self.version)
    }
}

/// The release's four peers, not yet started. `None` if the test is skipped.
pub async fn unpack(release: &Release, name: &str) -> Option<Cluster> {
    unpack_fixture(&format!("release-{}", release.version), 4, &format!("compat-{}-{name}", release.version)).await
}

/// The peers in a fixture's `cluster.tar.gz`, not yet started. `None` if the test is skipped.
pub async fn unpack_fixture(fixture: &str, count: usize, name: &str) -> Option<Cluster> {
    tools::available("tar", &["--version"]).then_some(())?;
    let cluster = Cluster::new(name, count);
    let archive = format!("{}/tests/fixtures/{fixture}/cluster.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let unpacked = run(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(cluster.folder.path())).await;
    assert_eq!(unpacked.code, Some(0), "{unpacked:?}");
    Some(cluster)
}

/// Starts all members at their new addresses, and waits until they have settled.
pub async fn start(cluster: &mut Cluster) {
    link(cluster).await;
    settle(cluster).await;
}

/// Starts the peers at their new addresses, and waits for their links. They need not be all members.
pub async fn link(cluster: &mut Cluster) {
    let seeds = cluster.addresses().join(",");
    for peer in &mut cluster.peers {
        peer.add_flags(&["--seeds", &seeds]);
        peer.start().await;
    }
    cluster.linked().await;
}

/// Waits until every member takes writes, has finished any ring change, and has delivered its hints.
pub async fn settle(cluster: &Cluster) {
    for peer in &cluster.peers {
        let is_settled = |config: RingConfig| config.protocol >= WRITABLE_PROTOCOL && config.transition.is_none();
        until("a stable ring that takes writes", async || is_settled(ring_config(peer).await).then_some(())).await;
    }
    for peer in &cluster.peers {
        await_hint_delivery(peer).await;
    }
}

/// Waits until the peer holds no hints.
pub async fn await_hint_delivery(peer: &Peer) {
    until("hint delivery", async || (pending_hints(peer).await == 0).then_some(())).await;
}

/// The peer's own view of its ring.
pub async fn ring_config(peer: &Peer) -> RingConfig {
    let admin = Admin::connect(&peer.address, &Options::default()).await.unwrap();
    let Ok(AdminReply::Report(report)) = admin.request(AdminRequest::Inspect).await else { panic!("expected a report") };
    report.ring.unwrap().config
}

/// Something that the release gave to a client.
pub fn saved(folder: &Folder, name: &str) -> Vec<u8> {
    std::fs::read(folder.path().join(name)).unwrap()
}

async fn succeeds(arguments: &[&str]) -> Json {
    let output = henge(&[&["--json"], arguments].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

/// The hints that the peer holds for others.
pub async fn pending_hints(peer: &Peer) -> u64 {
    peer.status().await.expect("a status").member.hints.iter().map(|backlog| backlog.hints).sum()
}

/// Checks the peer's own copy (R = 1) of every key that it owns.
pub async fn assert_replica(release: &Release, peer: &Peer, stages: &[&str]) {
    let mut connection = Connection::open(&peer.address, &Options::default()).await.unwrap();
    let Ok(Reply::Ring(ring)) = connection.request(&Request::Ring).await else { panic!("{} has no ring", peer.name) };
    let me = ring.members.iter().position(|member| member.name == peer.name).unwrap() as u16;
    let mut keys = (release.keys)(stages);
    keys.retain(|(key, _)| ring.owners[usize::from(partition_of(key.as_bytes(), 4).0)].contains(&me));
    assert!(!keys.is_empty());
    let db = henge::connect(&peer.address).timeout(TIMEOUT).await.unwrap();
    for (key, expected) in keys {
        if matches!(expected, Expected::Object) && !release.has_spread_chunks {
            assert_object(&db, &key, Quorum::Exactly(1)).await;
            continue;
        }
        match connection.request(&Request::from(Get { r: Quorum::Exactly(1), ..get(&key) })).await.unwrap() {
            Reply::Found(found) => expected.assert(&key, Some(found)),
            Reply::Missing(_) => expected.assert(&key, None),
            Reply::Failed(failure) if matches!(expected, Expected::S3 | Expected::Object) => {
                assert_eq!(failure.kind, FailureKind::TooLarge, "{key}")
            }
            other => panic!("{key} at {}: {other:?}", peer.name),
        }
    }
}

async fn assert_object(db: &Db, key: &str, quorum: Quorum) {
    let mut reader = db.get_stream(key).quorum(quorum).await.unwrap().expect(key);
    let mut data = Vec::new();
    reader.read_to_end(&mut data).await.unwrap();
    assert!(reader.content_type() == Some("video/mp4") && data == contents::object(), "{key}");
}

/// Checks that the cluster has no other keys, and the bytes of the large objects.
async fn assert_listing_and_objects(release: &Release, db: &Db) {
    let mut keys = (release.keys)(&STAGES);
    keys.retain(|(_, expected)| !matches!(expected, Expected::Absent));
    keys.sort_by(|a, b| a.0.cmp(&b.0));
    let mut scan = db.scan("");
    for (key, expected) in keys {
        assert_eq!(scan.next().await.unwrap().unwrap(), key);
        if matches!(expected, Expected::Object) {
            assert_object(db, &key, Quorum::All).await;
        }
    }
    assert_eq!(scan.next().await.unwrap(), None);
}

/// Each peer runs alone, so that repair cannot hide a loss.
pub async fn assert_directories(release: &Release) {
    let Some(mut cluster) = unpack(release, "open").await else { return };
    for peer in &mut cluster.peers {
        let released: Json = serde_json::from_slice(&saved(&cluster.folder, &format!("{}.json", peer.name))).unwrap();
        let report = succeeds(&["check", &peer.dir.display().to_string()]).await;
        for (field, expected) in released.as_object().unwrap() {
            assert_eq!(&report["holds"][field], expected, "{field} of {}", peer.name);
        }

        peer.start().await;
        assert_eq!(pending_hints(peer).await, released["hints"]);
        assert_replica(release, peer, if peer.name == HINT_TARGET { &["base"] } else { &STAGES }).await;
        let config = ring_config(peer).await;
        assert!(config.epoch > 0 && config.members.len() == 4 && config.transition.is_none(), "{config:?}");
        assert!(peer.stop().await.success());
    }
}

/// Starts the cluster, and checks it with `assert_running`.
pub async fn assert_cluster(release: &Release) {
    let Some(mut cluster) = unpack(release, "cluster").await else { return };
    start(&mut cluster).await;
    assert_running(release, &cluster).await;
}

/// Checks the running cluster, and that it accepts the contexts and ETags that the release gave out.
pub async fn assert_running(release: &Release, cluster: &Cluster) {
    let db = henge::connect(cluster.addresses().join(",")).timeout(TIMEOUT).await.unwrap();
    assert_listing_and_objects(release, &db).await;

    for key in GROUPS.iter().flat_map(|group| STAGES.map(|stage| format!("{group}{stage}:lock"))) {
        let receipt: Json = serde_json::from_slice(&saved(&cluster.folder, &format!("receipts/{key}"))).unwrap();
        let committed = db.put(&key, "bob").if_match(receipt["etag"].as_str().unwrap().parse().unwrap()).await.unwrap();
        assert!(committed.fencing_token > receipt["fencing_token"].as_u64().unwrap(), "{key}");
    }
    let context = CausalContext::from_bytes(saved(&cluster.folder, "siblings.context"));
    db.put("{0}base:siblings", "merged").context(&context).await.unwrap();
    assert_eq!(db.get("{0}base:siblings").await.unwrap().unwrap(), "merged");
    db.increment("{0}log:counter", 1).await.unwrap();
    assert_eq!(db.get("{0}log:counter").await.unwrap().unwrap(), "43");
    cluster.check_events();
}

/// Each peer runs alone, so that it has only its own token file.
pub async fn assert_tokens(release: &Release) {
    let Some(mut cluster) = unpack(release, "tokens").await else { return };
    for peer in &mut cluster.peers {
        peer.start().await;
        let admin = Admin::connect(&peer.address, &Options::default()).await.unwrap();
        let Ok(AccessReply::Tokens(mut tokens)) = admin.access(AccessRequest::List).await else { panic!("expected tokens") };
        tokens.sort_by(|a, b| a.name.cmp(&b.name));
        let grants: Vec<(&str, Grant)> = tokens.iter().map(|token| (&*token.name, token.grant.clone())).collect();
        assert_eq!(grants, (release.grants)());

        let connect = |name: &str| henge::connect(&peer.address).token(saved(&cluster.folder, &format!("{name}.token")));
        connect("admin").await.unwrap();
        assert!(connect("reader").await.unwrap().put("cart:ada", "").await.unwrap_err().is_permission_denied());
        assert!(connect("shop").await.unwrap().get("user:ada").await.unwrap_err().is_permission_denied());
        assert!(matches!(connect("revoked").await, Err(Error::Connect(error)) if error.to_string().contains("revoked")));
        assert!(peer.stop().await.success());
    }
}

/// Restores into a new cluster of this peer alone, and checks all its contents.
pub async fn assert_restores(release: &Release, peer: &mut Peer, backup: &str) {
    peer.start().await;
    succeeds(&["form", "--partitions", "4", "--replicas", "1", &peer.address]).await;
    assert_eq!(succeeds(&["restore", "--verify", backup]).await["state"], "whole");
    succeeds(&["restore", backup, "--peer", &peer.address]).await;
    assert_replica(release, peer, &STAGES).await;
    assert_listing_and_objects(release, &henge::connect(&peer.address).timeout(TIMEOUT).await.unwrap()).await;
}

/// Backs up the stopped peers, and returns the path of the backup.
pub async fn back_up_offline(cluster: &Cluster) -> String {
    let backup = cluster.folder.path().join("offline.henge").display().to_string();
    succeeds(&["backup", &backup, "--from-dir", &cluster.folder.path().display().to_string()]).await;
    backup
}
