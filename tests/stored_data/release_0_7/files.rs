//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.7.0/README.md.

use super::feed::{EXPIRED_KEY, PREFIX};
use crate::harness::Folder;
use crate::stored_data::release_0_2::contents::{Expected, GROUPS, bytes};
use crate::stored_data::release_0_5::files::grants;
use crate::stored_data::release_0_6::contents;
use crate::stored_data::release_0_6::files::{assert_cluster, assert_restores};
use crate::stored_data::release_files::{self, Release, back_up_offline, unpack};

pub const RELEASE: Release = Release { version: "0.7.0", keys, grants, has_spread_chunks: true };

fn keys(stages: &[&str]) -> Vec<(String, Expected)> {
    let mut keys = contents::keys(stages);
    keys.extend(GROUPS.map(|group| (format!("{PREFIX}{group}"), bytes("old"))));
    keys.push((EXPIRED_KEY.into(), Expected::Absent));
    keys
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
    assert_cluster(&RELEASE).await;
}

#[tokio::test]
async fn the_backup_is_restored() {
    assert_restores(&RELEASE, &Folder::new("compat-0.7-backup"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    assert_restores(&RELEASE, &cluster.folder, &back_up_offline(&cluster).await).await;
}
