//! Batched event handling.

use super::*;
use crate::limits::STALE_MS;
use crate::message::DotReport;
use crate::peer::NodeIdentity;

#[test]
fn write_sees_earlier_writes_of_the_same_batch() {
    let mut cluster = TestCluster::new(3);
    let owner = cluster.owners("k")[0];
    cluster.sent_log = Some(Vec::new());
    let ids =
        submit_batch(&mut cluster, owner, [put("k", "1", &NONE), put("other", "0", &NONE), put("k", "2", &NONE), get("k", "")]);
    let [first, _, second, found] = ids.map(|id| cluster.replies.remove(&id).expect("the response is immediate"));
    assert_eq!(written(second).covered, written(first).dots);
    assert!(matches!(found, Reply::Found(Found { value, conflicts, .. }) if value == json("2") && conflicts.is_empty()));
    let is_second_round =
        |(_, message): &(usize, PeerMessage)| message.applies().iter().any(|apply| apply.report == DotReport::Nothing);
    assert!(!cluster.take_sent().iter().any(is_second_round), "no second round was needed");
}

#[test]
fn whole_batch_is_dropped_after_a_very_long_pause() {
    let mut cluster = TestCluster::new(3);
    let owner = cluster.owners("k")[0];
    // Start an operation whose timer will be long overdue.
    cluster.filter = Box::new(|_, _| false);
    cluster.begin(owner, put("k", "0", &NONE));
    cluster.filter = Box::new(|_, _| true);
    let ms = STALE_MS + 60_000;
    cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + ms, wall_ms: cluster.now.wall_ms + ms };
    // The other peers were paused too. Let them detect it first.
    (0..3).filter(|node| *node != owner).for_each(|node| cluster.step(node, Event::Wake));
    let dropped = submit_batch(&mut cluster, owner, [put("k", "1", &NONE), put("k", "2", &NONE)]);
    let accepted = submit_batch(&mut cluster, owner, [put("k", "3", &NONE)]);
    assert!(dropped.iter().all(|id| !cluster.replies.contains_key(id)));
    assert!(matches!(cluster.replies.get(&accepted[0]), Some(Reply::Written(_))));
}

#[test]
fn replica_choice_is_shared_within_a_batch_and_varies_between_batches() {
    let mut cluster = TestCluster::new(3);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    keys.iter().for_each(|key| drop(cluster.put(0, key, "1", &NONE)));
    let mut queried = [0; 3];
    for _ in 0..32 {
        cluster.sent_log = Some(Vec::new());
        let ids = submit_batch(&mut cluster, 0, keys.map(|key| get(key, "")));
        assert!(ids.iter().all(|id| matches!(cluster.replies.get(id), Some(Reply::Found(_)))));
        let sent = cluster.take_sent();
        let fetches = sent.iter().filter(|(_, message)| matches!(message, PeerMessage::Fetch(_)));
        let to: Vec<usize> = fetches.map(|(to, _)| *to).collect();
        assert_eq!(to, [to[0]; 8]);
        queried[to[0]] += 1;
    }
    assert!(queried[1] >= 4 && queried[2] >= 4, "{queried:?}");
}

/// A put of raw bytes that requests no context.
fn put_bytes(key: &str, value: &str) -> Request {
    let Request::Write(base) = put(key, value, &NONE) else { unreachable!() };
    Request::Write(PlainWrite { change: crate::message::Change::Put(Body::Bytes(bytes(value))), wants_context: false, ..base })
}

#[test]
fn writes_of_a_batch_share_one_message_and_one_ack() {
    let mut cluster = TestCluster::new(3);
    cluster.sent_log = Some(Vec::new());
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Writes(_)));
    submit_batch(&mut cluster, 0, ["a", "b", "c"].map(|key| put_bytes(key, "1")));
    let coordinator = cluster.peer(0).identity();
    let (from, start) = (coordinator.member, coordinator.generation);
    let mut sent = cluster.take_sent();
    sent.retain(|(_, message)| message.is_write());
    assert_eq!(sent.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [1, 2]);
    let event = received(from, start, sent[0].1.clone());
    assert_eq!(event.parts(), 3);
    let (now, mut outbox) = (cluster.now, Vec::new());
    let replica = cluster.machines[1].peer.as_mut().expect("the peer is up");
    step(replica, now, event, &mut outbox);
    let acknowledged = outbox.iter().filter_map(|effect| match effect {
        Effect::Send { to, message: PeerMessage::Applied(applied), .. } => Some((to[0], applied.operations.len())),
        _ => None,
    });
    assert_eq!(acknowledged.collect::<Vec<_>>(), [(from, 3)]);
}

#[test]
fn batched_writes_give_the_same_result_as_sequential_writes() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "held", "0", &NONE);
    // Siblings that the coordinator has not seen force the replicas off the fast path.
    let Reply::Missing(missing) = cluster.get(1, "siblings") else { panic!("expected a miss") };
    cluster.filter = Box::new(|to, message| !(to == 0 && message.is_write()));
    ["1", "2"].iter().for_each(|value| drop(cluster.put(1, "siblings", value, &missing.context)));
    // One replica receives the writes in a batch with other events, the other on their own.
    cluster.filter = Box::new(|to, message| !(to == 1 && message.applies().len() > 1));
    cluster.sent_log = Some(Vec::new());
    let writes = [("held", "3"), ("siblings", "4"), ("new", "5"), ("held", "6"), ("other", "7")];
    let ids = submit_batch(&mut cluster, 0, writes.map(|(key, value)| put_bytes(key, value)));
    let sent = cluster.take_sent().into_iter().find(|(to, message)| *to == 1 && matches!(message, PeerMessage::Writes(_)));
    let (_, message) = sent.expect("they were sent in one batch");
    let NodeIdentity { member: from, generation: start, .. } = cluster.peer(0).identity();
    let request = |number, key| requested(Origin { client: 2, request: number }, put_bytes(key, "8"));
    submit_events(&mut cluster, 1, vec![request(901, "x"), received(from, start, message), request(902, "y")]);
    for id in ids.into_iter().chain([901, 902]) {
        assert!(matches!(cluster.replies.get(&id), Some(Reply::Written(_))), "{id}");
    }
    for (key, value) in [("held", "6"), ("siblings", "4"), ("new", "5"), ("other", "7"), ("x", "8"), ("y", "8")] {
        let found = cluster.found(2, key);
        assert_eq!((found.value, found.conflicts.len(), found.agreed), (Some(Value::Bytes(bytes(value))), 0, 2), "{key}");
    }
    for partition in (0..8).map(PartitionId) {
        let hashes = [0, 1, 2].map(|node| cluster.peer(node).store().summary(partition));
        assert_eq!((hashes[0], hashes[0]), (hashes[1], hashes[2]));
    }
}

#[test]
fn read_finds_its_key_after_inserts_invalidate_the_prefetched_lookup() {
    let mut cluster = TestCluster::new(3);
    let key = |number: usize| format!("{{one partition}} {}", number * 7 % 40);
    (0..10).for_each(|number| drop(cluster.put(0, &key(number), "0", &NONE)));
    let ids = submit_batch(
        &mut cluster,
        0,
        std::array::from_fn::<_, 80, _>(|number| match get(&key(number / 2), "") {
            Request::Read(base) if number % 2 == 1 => {
                Request::Read(PlainRead { r: Quorum::Exactly(1), wants_context: false, ..base })
            }
            _ => put_bytes(&key(number / 2), &format!("{number}")),
        }),
    );
    for (number, id) in ids.into_iter().enumerate().filter(|(number, _)| number % 2 == 1) {
        let Some(Reply::Found(found)) = cluster.replies.get(&id) else { panic!("{number} was not found") };
        assert_eq!((&found.value, found.answered), (&Some(Value::Bytes(bytes(&format!("{}", number - 1)))), 1), "{number}");
    }
}

#[test]
fn documents_ttls_and_single_ack_writes_are_batched_while_a_member_is_down() {
    let mut cluster = TestCluster::new(3);
    cluster.kill(2);
    cluster.sent_log = Some(Vec::new());
    let Request::Write(plain) = put_bytes("one", "1") else { unreachable!() };
    let single_ack = Request::Write(PlainWrite { w: Quorum::Exactly(1), ..plain });
    let requests = [put("document", r#"{"a":1,"b":2}"#, &NONE), get("other", ""), put_with_ttl("ttl", "1", 9_000), single_ack];
    let [document, _, ttl, single_ack] = submit_batch(&mut cluster, 0, requests);
    assert!([document, ttl, single_ack].iter().all(|id| matches!(cluster.replies[id], Reply::Written(_))));
    let sizes: Vec<usize> = cluster.take_sent().iter().map(|(_, message)| message.applies().len()).filter(|n| *n > 0).collect();
    assert_eq!(sizes, [3]);
}

#[test]
fn patch_that_names_many_paths_has_a_message_of_its_own() {
    let mut cluster = TestCluster::new(3);
    let removal = |paths: usize| {
        let members = Vec::from_iter((0..paths).map(|number| format!(r#""absent {number}":null"#)));
        let Request::Write(base) = with_w(Quorum::Exactly(1), set("k", "a", "1", &NONE)) else { unreachable!() };
        Request::Write(PlainWrite { change: crate::message::Change::Merge(format!("{{{}}}", members.join(",")).into()), ..base })
    };

    for (paths, is_shared) in [(10, true), (1_000, false)] {
        let (now, mut outbox) = (cluster.now, Vec::new());
        step(cluster.peer_mut(0), now, requested(Origin { client: 1, request: 1 }, removal(paths)), &mut outbox);
        let form = outbox.iter().find_map(|effect| match effect {
            Effect::Send { message: PeerMessage::Writes(_), .. } => Some(true),
            Effect::Send { message: PeerMessage::Apply(_), .. } => Some(false),
            _ => None,
        });
        assert_eq!(form, Some(is_shared));
    }
}

#[test]
fn batching_does_not_move_a_put_ahead_of_a_delete_of_its_key() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "0", &NONE);
    submit_batch(
        &mut cluster,
        0,
        [put("other", "1", &NONE), with_w(Quorum::Exactly(2), remove("k", "", &NONE)), put("k", "2", &NONE)],
    );
    assert_eq!(cluster.found(1, "k").value, json("2"));
}
