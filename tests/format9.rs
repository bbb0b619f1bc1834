//! Pins storage format 9 and backup format 7. The README files in tests/fixtures/format-9 and backup-7 describe the fixtures.

use crate::harness::fixture::Driver;
use crate::harness::process::run;
use crate::harness::values::found;
use crate::harness::{Cluster, Folder, Peer, conflict, connect, get, henge, put, read, tools};
use henge::client::Client;
use henge::message::{Body, Get, PatchBody, Put, Update, Value};
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check};
use std::process::Command;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-9/peer.tar.gz");
const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-7/backup.henge");
/// Each has the same keys.
const PREFIXES: [&str; 2] = ["checkpoint:", "log:"];
const ONE_PEER: [&str; 4] = ["--replicas", "1", "--partitions", "16"];

async fn tar(mode: &str, folder: &Folder) {
    let output = run(Command::new("tar").args([mode, DIRECTORY, "-C"]).arg(folder.path()).arg("peer-1")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

/// Puts a document, and then sets one of its paths to each of the values, with one context.
async fn write_siblings(client: &Client, key: &str, path: &str, values: [&'static str; 2]) {
    let context = client.put(put(key, Body::Json(r#"{"id":1}"#.into()))).await.unwrap().context;
    for json in values {
        let context = context.clone();
        let written = match path {
            "" => client.put(Put { context, ..put(key, Body::Json(json.into())) }).await,
            path => {
                let patch = PatchBody::Set { path: path.into(), json: json.into() };
                client.update(Update { context, ..Update::of(key.to_string().into(), patch) }).await
            }
        };
        written.unwrap();
    }
}

async fn assert_contents(client: &Client) {
    for prefix in PREFIXES {
        let order = format!("{prefix}order");
        let later = r#"{"cancelled":true,"id":1,"note":2}"#;
        assert_eq!(conflict(&read(client, &order).await, ""), [later, r#"{"id":1,"note":2,"paid":true}"#]);
        let winner = found(client.get(Get { last_writer_wins: true, ..get(&order) }).await);
        assert_eq!(winner.value, Some(Value::Json(later.into())));

        assert_eq!(conflict(&read(client, &format!("{prefix}emptied")).await, ""), [r#"{"id":2}"#, "{}"]);
        assert_eq!(conflict(&read(client, &format!("{prefix}user")).await, "home"), [r#"{"city":"Rome"}"#, r#"{"zip":75}"#]);
    }
}

#[tokio::test]
async fn the_directory_opens_with_its_whole_documents_as_siblings() {
    if !tools::available("tar", &["--version"]) {
        return;
    }
    let folder = Folder::new("format9-open");
    tar("-xzf", &folder).await;
    let report = check(&FileDisk::open(&folder.path().join("peer-1")).unwrap()).unwrap();
    assert!(report.findings.is_empty() && report.holds.as_ref().is_some_and(|holds| holds.has_images), "{report:?}");

    let mut peer = Peer::new(folder.path(), "peer-1");
    peer.start().await;
    peer.upgraded().await;
    assert_contents(&connect(std::slice::from_ref(&peer.address)).await).await;
}

#[tokio::test]
async fn the_backup_is_restored_with_its_whole_documents_as_siblings() {
    let cluster = Cluster::new("format9-restore", 1).form_with(&ONE_PEER).await;
    let output = henge(&["restore", BACKUP, "--peer", &cluster.peers[0].address]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_contents(&cluster.client().await).await;
}

#[tokio::test]
#[ignore = "overwrites the fixtures"]
async fn generate_fixtures() {
    let mut cluster = Cluster::new("format9-generate", 1).form_with(&ONE_PEER).await;

    for prefix in PREFIXES {
        let client = cluster.client().await;
        let order = format!("{prefix}order");
        write_siblings(&client, &order, "", [r#"{"id":1,"paid":true}"#, r#"{"id":1,"cancelled":true}"#]).await;
        client.update(Update::of(order.into(), PatchBody::Merge { json: r#"{"note":2}"#.into() })).await.unwrap();
        write_siblings(&client, &format!("{prefix}emptied"), "", ["{}", r#"{"id":2}"#]).await;
        write_siblings(&client, &format!("{prefix}user"), "home", [r#"{"city":"Rome"}"#, r#"{"zip":75}"#]).await;

        if prefix == PREFIXES[0] {
            cluster.peers[0].kill().await;
            let mut driver = Driver::open(FileDisk::open(&cluster.peers[0].dir).unwrap(), 1);
            driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
            driver.idle_for_a_minute();
            drop(driver);
            cluster.peers[0].start().await;
        }
    }

    let output = henge(&["backup", BACKUP, "--peer", &cluster.peers[0].address]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    cluster.peers[0].kill().await;
    tar("-czf", &cluster.folder).await;
}
