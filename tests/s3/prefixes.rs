//! Restores with `--prefix`, which bring along the bucket of the objects that they select.

use super::contents;
use super::frontends::{BACKUP, run};
use crate::harness::s3::S3;
use crate::harness::{Cluster, Frontend, assert_contains, henge};

async fn start(name: &str) -> (Cluster, S3) {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::S3]).form_with(&["--replicas", "1", "--partitions", "4"]).await;
    let s3 = S3::clients(&cluster).await.remove(0);
    (cluster, s3)
}

#[tokio::test]
async fn a_restore_creates_a_missing_bucket_and_leaves_the_settings_of_an_existing_one() {
    let (cluster, s3) = start("s3-prefix-restore").await;
    assert_contains(&run(&cluster, &["restore", BACKUP, "--prefix", "kep/"]).await, &["0 keys"]);
    assert_contains(&run(&cluster, &["restore", BACKUP, "--prefix", "kept/in"]).await, &["2 keys: 2 created"]);
    assert_eq!(s3.call("GET /kept/inline").text(), "123456789");
    assert_contains(&run(&cluster, &["restore", BACKUP, "--prefix", "kept/"]).await, &["4 keys: 3 created, 1 already matching"]);
    contents::assert(&s3);

    s3.call("DELETE /kept?cors=").ok();
    let output = henge(&["--peer", &cluster.peers[0].address, "restore", BACKUP, "--prefix", "kept/", "--overwrite"]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_contains(&output.stderr, &["the bucket \"kept\"", "keeps its settings"]);
    assert_eq!(s3.call("GET /kept?cors=").outcome(), "404 NoSuchCORSConfiguration");
}

#[tokio::test]
async fn a_token_for_the_objects_alone_restores_them_with_a_note() {
    let (cluster, s3) = start("s3-prefix-token").await;
    let token = cluster.folder.path().join("token").display().to_string();
    run(&cluster, &["token", "create", "objects", "--rights", "write", "--prefix", "kept/", "-o", &token]).await;
    s3.call("PUT /kept").ok();

    let output =
        henge(&["--peer", &cluster.peers[0].address, "--token-file", &token, "restore", BACKUP, "--prefix", "kept/"]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_contains(&output.stdout, &["4 keys"]);
    assert_contains(&output.stderr, &["left out, since the token may not", "\".buckets/kept\""]);
}
