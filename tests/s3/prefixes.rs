//! Backups and restores with `--prefix`, which bring along the bucket of the objects that they select.

use super::contents;
use super::frontends::{BACKUP, run};
use crate::harness::s3::S3;
use crate::harness::{Cluster, Frontend, assert_contains, henge};

const FORMAT_6: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-6/backup.henge");

async fn start(name: &str) -> (Cluster, S3) {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::S3]).form_with(&["--replicas", "1", "--partitions", "4"]).await;
    let s3 = S3::clients(&cluster).await.remove(0);
    (cluster, s3)
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.folder.path().join(name).display().to_string()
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
async fn online_and_offline_backups_have_the_bucket_of_their_prefix() {
    let (mut source, s3) = start("s3-prefix-source").await;
    run(&source, &["restore", BACKUP]).await;
    s3.call("PUT /kept-not").ok();

    let [online, offline, plain] = ["online", "offline", "plain"].map(|name| path(&source, name));
    assert_contains(&run(&source, &["backup", &online, "--prefix", "kept/", "--json"]).await, &[r#""format":7"#, r#""keys":4"#]);
    assert!(!run(&source, &["backup", &plain, "--prefix", "other/"]).await.contains("S3 bucket"));
    source.peers[0].stop().await;
    run(&source, &["backup", &offline, "--prefix", "kept/", "--from-dir", &source.peers[0].dir.display().to_string()]).await;

    for backup in [&online, &offline] {
        let (target, s3) = start("s3-prefix-target").await;
        assert_contains(
            &run(&target, &["restore", backup, "--verify"]).await,
            &["4 keys with prefix \"kept/\" and their S3 bucket"],
        );
        assert_contains(&run(&target, &["restore", backup, "--prefix", "other/"]).await, &["0 keys"]);
        assert_contains(&run(&target, &["restore", backup]).await, &["5 keys: 5 created"]);
        contents::assert(&s3);

        s3.call("DELETE /kept?cors=").ok();
        assert_contains(&run(&target, &["restore", backup, "--overwrite"]).await, &["4 keys: 4 already matching"]);
        assert_eq!(s3.call("GET /kept?cors=").outcome(), "404 NoSuchCORSConfiguration");
    }
}

#[tokio::test]
async fn a_backup_in_format_6_restores_its_bucket() {
    let (cluster, s3) = start("s3-prefix-fixture").await;
    assert_contains(&run(&cluster, &["restore", FORMAT_6, "--prefix", "kept/inline"]).await, &["2 keys: 2 created"]);
    assert_eq!(s3.call("GET /kept/inline").text(), "123456789");
    assert_eq!(s3.call("GET /kept?cors=").fields("AllowedOrigin"), ["https://a.example"]);
}

#[tokio::test]
async fn a_token_for_the_objects_alone_moves_them_with_a_note() {
    let (cluster, s3) = start("s3-prefix-token").await;
    let [token, backup] = ["token", "backup"].map(|name| path(&cluster, name));
    run(&cluster, &["token", "create", "objects", "--rights", "write", "--prefix", "kept/", "-o", &token]).await;
    s3.call("PUT /kept").ok();

    let with_token = ["--peer", &cluster.peers[0].address, "--token-file", &token];
    for arguments in [["restore", BACKUP, "--prefix", "kept/"], ["backup", &backup, "--prefix", "kept/"]] {
        let output = henge(&[with_token, arguments].concat()).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        assert_contains(&output.stdout, &["4 keys"]);
        assert_contains(&output.stderr, &["left out", "since the token may not", "\".buckets/kept\""]);
    }
}
