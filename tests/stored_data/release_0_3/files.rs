//! Opens the data directories, the backup and the tokens that the release wrote. See tests/fixtures/release-0.3.0/README.md.

use super::buckets::{self, PART_BYTES};
use super::contents;
use crate::harness::s3::{Credentials, Request, S3, completion, pattern};
use crate::harness::{Cluster, Folder, Peer, TIMEOUT, get, henge, tools};
use crate::stored_data::release_0_2::contents::{GROUPS, YEAR_2100_MS, large_hash};
use crate::stored_data::release_files::{self, HINT_TARGET, Release, back_up_offline, saved, unpack};
use henge::client::Options;
use henge::message::{Get, KeyOperation, Quorum, Value};
use henge::unstable::client::Connection;
use henge::unstable::message::Reply;
use henge::unstable::ring::partition_of;
use serde_json::Value as Json;
use std::time::{Duration, UNIX_EPOCH};

const RELEASE: Release = Release { version: "0.3.0", keys: contents::keys, grants: contents::grants, has_spread_chunks: false };
/// The dynamic linker expands `$LIB`.
const PRELOAD_FAKETIME: &str = "LD_PRELOAD=/usr/$LIB/faketime/libfaketime.so.1";

async fn unpack_with_s3(name: &str) -> Option<Cluster> {
    let mut cluster = unpack(&RELEASE, name).await?;
    for peer in &mut cluster.peers {
        *peer = S3::peer(&cluster.folder, &peer.name, &[]);
    }
    Some(cluster)
}

fn credentials(cluster: &Cluster, name: &str) -> Credentials {
    Credentials::parse(&String::from_utf8(saved(&cluster.folder, &format!("{name}.env"))).unwrap())
}

#[tokio::test]
async fn each_directory_opens_with_all_its_data() {
    release_files::assert_directories(&RELEASE).await;
}

/// Only a fallback node and its target run, so repair cannot make up for a hint.
#[tokio::test]
async fn hints_are_delivered_with_their_deltas_to_an_owner_under_the_changed_n() {
    let Some(mut cluster) = unpack(&RELEASE, "hints").await else { return };
    let has_hints = |peer: &&Peer| {
        let holds: Json = serde_json::from_slice(&saved(&cluster.folder, &format!("{}.json", peer.name))).unwrap();
        holds["hints"] != 0
    };
    let fallback = cluster.peers.iter().find(has_hints).unwrap().name.clone();
    cluster.peers.retain(|peer| peer.name == fallback || peer.name == HINT_TARGET);
    release_files::link(&mut cluster).await;
    release_files::await_hint_delivery(&cluster.peers[0]).await;

    let mut target = Connection::open(&cluster.peers[1].address, &Options::default()).await.unwrap();
    let Ok(Reply::Ring(ring)) = target.request(&henge::unstable::message::Request::Ring).await else { panic!("expected a ring") };
    assert!(ring.owners.iter().all(|owners| owners.len() == 3));

    let fallback = ring.members.iter().position(|member| member.name == fallback).unwrap() as u16;
    let is_hinted = |group: &&str| !ring.owners[usize::from(partition_of(group.as_bytes(), 4).0)].contains(&fallback);
    let key = format!("{}log:patched", GROUPS.into_iter().find(is_hinted).unwrap());
    let reply = target.request(&henge::unstable::message::Request::from(Get { r: Quorum::Exactly(1), ..get(&key) })).await;
    let Ok(Reply::Found(found)) = reply else { panic!("{key}: {reply:?}") };
    large_hash(true).assert(&key, Some(found));
}

#[tokio::test]
async fn the_cluster_delivers_its_hints_and_accepts_its_contexts_and_etags() {
    release_files::assert_cluster(&RELEASE).await;
}

#[tokio::test]
async fn the_counters_continue_with_their_expiries() {
    let Some(mut cluster) = unpack(&RELEASE, "counters").await else { return };
    release_files::start(&mut cluster).await;
    let db = henge::connect(cluster.addresses().join(",")).timeout(TIMEOUT).await.unwrap();

    let counters = [
        ("expired", "1", 0),
        ("restarted", "4", 0),
        ("second-window", "5", YEAR_2100_MS),
        ("extended", "124", YEAR_2100_MS),
        ("persisted", "124", 0),
    ];
    for (name, total, expiry_ms) in counters {
        let key = format!("{{0}}base:counter-{name}");
        db.increment(&key, 1).await.unwrap();

        let mut outcome = db.transact([KeyOperation::new(key).returning_value()]).await.unwrap();
        let found = outcome.results.remove(0).previous.expect(name);
        assert_eq!((found.value, found.expiry_ms), (Some(Value::Counter(total.into())), expiry_ms), "{name}");
    }
}

#[tokio::test]
async fn each_token_file_keeps_its_grants_and_revocations() {
    release_files::assert_tokens(&RELEASE).await;
}

#[tokio::test]
async fn the_cluster_serves_its_buckets_to_its_credentials() {
    let Some(mut cluster) = unpack_with_s3("buckets").await else { return };
    release_files::start(&mut cluster).await;
    buckets::assert_all(&S3::of(&cluster.peers[3], credentials(&cluster, "uploader")));

    for peer in &cluster.peers {
        let viewer = S3::of(peer, credentials(&cluster, "viewer"));
        assert_eq!(viewer.call("GET /base/large").outcome(), "200");
        assert_eq!(viewer.call("GET /log/large").outcome(), "403 AccessDenied");
        assert_eq!(viewer.call("DELETE /base/large").outcome(), "403 AccessDenied");

        let withdrawn = S3::of(peer, credentials(&cluster, "withdrawn"));
        assert_eq!(withdrawn.call("GET /base/large").outcome(), "403 InvalidAccessKeyId");
    }
    cluster.check_events();
}

#[tokio::test]
async fn the_unfinished_upload_is_continued_and_completed() {
    if !tools::available("env", &[PRELOAD_FAKETIME, "FAKETIME=@2000-06-01 00:00:00", "sh", "-c", "date +%Y | grep 2000"]) {
        return;
    }
    let Some(mut cluster) = unpack_with_s3("upload").await else { return };
    let upload: Json = serde_json::from_slice(&saved(&cluster.folder, "upload.json")).unwrap();

    // The upload has expired since, so the peers resume shortly after they were stopped.
    let time = UNIX_EPOCH + Duration::from_millis(upload["time_ms"].as_u64().unwrap() + 20_000);
    let offset = format!("FAKETIME=-{}", time.elapsed().unwrap().as_secs());
    for peer in &mut cluster.peers {
        peer.wrapper = ["env", PRELOAD_FAKETIME, &offset, "FAKETIME_DONT_FAKE_MONOTONIC=1"].map(String::from).into();
    }
    release_files::start(&mut cluster).await;
    let s3 = S3::of(&cluster.peers[3], credentials(&cluster, "uploader"));
    let send = |request| s3.send(Request { time, ..request }).ok();

    let id = upload["id"].as_str().unwrap();
    let target = format!("/base/unfinished?uploadId={id}");
    let mut etags: Vec<&str> = upload["parts"].as_array().unwrap().iter().map(|part| part["ETag"].as_str().unwrap()).collect();
    assert_eq!(send(Request::new("GET /base?uploads=")).fields("UploadId"), [id]);
    assert_eq!(send(Request::new(&format!("GET {target}"))).fields("ETag"), etags);

    let last = send(Request::new(&format!("PUT {target}&partNumber=3")).body("end"));
    etags.push(&last.headers["etag"]);
    let element = |(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    let parts: Vec<String> = (1..).zip(etags).map(element).collect();
    send(completion(&target, &parts));

    let object = send(Request::new("GET /base/unfinished"));
    assert!(object.body == [pattern(PART_BYTES, 0).repeat(2), b"end".into()].concat());
    buckets::assert_metadata(&object);
}

async fn assert_restores(folder: &Folder, backup: &str) {
    let mut peer = S3::peer(folder, "restored", &[]);
    release_files::assert_restores(&RELEASE, &mut peer, backup).await;

    let created = henge(&["--peer", &peer.address, "token", "create", "app", "--rights", "read", "--s3"]).await;
    buckets::assert_all(&S3::of(&peer, Credentials::parse(&created.stdout)));
}

#[tokio::test]
async fn the_backup_is_restored() {
    assert_restores(&Folder::new("compat-0.3-backup"), &RELEASE.file("backup.henge")).await;
}

#[tokio::test]
async fn the_directories_are_backed_up_offline() {
    let Some(cluster) = unpack(&RELEASE, "offline").await else { return };
    assert_restores(&cluster.folder, &back_up_offline(&cluster).await).await;
}
