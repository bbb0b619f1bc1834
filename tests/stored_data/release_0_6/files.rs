//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.6.0/README.md.

use super::{buckets, contents, serial};
use crate::harness::s3::{Credentials, S3};
use crate::harness::{Folder, Frontend, Peer, henge};
use crate::stored_data::release_0_4::databases;
use crate::stored_data::release_0_5::files::grants;
use crate::stored_data::release_files::{self, Release, back_up_offline, saved, unpack};

const RELEASE: Release = Release { version: "0.6.0", keys: contents::keys, grants, has_spread_chunks: true };
const FRONTENDS: [Frontend; 3] = [Frontend::Resp, Frontend::Serial, Frontend::S3];

async fn assert_frontends(peer: &Peer, credentials: &str) {
    databases::assert_all(peer.resp()).await;
    contents::assert_long_ttls(peer.resp()).await;
    serial::assert_all(peer.address_of(Frontend::Serial)).await;
    buckets::assert_all(&S3::of(peer, Credentials::parse(credentials)));
}

#[tokio::test]
async fn each_directory_opens_with_all_its_data() {
    release_files::assert_directories(&RELEASE).await;
}

#[tokio::test]
async fn each_token_file_keeps_its_grants_and_revocations() {
    release_files::assert_tokens(&RELEASE).await;
}

#[tokio::test]
async fn the_cluster_delivers_its_hints_and_serves_every_frontend() {
    let Some(cluster) = unpack(&RELEASE, "cluster").await else { return };
    let mut cluster = cluster.serving(&FRONTENDS);
    release_files::start(&mut cluster).await;

    let credentials = String::from_utf8(saved(&cluster.folder, "uploader.env")).unwrap();
    assert_frontends(&cluster.peers[3], &credentials).await;
    release_files::assert_running(&RELEASE, &cluster).await;
}

async fn assert_restores(folder: &Folder, backup: &str) {
    let mut peer = Peer::new(folder.path(), "restored");
    peer.serve(&FRONTENDS);
    release_files::assert_restores(&RELEASE, &mut peer, backup).await;

    let created = henge(&["--peer", &peer.address, "token", "create", "app", "--rights", "read", "--s3"]).await;
    assert_frontends(&peer, &created.stdout).await;
}

#[tokio::test]
async fn the_backup_is_restored() {
    assert_restores(&Folder::new("compat-0.6-backup"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    assert_restores(&cluster.folder, &back_up_offline(&cluster).await).await;
}
