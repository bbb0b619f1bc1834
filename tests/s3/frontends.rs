//! S3 objects through the other frontends and through backups, and their values through S3.

use super::contents;
use crate::harness::s3::{Request, S3, pattern};
use crate::harness::{Cluster, Frontend, assert_contains, bytes, henge, put, until};
use henge::message::Put;
use henge::unstable::backup::{Reader, Record};
use serde_json::Value as Json;
use tokio::io::AsyncReadExt;

pub(super) const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-2/backup.henge");

pub(super) async fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = henge(&[&["--peer", &cluster.peers[0].address], arguments].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

async fn run_json(cluster: &Cluster, arguments: &[&str]) -> Json {
    serde_json::from_str(&run(cluster, &[arguments, &["--json"]].concat()).await).unwrap()
}

#[tokio::test]
async fn objects_are_ordinary_values_for_http_and_the_rust_client() {
    let cluster = Cluster::new("s3-visible", 3).serving(&[Frontend::S3, Frontend::Http]).form().await;
    let clients = S3::clients(&cluster).await;
    contents::write(&clients[0]);
    let db = henge::connect(&cluster.peers[2].address).await.unwrap();
    for (name, data, _) in contents::objects() {
        let response = cluster.peers[1].http().get(&format!("/kv/kept/{name}")).await.ok();
        assert!(response.body == data && response.headers["content-type"] == "text/csv", "{name}");
        assert_eq!(response.header("henge-checksum").is_some(), name == "chunked");
        let mut read = Vec::new();
        db.get_stream(format!("kept/{name}")).await.unwrap().unwrap().read_to_end(&mut read).await.unwrap();
        assert!(read == data, "{name}");
    }
    assert_eq!(db.get("kept/inline").await.unwrap().unwrap(), "123456789");
    let exported = henge(&["--peer", &cluster.peers[0].address, "export", "--prefix", "kept/i"]).await;
    assert_contains(&exported.stderr, &["with S3 metadata"]);

    // A TTL keeps the attributes, and then removes the object.
    run(&cluster, &["expire", "kept/inline", "1h"]).await;
    run(&cluster, &["expire", "kept/parts", "1h"]).await;
    contents::assert(&clients[1]);
    run(&cluster, &["expire", "kept/parts", "1ms"]).await;
    until("the expiry", async || (clients[2].call("GET /kept").fields("Key") == ["chunked", "empty", "inline"]).then_some(()))
        .await;
}

#[tokio::test]
async fn values_of_other_frontends_are_objects() {
    let cluster = Cluster::new("s3-foreign", 1).serving(&[Frontend::S3, Frontend::Http]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    let http = cluster.peers[0].http();
    s3.call("PUT /mixed").ok();
    let started = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string().replace('Z', ".000Z");
    let large = pattern(2 << 20, 4);
    http.send(Request::new("PUT /kv/mixed/large").header("content-type", "image/png").body(&large[..])).await.ok();
    run(&cluster, &["put", "mixed/siblings", r#"{"v":0}"#]).await;
    let context = run(&cluster, &["get", "mixed/siblings", "--print-context"]).await;
    for value in [r#"{"v":1}"#, r#"{"v":2}"#] {
        run(&cluster, &["put", "mixed/siblings", value, "--context", context.lines().last().unwrap()]).await;
    }
    let listing = s3.call("GET /mixed");
    assert_eq!(listing.fields("Size"), ["2097152", "7"]);
    assert!(listing.fields("LastModified").iter().all(|time| *time >= started), "{listing:?}");
    let response = s3.call("GET /mixed/large");
    assert!(response.body == large && response.headers["content-type"] == "image/png");
    let response = s3.call("GET /mixed/siblings");
    assert_eq!((&response.body[..], &response.headers["etag"]), (&br#"{"v":2}"#[..], &listing.fields("ETag")[1]));
    assert!(response.headers["etag"].ends_with("-1\""), "clients would take it for an MD5");

    s3.send(Request::new("PUT /mixed/siblings").header("if-match", &response.headers["etag"]).body("resolved")).ok();
    assert_eq!(run(&cluster, &["get", "mixed/siblings"]).await, "resolved");
}

#[tokio::test]
async fn online_and_offline_backups_keep_objects_with_their_metadata() {
    let mut source = Cluster::new("s3-backup-source", 1).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&source).await;
    let [online, offline] = ["online", "offline"].map(|name| source.folder.path().join(name).display().to_string());
    contents::write(&clients[0]);
    let listing = clients[0].call("GET /kept").body;
    assert_eq!(run_json(&source, &["backup", &online]).await["backup"]["format"], 7);
    source.peers[0].stop().await;
    run(&source, &["backup", &offline, "--from-dir", &source.peers[0].dir.display().to_string()]).await;

    for backup in [&online, &offline] {
        let first = Reader::open(std::fs::File::open(backup).unwrap()).unwrap().read().unwrap();
        assert!(matches!(&first, Record::Key { key, .. } if key == ".buckets/kept"), "{first:?}");
    }

    let target = Cluster::new("s3-backup-target", 3).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&target).await;
    assert_eq!(run_json(&target, &["restore", &offline]).await["created"], 5);
    contents::assert(&clients[1]);
    assert_eq!(clients[2].call("GET /kept").body, listing);
    assert_eq!(run_json(&target, &["restore", &online]).await["unchanged"], 5);
}

#[tokio::test]
async fn the_backup_fixture_restores() {
    let cluster = Cluster::new("s3-backup-fixture", 1).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    run(&cluster, &["restore", BACKUP]).await;
    contents::assert(&clients[0]);
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    let cluster = Cluster::new("s3-backup-generate", 1).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    contents::write(&clients[0]);
    run(&cluster, &["backup", BACKUP]).await;
}

#[tokio::test]
async fn a_bucket_can_be_deleted_beside_the_sibling_of_an_expired_value() {
    let cluster = Cluster::new("s3-expired-sibling", 1).serving(&[Frontend::S3, Frontend::Http]).form().await;
    let s3 = &S3::clients(&cluster).await[0];
    let client = cluster.client().await;
    s3.call("PUT /masked").ok();

    for key in ["masked/a", "masked/b"] {
        let context = client.put(put(key, bytes(b"first"))).await.unwrap().context;
        client.put(Put { context: context.clone(), ..put(key, bytes(b"older")) }).await.unwrap();
        client.put(Put { context, ttl_ms: 1, ..put(key, bytes(b"newer")) }).await.unwrap();
    }
    s3.call("PUT /masked/c").ok();
    until("the expiry", async || (s3.call("GET /masked").fields("Key") == ["c"]).then_some(())).await;

    assert_eq!(s3.call("DELETE /masked").status, 409);
    assert_eq!(s3.call("DELETE /masked/c").status, 204);
    assert_eq!(s3.call("DELETE /masked").status, 204);
}
