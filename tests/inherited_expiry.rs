//! Pins the markers of inherited expiries. tests/fixtures/inherited-expiry/README.md describes the fixture.

use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Peer, henge, tools};
use henge::message::{Expire, PatchBody, TTL_ABSOLUTE, Update};
use serde_json::{Value, json};
use std::process::Command;
use std::time::UNIX_EPOCH;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/inherited-expiry/peer.tar.gz");
const TTL_INHERITED: u64 = 1 << 62;

async fn tar(mode: &str, folder: &Folder) {
    let output = run(Command::new("tar").args([mode, FIXTURE, "-C"]).arg(folder.path()).arg("peer-1")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test]
async fn the_field_with_the_inherited_expiry_is_still_there() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    let folder = Folder::new("inherited-open");
    tar("-xzf", &folder).await;
    let mut peer = Peer::new(folder.path(), "peer-1");
    peer.start().await;
    let output = henge(&["--peer", &peer.address, "get", "doc"]).await;
    assert_eq!(serde_json::from_str::<Value>(&output.stdout).ok(), Some(json!({"first": 1, "inherited": 1})), "{output:?}");
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    let mut cluster = Cluster::new("inherited-generate", 1).form_at_protocol_1().await;
    let (client, soon_ms) = (cluster.client().await, UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 3_000);
    let set = |path: &str, flags: u64| {
        let patch = PatchBody::Set { path: path.into(), json: "1".into() };
        client.update(Update { ttl_ms: TTL_ABSOLUTE | flags | soon_ms, ..Update::of("doc".into(), patch) })
    };
    set("first", 0).await.unwrap();
    client.expire(Expire::of("doc".into(), 0)).await.unwrap();
    set("inherited", TTL_INHERITED).await.unwrap();
    set("own", 0).await.unwrap();
    cluster.peers[0].kill().await;
    tar("-czf", &cluster.folder).await;
}
