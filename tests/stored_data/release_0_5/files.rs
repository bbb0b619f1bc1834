//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.5.0/README.md.

use super::serial;
use crate::harness::s3::{Credentials, S3};
use crate::harness::{Folder, Frontend, Peer, henge};
use crate::stored_data::release_0_4::{buckets, contents, databases};
use crate::stored_data::release_files::{self, Release, back_up_offline, saved, unpack};
use henge::unstable::auth::{Grant, Rights};

pub const RELEASE: Release = Release { version: "0.5.0", keys: contents::keys, grants, has_spread_chunks: true };
pub const FRONTENDS: [Frontend; 3] = [Frontend::Resp, Frontend::Serial, Frontend::S3];

/// The live tokens, by name.
pub fn grants() -> Vec<(&'static str, Grant)> {
    let mut grants = contents::grants();
    grants.push(("with-expiry", Grant::of(Rights::Read)));
    grants.sort_by_key(|(name, _)| *name);
    grants
}

/// Checks the databases of both Redis ports, and the buckets with these S3 credentials.
pub async fn assert_frontends(peer: &Peer, credentials: &str) {
    databases::assert_all(peer.resp()).await;
    serial::assert_all(peer.address_of(Frontend::Serial)).await;
    buckets::assert_all(&S3::of(peer, Credentials::parse(credentials)));
}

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

    assert_frontends(peer, &text_of("uploader.env")).await;

    let reader = henge::connect(&peer.address).token(text_of("with-expiry.token")).await.unwrap();
    assert_eq!(reader.get("{0}base:database").await.unwrap().unwrap(), "0");
    cluster.check_events();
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
    assert_restores(&Folder::new("compat-0.5-backup"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    assert_restores(&cluster.folder, &back_up_offline(&cluster).await).await;
}
