//! Locks between the peers of a test cluster.

use crate::limits::{LOCK_COHORT_MS_MAX, LOCK_TICK_MS, LOCK_WAIT_MS_MAX, SILENCE_MS, STALE_MS};
use crate::message::heartbeat::Stage;
use crate::message::lock::{LockId, LockMode, LockRequest, LockedCall};
use crate::message::operation::{Operation, OperationError, Outcome};
use crate::message::update::{KeyUpdate, UpdateCall};
use crate::peer::LookupHints;
use crate::peer::testing::*;

const KEY: &str = "k";
/// Silence is noticed within this much more than `SILENCE_MS`. Peers wake late in a test cluster, and do not count that time.
const NOTICE_MS: u64 = 2 * LOCK_TICK_MS;

/// Four peers: the key's owners in order, and then one that is none.
fn cluster() -> (TestCluster, [usize; 4]) {
    let mut cluster = TestCluster::new(4);
    while (0..4).any(|node| (0..4).any(|other| cluster.peer(node).env.cluster.stages.of(cluster.id(other)) != Stage::Serving)) {
        cluster.wait(1);
        assert!(cluster.peer(0).env.stats.uptime_ms(cluster.now) < 1_000, "the peers are still starting");
    }
    let nodes = cluster.owners(KEY).try_into().unwrap();
    (cluster, nodes)
}

/// A request under a key's lock. Both get the id `cluster.requests`.
fn locked_call(cluster: &mut TestCluster, key: &str, request: Request) -> Event {
    cluster.requests += 1;
    let lock = LockRequest { id: LockId(cluster.requests), mode: LockMode::Exclusive, keys: [bytes(key)].into(), work_ms_max: 0 };
    cluster.after_lock.insert(cluster.requests, request);
    let call = Call::Locked(Box::new(LockedCall::Acquire(lock)));
    Event::Call { from: Origin { client: 1, request: cluster.requests }, call }
}

fn begin(cluster: &mut TestCluster, node: usize, request: Request) -> u64 {
    let call = locked_call(cluster, KEY, request);
    cluster.step(node, call);
    cluster.run();
    cluster.requests
}

/// Starts puts of [`KEY`] and of a key whose lock `node` serves itself, in one batch. Delivers no message.
fn begin_cohort(cluster: &mut TestCluster, node: usize) -> [u64; 2] {
    let own_key = (0..).map(|number| format!("own{number}")).find(|key| cluster.owners(key)[0] == node).unwrap();
    let calls = [KEY, &own_key].map(|key| locked_call(cluster, key, put(key, "1", &Bytes::new())));
    let machine = &mut cluster.machines[node];
    let peer = machine.peer.as_mut().unwrap();
    for mut call in calls {
        peer.handle_event(cluster.now, &mut call, &mut LookupHints::default(), &mut machine.held);
    }
    peer.finish_batch(cluster.now, &mut machine.held);
    cluster.flush(node);
    [cluster.requests - 1, cluster.requests]
}

fn begin_put(cluster: &mut TestCluster, node: usize, json: &str) -> u64 {
    begin(cluster, node, put(KEY, json, &Bytes::new()))
}

fn begin_addition(cluster: &mut TestCluster, node: usize, member: &str) -> u64 {
    cluster.requests += 1;
    let updates = vec![KeyUpdate { key: bytes(KEY), operation: Operation::AddMembers([bytes(member)].into()) }];
    let call = Call::Updates(UpdateCall { updates, ..UpdateCall::default() });
    cluster.step(node, Event::Call { from: Origin { client: 1, request: cluster.requests }, call });
    cluster.run();
    cluster.requests
}

/// Adds a member that must be new. Returns true if the read has asked another replica.
fn add(cluster: &mut TestCluster, node: usize, member: &str) -> bool {
    cluster.take_sent();
    let id = begin_addition(cluster, node, member);
    assert_eq!(cluster.update_replies[&id][0].result, Ok(Outcome::Changed([bytes(member)].into())));
    cluster.take_sent().iter().any(|(_, message)| matches!(message, PeerMessage::Fetch(_) | PeerMessage::Confirm(_)))
}

fn unlock(cluster: &mut TestCluster, node: usize, id: u64) {
    cluster.step(node, Event::Unlock(vec![(LockId(id), 1)]));
    cluster.run();
}

fn is_written(cluster: &TestCluster, id: u64) -> bool {
    matches!(cluster.replies.get(&id), Some(Reply::Written(_)))
}

#[test]
fn holders_take_steps_for_as_long_as_they_answer() {
    let (mut cluster, nodes @ [a, b, c, x]) = cluster();
    let turns = [(b, "1"), (x, "2"), (a, "3"), (c, "4")].map(|(node, json)| (node, begin_put(&mut cluster, node, json)));
    for (index, (node, id)) in turns.iter().enumerate() {
        cluster.wait(2 * SILENCE_MS);
        assert_eq!(turns.iter().filter(|(_, id)| is_written(&cluster, *id)).count(), index + 1);
        unlock(&mut cluster, *node, *id);
    }
    assert_eq!(cluster.found(b, KEY).value, json("4"));
    assert_eq!(nodes.map(|node| (cluster.peer(node).locks_in_use(), cluster.peer(node).unordered_commands())), [(0, 0); 4]);
}

#[test]
fn long_queue_keeps_its_order_while_it_moves() {
    let (mut cluster, nodes @ [a, b, c, x]) = cluster();
    let turns = [b, c, x, b, a, c].map(|node| (node, begin_put(&mut cluster, node, "1")));
    for (index, (node, id)) in turns.iter().enumerate() {
        cluster.wait(LOCK_WAIT_MS_MAX / 2);
        assert_eq!(turns.iter().filter(|(_, id)| is_written(&cluster, *id)).count(), index + 1);
        unlock(&mut cluster, *node, *id);
    }
    assert_eq!(nodes.map(|node| cluster.peer(node).unordered_commands()), [0; 4]);
}

#[test]
fn grant_is_the_second_response_of_a_read_only_if_the_digests_match() {
    let (mut cluster, [a, b, ..]) = cluster();
    for (is_stale, [first, second]) in [(false, ["a", "b"]), (true, ["c", "d"])] {
        cluster.filter = Box::new(move |to, message| !is_stale || to != b || !message.is_write());
        add(&mut cluster, a, first);
        cluster.filter = Box::new(|_, _| true);
        assert_eq!(add(&mut cluster, b, second), is_stale);
    }
}

#[test]
fn holder_without_a_replica_delegates_to_a_nearer_owner() {
    let (mut cluster, [a, b, c, x]) = cluster();
    let move_away = |cluster: &mut TestCluster| [a, b].map(|far| cluster.set_round_trip(x, far, 60));
    move_away(&mut cluster);
    assert!(!add(&mut cluster, x, "a"), "the grant is the second response");

    move_away(&mut cluster);
    let write = begin_put(&mut cluster, x, "1");
    assert!(matches!(&cluster.replies[&write], Reply::Written(receipt) if receipt.coordinator.member == cluster.id(c)));
    unlock(&mut cluster, x, write);
}

#[test]
fn silent_server_delays_only_the_first_commands_until_it_answers() {
    let (mut cluster, [a, b, _, x]) = cluster();
    let frozen = cluster.machines[a].peer.take();
    let first = begin_put(&mut cluster, x, "1");
    cluster.wait(SILENCE_MS - LOCK_TICK_MS);
    assert!(!is_written(&cluster, first));
    cluster.wait(LOCK_TICK_MS + NOTICE_MS);
    assert!(is_written(&cluster, first));
    unlock(&mut cluster, x, first);
    for node in [b, x] {
        let second = begin_put(&mut cluster, node, "2");
        assert!(is_written(&cluster, second));
        unlock(&mut cluster, node, second);
    }
    cluster.machines[a].peer = frozen;
    cluster.wait(LOCK_TICK_MS);
    let third = begin_put(&mut cluster, b, "3");
    assert_eq!(cluster.peer(a).locks_in_use(), 1);
    unlock(&mut cluster, b, third);
    assert_eq!([b, x].map(|node| cluster.peer(node).unordered_commands()), [1, 2]);
}

#[test]
fn failed_holder_loses_its_lock() {
    for is_killed in [false, true] {
        let (mut cluster, [_, b, c, _]) = cluster();
        begin_put(&mut cluster, b, "1");
        let next = begin_put(&mut cluster, c, "2");
        if is_killed {
            cluster.kill(b);
        } else {
            cluster.machines[b].peer = None;
            cluster.wait(SILENCE_MS + NOTICE_MS);
        }
        assert!(is_written(&cluster, next));
        unlock(&mut cluster, c, next);
        assert_eq!(cluster.peer(c).unordered_commands(), 1);
    }
}

#[test]
fn cancelled_call_leaves_the_queue() {
    let (mut cluster, [a, b, c, _]) = cluster();
    let [first, second] = [(b, "1"), (c, "2")].map(|(node, json)| begin_put(&mut cluster, node, json));
    cluster.after_lock.remove(&second).unwrap();
    unlock(&mut cluster, c, second);
    unlock(&mut cluster, b, first);
    assert_eq!((cluster.found(a, KEY).value, cluster.peer(a).locks_in_use()), (json("1"), 0));
}

#[test]
fn calls_of_one_batch_continue_together() {
    let (mut cluster, [_, b, ..]) = cluster();
    let ids = begin_cohort(&mut cluster, b);
    assert_eq!(cluster.peer(b).store().keys(), 0);
    cluster.run();
    assert_eq!(ids.map(|id| is_written(&cluster, id)), [true; 2]);
}

#[test]
fn cohort_does_not_wait_for_a_held_lock() {
    let (mut cluster, [_, b, c, _]) = cluster();
    let holder = begin_put(&mut cluster, c, "0");
    let ids = begin_cohort(&mut cluster, b);
    cluster.run();
    assert_eq!(ids.map(|id| is_written(&cluster, id)), [false, true]);
    unlock(&mut cluster, c, holder);
    assert!(is_written(&cluster, ids[0]));
}

#[test]
fn cohort_waits_briefly_for_a_silent_server() {
    let (mut cluster, [a, b, ..]) = cluster();
    cluster.machines[a].peer = None;
    let ids = begin_cohort(&mut cluster, b);
    cluster.run();
    assert!(!is_written(&cluster, ids[1]));
    cluster.now.monotonic_ms += LOCK_COHORT_MS_MAX;
    assert!(cluster.peer(b).next_wake().is_some_and(|due_ms| due_ms <= cluster.now.monotonic_ms));
    cluster.step(b, Event::Wake);
    cluster.run();
    assert_eq!(ids.map(|id| is_written(&cluster, id)), [false, true]);
}

#[test]
fn call_that_waited_through_a_very_long_pause_writes_nothing() {
    let (mut cluster, [a, b, c, _]) = cluster();
    begin_put(&mut cluster, c, "1");
    let late = begin_addition(&mut cluster, b, "a");
    cluster.now.monotonic_ms += 2 * STALE_MS;
    cluster.step(b, Event::Wake);
    cluster.step(b, Event::LinkDown { member: cluster.id(a) });
    assert!(matches!(cluster.update_replies[&late][0].result, Err(OperationError::Failed(_))));
    cluster.wait(LOCK_TICK_MS);
    assert_eq!(cluster.found(c, KEY).value, json("1"));
}

#[test]
fn holder_is_overtaken_while_an_owner_has_a_stalled_disk() {
    let (mut cluster, [a, b, c, x]) = cluster();
    begin_put(&mut cluster, x, "1");
    let next = begin_put(&mut cluster, b, "2");
    cluster.wait(2 * SILENCE_MS);
    assert!(!is_written(&cluster, next));
    let now_ms = cluster.now.monotonic_ms;
    cluster.peer_mut(c).env.cluster.heartbeats.on_log_wait(now_ms - SILENCE_MS);
    cluster.peer_mut(c).env.cluster.heartbeats.on_log_written(now_ms);
    cluster.wait(SILENCE_MS);
    assert!(is_written(&cluster, next) && cluster.found(a, KEY).value == json("2"));
}
