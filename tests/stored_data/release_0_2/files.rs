//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.2.0/README.md.

use super::contents;
use crate::harness::{Folder, Peer};
use crate::stored_data::release_files::{self, Release, assert_restores, back_up_offline, unpack};

const RELEASE: Release = Release { version: "0.2.0", keys: contents::keys, grants: contents::grants, has_spread_chunks: false };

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
async fn the_backup_is_restored() {
    let folder = Folder::new("compat-0.2-backup");
    assert_restores(&RELEASE, &mut Peer::new(folder.path(), "restored"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    let backup = back_up_offline(&cluster).await;
    assert_restores(&RELEASE, &mut Peer::new(cluster.folder.path(), "restored"), &backup).await;
}
