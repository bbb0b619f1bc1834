//! Pins the markers of inherited expiries. tests/fixtures/inherited-expiry/README.md describes the fixture.

use crate::harness::process::run;
use crate::harness::{Folder, Peer, henge, tools};
use serde_json::{Value, json};
use std::process::Command;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/inherited-expiry/peer.tar.gz");

#[tokio::test]
async fn the_field_with_the_inherited_expiry_is_still_there() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    let folder = Folder::new("inherited-open");
    let unpacked = run(Command::new("tar").args(["-xzf", FIXTURE, "-C"]).arg(folder.path())).await;
    assert_eq!(unpacked.code, Some(0), "{unpacked:?}");

    let mut peer = Peer::new(folder.path(), "peer-1");
    peer.start().await;
    let output = henge(&["--peer", &peer.address, "get", "doc"]).await;
    assert_eq!(serde_json::from_str::<Value>(&output.stdout).ok(), Some(json!({"first": 1, "inherited": 1})), "{output:?}");
}
