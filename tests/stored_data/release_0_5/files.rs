//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.5.0/README.md.

use super::serial;
use crate::harness::s3::{Credentials, S3};
use crate::harness::{Folder, Frontend, Peer, assert_contains, henge};
use crate::stored_data::release_0_4::{buckets, contents, databases};
use crate::stored_data::release_files::{self, Release, back_up_offline, saved, unpack};
use henge::auth::{Grant, Rights};

const RELEASE: Release = Release { version: "0.5.0", keys: contents::keys, grants, has_spread_chunks: true };
const FRONTENDS: [Frontend; 3] = [Frontend::Resp, Frontend::Serial, Frontend::S3];

/// The live tokens, by name.
pub fn grants() -> Vec<(&'static str, Grant)> {
    let mut grants = contents::grants();
    grants.push(("with-expiry", Grant::of(Rights::Read)));
    grants.sort_by_key(|(name, _)| *name);
    grants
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

    databases::assert_all(peer.resp()).await;
    serial::assert_all(peer.address_of(Frontend::Serial)).await;
    buckets::assert_all(&S3::of(peer, Credentials::parse(&text_of("uploader.env"))));

    let reader = henge::connect(&peer.address).token(text_of("with-expiry.token")).await.unwrap();
    assert_eq!(reader.get("{0}base:database").await.unwrap().unwrap(), "0");

    // The release could read neither function libraries nor the TTLs of fields, and the cluster has not been upgraded.
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
    let backup = format!("{fixtures}/backup-5/backup.henge");
    let snapshot = format!("{fixtures}/rdb/valkey-9.1-unsupported.rdb");
    for command in [&["restore", &backup][..], &["load", &snapshot, "--serial"]] {
        let refused = henge(&[&["--peer", &peer.address], command].concat()).await;
        assert_contains(&refused.stderr, &["henge cluster upgrade"]);
        assert!(
            refused.code == Some(4) && !refused.stdout.contains("acknowledged") && !refused.stdout.contains("created"),
            "{refused:?}"
        );
    }
    cluster.check_events();
}

async fn assert_restores(folder: &Folder, backup: &str) {
    let mut peer = Peer::new(folder.path(), "restored");
    peer.serve(&FRONTENDS);
    release_files::assert_restores(&RELEASE, &mut peer, backup).await;
    databases::assert_all(peer.resp()).await;
    serial::assert_all(peer.address_of(Frontend::Serial)).await;

    let created = henge(&["--peer", &peer.address, "token", "create", "app", "--rights", "read", "--s3"]).await;
    buckets::assert_all(&S3::of(&peer, Credentials::parse(&created.stdout)));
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
