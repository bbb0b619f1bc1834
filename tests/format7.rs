//! Pins storage format 7. tests/fixtures/format-7/README.md describes the fixture.

use crate::harness::fixture::Driver;
use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Frontend, Peer, tools};
use crate::resp_client::Redis;
use henge::message::Update;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check};
use std::process::Command;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-7/peer.tar.gz");
/// Each has the same keys.
const PREFIXES: [&str; 2] = ["checkpoint:", "log:"];

async fn tar(mode: &str, folder: &Folder) {
    let output = run(Command::new("tar").args([mode, FIXTURE, "-C"]).arg(folder.path()).arg("peer-1")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// Sends commands, in which `#` is the prefix, and returns their replies.
async fn send(peer: &Peer, prefix: &str, commands: &str) -> Vec<String> {
    let commands = Vec::from_iter(commands.split("; ").map(|command| command.replace('#', prefix)));
    Redis::connect(peer.resp()).await.pipeline(&commands).await
}

#[tokio::test]
async fn the_fixture_opens_with_its_values_and_their_changed_expiries() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    let folder = Folder::new("format7-open");
    tar("-xzf", &folder).await;
    let report = check(&FileDisk::open(&folder.path().join("peer-1")).unwrap()).unwrap();
    assert!(report.findings.is_empty() && report.holds.as_ref().is_some_and(|holds| holds.has_images), "{report:?}");

    let mut peer = Peer::new(folder.path(), "peer-1");
    peer.serve(&[Frontend::Resp]);
    peer.start().await;
    peer.upgraded().await;
    for prefix in PREFIXES {
        let sizes = send(&peer, prefix, "STRLEN #string; SCARD #set; INCR #plain; INCR #count; INCR #timed; EXISTS #ended").await;
        assert_eq!(sizes, [":3", ":402", ":3", ":4", ":3", ":0"]);
        let expiries = send(&peer, prefix, "TTL #string; EXPIRETIME #set; EXPIRETIME #count").await;
        assert_eq!(expiries, [":-1", ":4000000000", ":4000000000"]);
        // A transaction decodes the receipts of its partition.
        assert_eq!(send(&peer, prefix, "EXPIRE #count 9 LT").await, [":1"]);
    }
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    let mut cluster = Cluster::new("format7-generate", 1).serving(&[Frontend::Resp]).form().await;
    let members = String::from_iter((0..400).map(|member| format!(" {member:x<20}")));

    for prefix in PREFIXES {
        for commands in [
            "SET #string old EX 9; SET #string new KEEPTTL; PERSIST #string",
            &format!("SADD #set{members}; EXPIRE #set 9; SADD #set a; EXPIREAT #set 4000000000; SADD #set b"),
            "INCR #plain; GET #plain; INCR #plain; HSET #ended a 1; PEXPIRE #ended 1",
            "INCR #count; EXPIRE #count 9; INCR #count; MULTI; INCR #count; EXPIREAT #count 4000000000; EXEC",
        ] {
            send(&cluster.peers[0], prefix, commands).await;
        }
        for ttl_ms in [9_000, 100 * 365 * 24 * 3_600 * 1_000] {
            let increment = Update { ttl_ms, ..Update::increment(format!("{prefix}timed").into(), "", 1) };
            cluster.client().await.update(increment).await.unwrap();
        }
        cluster.peers[0].kill().await;

        if prefix == PREFIXES[0] {
            let mut driver = Driver::open(FileDisk::open(&cluster.peers[0].dir).unwrap(), 1);
            driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
            driver.idle_for_a_minute();
            drop(driver);
            cluster.peers[0].start().await;
        }
    }
    tar("-czf", &cluster.folder).await;
}
