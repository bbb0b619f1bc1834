//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.4.0/README.md.

use super::{buckets, contents, databases};
use crate::harness::s3::{Credentials, S3};
use crate::harness::{Folder, Frontend, Peer, henge};
use crate::resp_client::Redis;
use crate::stored_data::release_files::{self, Release, back_up_offline, saved, unpack};

const RELEASE: Release = Release { version: "0.4.0", keys: contents::keys, grants: contents::grants, has_spread_chunks: true };
const FRONTENDS: [Frontend; 2] = [Frontend::Resp, Frontend::S3];

#[tokio::test]
async fn each_directory_opens_with_all_its_data() {
    release_files::assert_directories(&RELEASE).await;
}

#[tokio::test]
async fn the_cluster_delivers_its_hints_and_accepts_its_contexts_and_etags() {
    release_files::assert_cluster(&RELEASE).await;
}

#[tokio::test]
async fn each_token_file_keeps_its_grants_and_revocations() {
    release_files::assert_tokens(&RELEASE).await;
}

#[tokio::test]
async fn the_cluster_serves_its_databases_and_buckets_to_its_credentials() {
    let Some(cluster) = unpack(&RELEASE, "frontends").await else { return };
    let mut cluster = cluster.serving(&FRONTENDS);
    release_files::start(&mut cluster).await;
    let text_of = |name: &str| String::from_utf8(saved(&cluster.folder, name)).unwrap();
    let peer = &cluster.peers[3];

    databases::assert_all(peer.resp()).await;
    buckets::assert_all(&S3::of(peer, Credentials::parse(&text_of("uploader.env"))));

    let mut worker = Redis::connect(peer.resp()).await;
    assert_eq!(worker.call_args(&["AUTH", text_of("worker.token").trim()]).await, "+OK");
    assert!(worker.call("GET {0}base:database").await.starts_with("-NOPERM"));
    assert_eq!(worker.call("SELECT 1").await, "+OK");
    assert_eq!(worker.call("GET {0}base:database").await, "1");
    cluster.check_events();
}

async fn assert_restores(folder: &Folder, backup: &str) {
    let mut peer = Peer::new(folder.path(), "restored");
    peer.serve(&FRONTENDS);
    release_files::assert_restores(&RELEASE, &mut peer, backup).await;
    databases::assert_all(peer.resp()).await;

    let created = henge(&["--peer", &peer.address, "token", "create", "app", "--rights", "read", "--s3"]).await;
    buckets::assert_all(&S3::of(&peer, Credentials::parse(&created.stdout)));
}

#[tokio::test]
async fn the_backup_is_restored() {
    assert_restores(&Folder::new("compat-0.4-backup"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    assert_restores(&cluster.folder, &back_up_offline(&cluster).await).await;
}
