//! A frontend's batches of reads and writes.

use super::*;
use crate::limits::{DIGEST_READ_IDLE_MS, VALUE_ANSWER_BYTES_MAX};
use crate::message::operation::{Operation, Outcome};
use crate::message::update::{KeyUpdate, UpdateCall, UpdateReply};
use crate::message::values::{BriefReply, QueryResult, ValueMessage, ValueQuery};
use crate::message::{Expiry, OperationId, Reply};
use bytes::Bytes;

fn keys(count: usize) -> Vec<Bytes> {
    Vec::from_iter((0..count).map(|number| Bytes::from(format!("key {number}"))))
}

/// Delivers no message.
fn begin(cluster: &mut TestCluster, node: usize, call: Call) -> u64 {
    cluster.requests += 1;
    cluster.step(node, Event::Call { from: Origin { client: 1, request: cluster.requests }, call });
    cluster.requests
}

fn begin_writes(cluster: &mut TestCluster, node: usize, keys: &[Bytes], value: impl Fn(&Bytes) -> Bytes, ttl_ms: u64) -> u64 {
    let expiry = if ttl_ms == 0 { Expiry::Never } else { Expiry::After(ttl_ms) };
    let updates = keys.iter().map(|key| KeyUpdate { key: key.clone(), operation: Operation::Put(value(key), expiry) }).collect();
    begin(cluster, node, Call::Updates(UpdateCall { updates, ..UpdateCall::default() }))
}

/// Whether each write has a quorum of owners.
fn finish_writes(cluster: &mut TestCluster, id: u64) -> Vec<bool> {
    cluster.run();
    cluster.update_replies[&id].iter().map(|reply| *reply == UpdateReply::of(Ok(Outcome::Stored))).collect()
}

fn finish(cluster: &mut TestCluster, id: u64) -> Vec<BriefReply> {
    cluster.run();
    cluster.brief_replies.remove(&id).expect("no timer is needed")
}

/// Gives each key itself as its value.
fn write(cluster: &mut TestCluster, node: usize, keys: &[Bytes]) {
    let id = begin_writes(cluster, node, keys, Bytes::clone, 0);
    assert_eq!(finish_writes(cluster, id), vec![true; keys.len()]);
}

fn read(cluster: &mut TestCluster, node: usize, keys: &[Bytes]) -> Vec<BriefReply> {
    let id = begin(cluster, node, Call::Reads(keys.to_vec()));
    finish(cluster, id)
}

fn values(keys: &[Bytes]) -> Vec<BriefReply> {
    keys.iter().cloned().map(BriefReply::Bytes).collect()
}

/// The undelivered queries of a peer, by message.
fn queries(cluster: &TestCluster, node: usize) -> Vec<Vec<ValueQuery>> {
    let of_message = |(_, message): &(_, PeerMessage)| match message {
        PeerMessage::Values(ValueMessage::Queries(_, queries)) => Some(queries.clone()),
        _ => None,
    };
    cluster.machines[node].extensions.iter().filter_map(of_message).collect()
}

#[test]
fn reads_at_any_peer_take_one_message_for_each_owner_and_none_between_owners() {
    let (mut cluster, keys) = (TestCluster::new(9), keys(64));
    write(&mut cluster, 3, &keys[..60]);
    cluster.sent_log = Some(Vec::new());
    let id = begin(&mut cluster, 0, Call::Reads(keys.clone()));
    assert!((2..=8).contains(&queries(&cluster, 0).len()));
    assert_eq!(finish(&mut cluster, id), [values(&keys[..60]), vec![BriefReply::Missing; 4]].concat());
    assert_eq!((cluster.take_sent().len(), cluster.peer(0).load().operations), (0, 0));
}

#[test]
fn values_of_medium_size_are_left_out_without_room_wherever_they_come_from() {
    let mut cluster = TestCluster::new(5);
    let keys = keys(12);
    let id = begin_writes(&mut cluster, 0, &keys, |_| vec![b'x'; 20_000].into(), 0);
    finish_writes(&mut cluster, id);

    for is_crowded in [true, false] {
        cluster.peer_mut(0).set_crowded_replies(is_crowded);
        let replies = read(&mut cluster, 0, &keys);
        let left_out = replies.iter().filter(|reply| matches!(reply, BriefReply::Large { .. })).count();
        assert_eq!(left_out, if is_crowded { keys.len() } else { 0 });
    }
}

#[test]
fn owner_compares_keys_until_their_partition_is_idle() {
    let (mut cluster, keys) = (TestCluster::new(3), keys(1));
    write(&mut cluster, 0, &keys);
    for is_idle in [false, true] {
        let id = begin(&mut cluster, 0, Call::Reads(keys.clone()));
        assert_eq!(matches!(queries(&cluster, 0).concat()[..], [ValueQuery::Digest(_)]), !is_idle);
        assert_eq!(cluster.network.iter().any(|(.., message)| matches!(message, PeerMessage::Confirm(_))), is_idle);
        assert_eq!(finish(&mut cluster, id), values(&keys));
        cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
    }
}

#[test]
fn read_is_not_failed_by_a_write_that_follows_its_query() {
    let (mut cluster, keys) = (TestCluster::new(3), keys(1));
    write(&mut cluster, 0, &keys);
    let id = begin(&mut cluster, 0, Call::Reads(keys.clone()));
    cluster.step(0, requested(Origin { client: 1, request: 99 }, put("key 0", "0", &NONE)));

    cluster.sent_log = Some(Vec::new());
    assert_eq!(finish(&mut cluster, id), values(&keys));
    assert!(!cluster.take_sent().iter().any(|(_, message)| matches!(message, PeerMessage::Fetch(_))));
}

#[test]
fn answers_that_wait_for_the_disk_hold_up_no_others() {
    let (mut cluster, keys) = (TestCluster::new(3), keys(2));
    write(&mut cluster, 0, &keys);
    let (now, asker) = (cluster.now, cluster.peer(0).identity());
    let queries = ValueMessage::Queries(OperationId(1), keys.iter().cloned().map(ValueQuery::Digest).collect());

    let mut outbox = Vec::new();
    let owner = cluster.peer_mut(1);
    step(owner, now, requested(Origin { client: 1, request: 99 }, put("key 0", "0", &NONE)), &mut outbox);
    step(
        owner,
        now,
        Event::Message { from: asker.member, generation: asker.generation, message: PeerMessage::Values(queries) },
        &mut outbox,
    );

    let answers = Vec::from_iter(outbox.iter().filter_map(|effect| match effect {
        Effect::Send { message: PeerMessage::Values(ValueMessage::Answers(_, results)), after, .. } => {
            Some((&results[..], *after > owner.durable_lsn()))
        }
        _ => None,
    }));
    use QueryResult::{Answered, Omitted};
    assert!(matches!(answers[..], [([Omitted, Answered(_)], false), ([Answered(_), Omitted], true)]), "{answers:?}");
}

#[test]
fn stale_owner_is_outvoted_at_every_peer() {
    for (stale, reader) in (0..3).flat_map(|stale| (0..4).map(move |reader| (stale, reader))) {
        let (mut cluster, keys) = (TestCluster::new(4), keys(1));
        let nodes = cluster.owners("key 0");
        let (stale, writer) = (nodes[stale], nodes[(stale + 1) % 3]);
        let old = begin_writes(&mut cluster, writer, &keys, |_| "old".into(), 0);
        finish_writes(&mut cluster, old);
        cluster.filter = Box::new(move |to, message| to != stale || !message.is_write());
        write(&mut cluster, writer, &keys);
        for _ in 0..8 {
            assert_eq!(read(&mut cluster, nodes[reader], &keys), values(&keys));
            cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
        }
    }
}

#[test]
fn other_peer_renders_documents_hides_expired_values_and_gets_large_ones() {
    let (mut cluster, keys) = (TestCluster::new(4), keys(1));
    let other = cluster.owners("key 0")[3];
    let id = begin_writes(&mut cluster, other, &keys, Bytes::clone, 5);
    finish_writes(&mut cluster, id);
    assert_eq!(read(&mut cluster, other, &keys), values(&keys));
    cluster.now.wall_ms += 5;
    assert_eq!(read(&mut cluster, other, &keys), [BriefReply::Missing]);
    cluster.put(other, "key 0", r#"{"a":1}"#, &NONE);
    let [BriefReply::Other(reply)] = &read(&mut cluster, other, &keys)[..] else { panic!("a document is not brief") };
    assert!(matches!(&**reply, Reply::Found(found) if found.value == json(r#"{"a":1}"#)), "{reply:?}");
    let large = Bytes::from(vec![7; VALUE_ANSWER_BYTES_MAX + 1]);
    let id = begin_writes(&mut cluster, other, &keys, |_| large.clone(), 0);
    finish_writes(&mut cluster, id);
    assert!(read(&mut cluster, other, &keys) == [BriefReply::Bytes(large)]);
}

#[test]
fn other_peer_gets_a_changed_collection_without_forwarding() {
    let mut cluster = TestCluster::new(4);
    let other = cluster.owners("key 0")[3];
    for members in [0..2_000, 2_000..2_001] {
        let operation = Operation::AddMembers(members.map(|number| Bytes::from(number.to_string())).collect());
        let updates = vec![KeyUpdate { key: "key 0".into(), operation }];
        begin(&mut cluster, other, Call::Updates(UpdateCall { updates, ..UpdateCall::default() }));
        cluster.run();
    }

    cluster.sent_log = Some(Vec::new());
    let [BriefReply::Other(reply)] = &read(&mut cluster, other, &keys(1))[..] else { panic!("a set is not brief") };
    let Reply::Found(found) = &**reply else { panic!("{reply:?}") };
    assert!(matches!(&found.value, Some(Value::Set(members)) if members.len() == 2_001));
    assert_eq!(cluster.take_sent().len(), 0);
}

#[test]
fn reads_outlive_lost_queries_and_a_lost_owner() {
    for loses_link in [false, true] {
        let (mut cluster, keys) = (TestCluster::new(5), keys(20));
        write(&mut cluster, 0, &keys);
        let id = begin(&mut cluster, 0, Call::Reads(keys.clone()));
        let (to, _) = cluster.machines[0].extensions.remove(0);
        let silent = (0..5).find(|node| cluster.id(*node) == to[0]).unwrap();
        if loses_link {
            cluster.kill(silent)
        } else {
            cluster.wait(100)
        }
        assert_eq!(finish(&mut cluster, id), values(&keys));
        assert_eq!(cluster.peer(0).load().operations, 0);
    }
}

#[test]
fn batches_that_want_each_others_locks_end_and_release_them() {
    let (mut cluster, keys) = (TestCluster::new(4), keys(20));
    let ids = [0, 1, 2, 3].map(|node| begin_writes(&mut cluster, node, &keys, Bytes::clone, 0));
    ids.into_iter().for_each(|id| assert_eq!(finish_writes(&mut cluster, id), vec![true; 20]));
    (0..4).for_each(|node| assert_eq!((cluster.peer(node).locks_in_use(), cluster.peer(node).unordered_commands()), (0, 0)));
}

#[test]
fn invalid_key_fails_only_its_own_request() {
    let mut cluster = TestCluster::new(3);
    let keys = [Bytes::new(), "k".into()];
    let id = begin_writes(&mut cluster, 0, &keys, Bytes::clone, 0);
    assert_eq!(finish_writes(&mut cluster, id), [false, true]);
    assert!(matches!(read(&mut cluster, 0, &keys)[..], [BriefReply::Other(_), BriefReply::Bytes(_)]));
    assert_eq!(read(&mut cluster, 0, &[]), []);
}
