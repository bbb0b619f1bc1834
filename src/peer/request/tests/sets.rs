//! Sets, whose members are added and removed independently, and setting the expiry of existing keys.

use super::*;
use crate::message::{Expire, FailureKind, Members};
use crate::vclock::{Path, element_name};

fn elements(key: &str, path: &str, add: &[&[u8]], remove: &[&[u8]]) -> Request {
    let all = |members: &[&[u8]]| members.iter().map(|member| Bytes::copy_from_slice(member)).collect();
    Request::from(Update::elements(bytes(key), path, all(add), all(remove)))
}

fn with_context(request: Request, context: &Bytes) -> Request {
    match request {
        Request::Write(update) => Request::Write(PlainWrite { context: context.clone(), ..update }),
        other => other,
    }
}

fn members(found: &Found) -> Vec<Bytes> {
    match &found.value {
        Some(Value::Set(members)) => members.iter().collect(),
        other => panic!("expected a set: {other:?}"),
    }
}

fn expire(cluster: &mut TestCluster, node: usize, key: &str, expiry_ms: u64) -> Reply {
    cluster.request(node, Request::from(Expire::of(bytes(key), expiry_ms)))
}

#[test]
fn members_are_arbitrary_bytes_added_and_removed_independently() {
    let mut cluster = TestCluster::new(3);
    let odd = [&b"a"[..], b"a.b", b"", b"\xff\x00", "\u{10FFFF}".as_bytes(), "größe".as_bytes()];
    written(cluster.request(0, elements("k", "", &odd, &[])));
    written(cluster.request(1, elements("k", "", &[b"a", b"new"], &[b"\xff\x00", b"not there"])));
    let found = cluster.found(2, "k");
    let mut expected: Vec<&[u8]> = odd.iter().copied().filter(|member| *member != b"\xff\x00").collect();
    expected.push(b"new");
    expected.sort_unstable_by_key(|member| element_name(member));
    assert_eq!(members(&found), expected);
    assert_eq!((found.dots.len(), found.conflicts.len()), (6, 0));
    let path = Path::ROOT.push(&element_name(b"a.b")).expect("a path");
    assert!(matches!(cluster.request(0, get("k", &path.to_text())), Reply::Found(_)), "a set member is read by its path");
    let path = Path::ROOT.push(&element_name(b"\xff\x00")).expect("a path");
    assert!(matches!(cluster.request(0, get("k", &path.to_text())), Reply::Missing(_)));
}

#[test]
fn empty_set_is_missing() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, elements("k", "", &[b"a", b"b"], &[])));
    written(cluster.request(1, elements("k", "", &[], &[b"a"])));
    written(cluster.request(2, elements("k", "", &[], &[b"b"])));
    assert!(matches!(cluster.get(0, "k"), Reply::Missing(_)));
    assert_eq!(cluster.peer(0).store().keys(), 0);
    assert_eq!(failed(cluster.request(0, elements("k", "", &[], &[]))).kind, FailureKind::BadRequest);
    assert_eq!(failed(cluster.request(0, elements("k", "", &[&[b'x'; 5_000]], &[]))).kind, FailureKind::BadRequest);
}

#[test]
fn member_added_and_removed_in_one_request_is_added() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, elements("k", "tags", &[b"a"], &[])));
    written(cluster.request(1, elements("k", "tags", &[b"a"], &[b"a"])));
    assert_eq!(cluster.found(0, "k").value, json(r#"{"tags":["a"]}"#));
    let Reply::Found(found) = cluster.request(2, get("k", "tags")) else { panic!("expected a value") };
    assert_eq!(found.value, Some(Value::Set(Members::new([b"a"]))));
}

#[test]
fn add_wins_over_a_concurrent_remove() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, elements("k", "", &[b"a", b"b"], &[])));
    let seen = cluster.found(0, "k").context;
    written(cluster.request(1, elements("k", "", &[b"a"], &[])));
    written(cluster.request(2, with_context(elements("k", "", &[], &[b"a", b"b"]), &seen)));
    assert_eq!(members(&cluster.found(0, "k")), [bytes("a")]);
    written(cluster.request(2, elements("k", "", &[], &[b"a"])));
    assert!(matches!(cluster.get(1, "k"), Reply::Missing(_)), "a delete without a context removes the owners' versions");
}

#[test]
fn expiry_can_be_set_and_cleared_and_preserves_timestamps() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"a":1,"b":{"c":[1]}}"#, &NONE);
    cluster.wait(1_000);
    let expiry_ms = cluster.now.wall_ms + 10_000;
    let receipt = written(expire(&mut cluster, 1, "k", expiry_ms));
    assert_eq!((receipt.dots.len(), receipt.covered.len()), (1, 0), "it writes only a deadline");
    let found = cluster.found(2, "k");
    assert_eq!((found.value, found.expiry_ms), (json(r#"{"a":1,"b":{"c":[1]}}"#), expiry_ms));
    // Setting an expiry keeps the versions' timestamps, so values written after the original still sort later.
    let owner = cluster.owners("k")[0];
    let partition = cluster.peer(owner).env.cluster.partition_of(b"k");
    let entry = cluster.machines[owner]
        .peer
        .as_mut()
        .expect("the peer is up")
        .replica
        .store_mut()
        .read(partition, b"k")
        .expect("the read succeeds")
        .0;
    assert!(
        entry
            .live()
            .iter()
            .all(|version| receipt.dots.contains(&version.dot) || version.time.wall_ms() + 1_000 <= cluster.now.wall_ms)
    );
    let Request::Write(patch) = set("k", "a", "2", &NONE) else { unreachable!() };
    written(cluster.request(0, Request::Write(PlainWrite { expiry: crate::message::WriteExpiry::Clear, ..patch })));
    let found = cluster.found(2, "k");
    assert_eq!(found.expiry_ms, expiry_ms, "the earliest expiry of any leaf");
    cluster.wait(10_000);
    assert_eq!(cluster.found(2, "k").value, json(r#"{"a":2}"#));
    let again = cluster.now.wall_ms + 10_000;
    written(expire(&mut cluster, 0, "k", again));
    written(expire(&mut cluster, 1, "k", 0));
    cluster.wait(10_000);
    let found = cluster.found(2, "k");
    assert_eq!((found.value, found.expiry_ms), (json(r#"{"a":2}"#), 0));
}

#[test]
fn expire_reports_a_missing_key_and_a_past_time_hides_the_key() {
    let mut cluster = TestCluster::new(3);
    let expiry_ms = cluster.now.wall_ms + 10_000;
    assert!(matches!(expire(&mut cluster, 0, "k", expiry_ms), Reply::Missing(_)));
    assert!(matches!(expire(&mut cluster, 0, "k", 0), Reply::Missing(_)));
    written(cluster.request(0, elements("k", "", &[b"a", b"b"], &[])));
    written(expire(&mut cluster, 1, "k", expiry_ms));
    assert_eq!(cluster.found(2, "k").expiry_ms, expiry_ms);
    written(expire(&mut cluster, 1, "k", 1));
    assert!(matches!(cluster.get(2, "k"), Reply::Missing(_)));
    assert!(matches!(expire(&mut cluster, 0, "k", 0), Reply::Missing(_)), "the value is not resurrected");
    let far = cluster.now.wall_ms + crate::limits::TTL_MS_MAX + 1_000;
    assert_eq!(failed(expire(&mut cluster, 0, "k", far)).kind, FailureKind::BadRequest);
}

#[test]
fn expire_at_a_stale_owner_sees_acknowledged_writes() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    cluster.put(owners[0], "k", "1", &NONE);
    let lagging = owners[2];
    cluster.filter = Box::new(move |to, message| !message.is_write() || to != lagging);
    cluster.put(owners[0], "k", "2", &NONE);
    cluster.filter = Box::new(|_, _| true);
    let expiry_ms = cluster.now.wall_ms + 10_000;
    written(expire(&mut cluster, lagging, "k", expiry_ms));
    let found = cluster.found(owners[1], "k");
    assert_eq!((found.value, found.expiry_ms, found.conflicts.len()), (json("2"), expiry_ms, 0));
}

#[test]
fn retried_expire_is_applied_once() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let expiry_ms = cluster.now.wall_ms + 10_000;
    let attempt_with =
        |first| Request::from(Expire { retry: Some(Retry { session: 3, number: 1, first }), ..Expire::of(bytes("k"), expiry_ms) });
    let first = written(cluster.request(0, attempt_with(None)));
    let again = written(cluster.request(0, attempt_with(Some(first.coordinator))));
    assert_eq!(first.dots, again.dots);
    assert_eq!(cluster.found(1, "k").expiry_ms, expiry_ms);
}

#[test]
fn members_under_a_long_path_are_refused_before_their_paths_are_built() {
    let members = (0..5_000).map(|number| bytes(&number.to_string())).collect();
    let update = Update::elements(bytes("k"), &"p".repeat(4_000), members, Vec::new());
    let failure = failed(TestCluster::new(3).request(0, Request::from(update)));
    assert!(failure.message.contains("paths of the document"), "{failure:?}");
}
