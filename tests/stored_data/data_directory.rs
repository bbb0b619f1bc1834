//! Opens data directories written by the release. tests/fixtures/format-1/README.md describes them.

use super::release_files::{await_hint_delivery, pending_hints, settle, unpack_fixture};
use crate::harness::{Cluster, Peer, bytes, conflict, connect, get, henge, put, read, until, value};
use henge::client::Options;
use henge::message::{Found, Get, Members, Put, Quorum, RingTable, Typed, Value};
use henge::unstable::client::Connection;
use henge::unstable::message::{Reply, Request};
use henge::unstable::ring::partition_of;
use serde_json::{Value as Json, json};

const YEAR_2100_MS: u64 = 4_102_444_800_000;
/// Index of the peer that missed the stages `hinted` and `log`.
const HINT_TARGET: usize = 3;

async fn unpack(name: &str) -> Option<Cluster> {
    unpack_fixture("format-1", 4, name).await
}

/// The release's own `henge check` report on a directory.
fn released_report(peer: &Peer) -> Json {
    serde_json::from_slice(&std::fs::read(peer.dir.with_extension("json")).unwrap()).unwrap()
}

/// Reads one peer's own copy of the data (R = 1).
struct Replica {
    connection: Connection,
    ring: RingTable,
}

impl Replica {
    async fn open(peer: &Peer) -> Replica {
        let mut connection = Connection::open(&peer.address, &Options::default()).await.unwrap();
        let Ok(Reply::Ring(ring)) = connection.request(&Request::Ring).await else { panic!("{} has no ring", peer.name) };
        Replica { connection, ring }
    }

    fn owns(&self, key: &str) -> bool {
        let owners = &self.ring.owners[usize::from(partition_of(key.as_bytes(), 4).0)];
        owners.iter().any(|owner| self.ring.members[usize::from(*owner)].member == self.connection.attempt().member)
    }

    fn groups(&self) -> Vec<String> {
        (0..8).map(|number| format!("{{{number}}}")).filter(|group| self.owns(group)).collect()
    }

    async fn get(&mut self, key: &str) -> Option<Found> {
        match self.connection.request(&Request::from(Get { r: Quorum::Exactly(1), ..get(key) })).await {
            Ok(Reply::Found(found)) => Some(found),
            Ok(Reply::Missing(_)) => None,
            other => panic!("{key}: {other:?}"),
        }
    }

    /// Asserts that the key has exactly this value, and returns its expiry time.
    async fn assert_value(&mut self, key: &str, expected: Value) -> u64 {
        let found = self.get(key).await.expect(key);
        assert_eq!((found.value, found.conflicts), (Some(expected), Vec::new()), "{key}");
        found.expiry_ms
    }

    async fn assert_stage(&mut self, group: &str, stage: &str) {
        let key = |name: &str| format!("{group}{stage}:{name}");
        for (name, expected, expiry_ms) in [
            ("bytes", Value::Bytes((0..=255).collect()), 0),
            ("typed", Value::Typed(Typed::new("image/png", b"\x89PNG").unwrap()), 0),
            ("counter", Value::Counter("42".into()), YEAR_2100_MS),
            ("set", Value::Set(Members::new([&b"kept"[..], b"\xff\0"])), 0),
        ] {
            assert_eq!(self.assert_value(&key(name), expected).await, expiry_ms, "{}", key(name));
        }
        assert!(self.assert_value(&key("ttl"), Value::Bytes("session".into())).await > YEAR_2100_MS);
        let document = json!({ "name": "Zoë", "tags": ["a", 1, null], "home": { "city": "Oslo" }, "empty": {} });
        assert_eq!(value(&self.get(&key("document")).await.expect("a document")), document);
        assert_eq!(conflict(&self.get(&key("siblings")).await.expect("siblings"), ""), ["left", "right"]);
        assert_eq!(self.get(&key("deleted")).await, None);
    }

    async fn assert_up_to_date(&mut self, group: &str) {
        for stage in ["base", "hinted", "log"] {
            self.assert_stage(group, stage).await;
        }
        self.assert_value(&format!("{group}overwritten-later"), Value::Bytes("new".into())).await;
        assert_eq!(self.get(&format!("{group}deleted-later")).await, None);
    }
}

/// Each peer runs alone, so that repair cannot hide a loss.
#[tokio::test]
async fn each_released_directory_opens_with_all_its_data() {
    let Some(mut cluster) = unpack("compat-open").await else { return };
    for (index, peer) in cluster.peers.iter_mut().enumerate() {
        let released = released_report(peer);
        let checked = henge(&["--json", "check", &peer.dir.display().to_string()]).await;
        assert_eq!(checked.code, Some(0), "{checked:?}");
        let report: Json = serde_json::from_str(&checked.stdout).unwrap();
        assert_eq!(released["has_images"], true);
        for (field, expected) in released.as_object().unwrap() {
            assert_eq!(&report["holds"][field], expected, "{field} of {}", peer.name);
        }

        peer.start().await;
        let status = peer.status().await.expect("a status").member;
        assert_eq!((Some(status.keys), status.incomplete_partitions), (released["keys"].as_u64(), 0));
        assert_eq!(pending_hints(peer).await, released["hints"]);
        let mut replica = Replica::open(peer).await;
        assert!(!replica.groups().is_empty());
        for group in replica.groups() {
            if index == HINT_TARGET {
                replica.assert_stage(&group, "base").await;
                replica.assert_value(&format!("{group}deleted-later"), Value::Bytes("old".into())).await;
            } else {
                replica.assert_up_to_date(&group).await;
            }
        }
        for number in 0..160 {
            let key = format!("filler:{number:03}:{}", "x".repeat(3_000));
            if replica.owns(&key) {
                replica.assert_value(&key, Value::Bytes(number.to_string().into())).await;
            }
        }
        assert!(peer.stop().await.success());
    }
}

#[tokio::test]
async fn released_hints_are_delivered_and_released_contexts_are_accepted() {
    let Some(mut cluster) = unpack("compat-hints").await else { return };
    let (fallbacks, [target]) = cluster.peers.split_at_mut(HINT_TARGET) else { panic!("four peers") };
    target.start().await;
    let mut replica = Replica::open(target).await;
    for (index, fallback) in fallbacks.iter_mut().enumerate() {
        fallback.arguments = vec!["--seeds".into(), target.address.clone()];
        fallback.start().await;
        await_hint_delivery(fallback).await;
        if index == 0 {
            // No other owner of these groups is running yet, so their data came from hints and not from anti-entropy.
            let source = Replica::open(fallback).await;
            let hinted: Vec<String> = replica.groups().into_iter().filter(|group| !source.owns(group)).collect();
            assert!(!hinted.is_empty());
            for group in hinted {
                replica.assert_up_to_date(&group).await;
            }
        }
    }
    for group in replica.groups() {
        replica.assert_up_to_date(&group).await;
    }

    cluster.linked().await;
    settle(&cluster).await;
    let client = connect(&cluster.addresses()).await;
    let context = std::fs::read(cluster.folder.path().join("siblings.context")).unwrap().into();
    client.put(Put { context, ..put("{0}base:siblings", bytes(b"merged")) }).await.unwrap();
    assert_eq!(read(&client, "{0}base:siblings").await.value, Some(Value::Bytes("merged".into())));
    client.increment("{0}log:counter".into(), "", 1).await.unwrap();
    assert_eq!(read(&client, "{0}log:counter").await.value, Some(Value::Counter("43".into())));
    cluster.check_events();
}

#[tokio::test]
async fn a_peer_without_links_or_clients_writes_a_checkpoint_over_the_released_one() {
    let Some(mut cluster) = unpack("compat-checkpoint").await else { return };
    let peer = &mut cluster.peers[0];
    let manifest = peer.dir.join("checkpoint/MANIFEST.1");
    let released = std::fs::read(&manifest).unwrap();
    peer.arguments = vec!["--unload-after".into(), "1".into()];
    peer.launch();
    until("a new checkpoint", async || std::fs::read(&manifest).ok().filter(|current| *current != released)).await;
    peer.kill().await;
    peer.start().await;
    assert_eq!(pending_hints(peer).await, released_report(peer)["hints"]);
    let mut replica = Replica::open(peer).await;
    for group in replica.groups() {
        replica.assert_up_to_date(&group).await;
    }
}
