//! The space that multipart uploads take, and give back.

use crate::harness::s3::{Request, S3, completion, pattern};
use crate::harness::{Cluster, Frontend, henge, until};
use serde_json::Value;

const PART_BYTES: usize = 5 << 20;

/// Waits until the only peer's objects take this many MiB: those that are stored, and those of uploads. None may be pending.
pub(super) async fn wait_for_usage(cluster: &Cluster, expected: [u64; 2]) {
    until(&format!("a usage of {expected:?} MiB"), async || {
        let status: Value =
            serde_json::from_str(&henge(&["--peer", &cluster.peers[0].address, "status", "--json"]).await.stdout).ok()?;
        let mib = |field: &str| status["objects"][field].as_u64().unwrap() >> 20;
        (([mib("stored_bytes"), mib("uploading_bytes")], mib("pending_bytes")) == (expected, 0)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn completion_copies_nothing_and_frees_the_unused_parts() {
    let cluster = Cluster::new("s3-parts", 1).serving(&[Frontend::S3]).flags(&["--object-lease", "1s"]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    s3.call("PUT /bucket").ok();
    let upload = s3.begin_upload("/bucket/key", &[]);
    let [replaced, first, _unlisted] =
        [(1, 1), (1, 2), (2, 3)].map(|(number, seed)| s3.upload_part(&upload, number, &pattern(PART_BYTES, seed)));
    let last = s3.upload_part(&upload, 10_000, b"end");
    wait_for_usage(&cluster, [0, 15]).await;
    assert_eq!(s3.send(completion(&upload, &[replaced, last.clone()])).outcome(), "400 InvalidPart");

    let (request, log_bytes) =
        (completion(&upload, &[first, last]), async || cluster.peers[0].status().await.unwrap().member.log_bytes);
    let before = log_bytes().await;
    let etag = s3.send(request.clone()).ok().fields("ETag");
    assert!(log_bytes().await < before + PART_BYTES as u64);
    assert_eq!(s3.send(request).fields("ETag"), etag, "a repeated completion succeeds");
    wait_for_usage(&cluster, [5, 0]).await;

    // New metadata keeps the chunks.
    let copy =
        Request::new("PUT /bucket/key").header("x-amz-copy-source", "bucket/key").header("x-amz-metadata-directive", "REPLACE");
    assert_eq!(s3.send(copy).fields("ETag"), etag);
    assert!(s3.call("GET /bucket/key").body == [&pattern(PART_BYTES, 2)[..], b"end"].concat());
    s3.call("DELETE /bucket/key").ok();
    wait_for_usage(&cluster, [0, 0]).await;
}

#[tokio::test]
async fn the_space_of_aborted_and_abandoned_uploads_comes_back() {
    let mut cluster = Cluster::new("s3-abandoned", 1).serving(&[Frontend::S3]).flags(&["--object-lease", "1s"]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    s3.call("PUT /bucket").ok();
    let [aborted, abandoned] = ["/bucket/a", "/bucket/b"].map(|path| s3.begin_upload(path, &[]));
    let parts = [&aborted, &abandoned].map(|upload| s3.upload_part(upload, 1, &pattern(PART_BYTES, 0)));
    wait_for_usage(&cluster, [0, 10]).await;
    s3.call(&format!("DELETE {aborted}")).ok();
    wait_for_usage(&cluster, [0, 5]).await;
    assert_eq!(s3.call("GET /bucket?uploads=").fields("Key"), ["b"]);

    // A shorter lifetime also applies to the uploads in progress.
    cluster.peers[0].stop().await;
    cluster.peers[0].arguments.extend(["--s3-upload-lifetime".into(), "2s".into()]);
    cluster.peers[0].start().await;
    until("the expiry", async || (s3.call(&format!("GET {abandoned}")).outcome() == "404 NoSuchUpload").then_some(())).await;
    wait_for_usage(&cluster, [0, 0]).await;
    assert_eq!(s3.call("GET /bucket?uploads=").ok().fields("Key"), [""; 0]);
    assert_eq!(s3.send(completion(&abandoned, &parts[1..])).outcome(), "404 NoSuchUpload");
}
