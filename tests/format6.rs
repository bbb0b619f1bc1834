//! Pins storage format 6, and the token file with an S3 secret. tests/fixtures/format-6/README.md describes the fixtures.

mod replicas;

use crate::harness::process::run;
use crate::harness::s3::{Credentials, S3};
use crate::harness::{Folder, henge, tools, until};
use crate::s3::contents;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::check;
use std::process::Command;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-6");

async fn unpack(folder: &Folder) {
    let output =
        run(Command::new("tar").args(["-xzf", &format!("{FIXTURE}/peer.tar.gz"), "-C"]).arg(folder.path()).arg("peer-1")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test]
async fn the_fixture_opens_with_its_objects_and_the_collector_keeps_them() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    let folder = Folder::new("format6-open");
    unpack(&folder).await;
    let report = check(&FileDisk::open(&folder.path().join("peer-1")).unwrap()).unwrap();
    assert!(report.findings.is_empty() && report.holds.as_ref().is_some_and(|holds| holds.has_images), "{report:?}");
    let mut peer = S3::peer(&folder, "peer-1", &["--object-lease", "1s"]);
    peer.start().await;
    peer.upgraded().await;
    until("a pass of the collector", async || {
        henge(&["--peer", &peer.address, "status"]).await.stdout.contains("Objects: 2 ").then_some(())
    })
    .await;
    contents::assert(&S3::of(&peer, Credentials::parse(&std::fs::read_to_string(format!("{FIXTURE}/credentials.txt")).unwrap())));
}
