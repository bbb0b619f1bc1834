use super::*;
use crate::message::FailureKind;
use crate::message::{Apply, DotReport, HintStatus, OperationId};
use crate::storage::StoreBounds;
use crate::vclock::ExpiresAt;
use crate::vclock::version::Life;

impl TestCluster {
    /// A peer's pending hints, as (target, count) pairs.
    fn pending_hints(&mut self, node: usize) -> Vec<(usize, u64)> {
        let backlogs: Vec<HintStatus> = self.status(node).member.hints;
        backlogs.iter().map(|backlog| (backlog.name[1..].parse().expect("a number"), backlog.hints)).collect()
    }

    fn status(&mut self, node: usize) -> crate::message::Status {
        match self.request(node, Request::Status) {
            Reply::Status(status) => *status,
            other => panic!("{other:?}"),
        }
    }

    fn restart(&mut self, node: usize) {
        self.now.wall_ms += 2_000;
        self.start(node);
        self.connect(node);
    }

    /// Waits until all hints are delivered.
    fn wait_for_hint_delivery(&mut self) {
        for _ in 0..200 {
            let up: Vec<usize> = (0..self.machines.len()).filter(|node| self.machines[*node].peer.is_some()).collect();
            if up.iter().all(|node| self.peer(*node).store().hints() == 0) {
                return;
            }
            self.wait(100);
        }
        panic!("hints are undelivered after twenty seconds");
    }

    /// The number of live versions of a key at an owner.
    fn live_dots(&mut self, node: usize, key: &str) -> usize {
        let partition = self.peer(node).env.cluster.partition_of(key.as_bytes());
        let peer = self.machines[node].peer.as_mut().expect("the peer is up");
        peer.replica.store_mut().read_dots(partition, key.as_bytes()).map_or(0, |held| held.0.live().len())
    }
}

fn strict(request: Request) -> Request {
    match request {
        Request::Write(put) => Request::Write(PlainWrite { strict: true, ..put }),
        other => other,
    }
}

#[test]
fn writes_succeed_with_two_owners_down_and_hints_reach_them_later() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    cluster.kill(owners[1]);
    cluster.kill(owners[2]);
    let receipt = cluster.put(owners[0], "k", "1", &NONE);
    assert_eq!(receipt.acks.len(), 2);
    assert_eq!(receipt.stood_in.len(), 1, "W=2 waits for one fallback node: {receipt:?}");
    assert_eq!((cluster.pending_hints(owners[3]), cluster.pending_hints(owners[4])), (vec![(owners[1], 1)], vec![(owners[2], 1)]));

    // The hint survives a restart of the fallback node.
    cluster.kill(owners[3]);
    cluster.restart(owners[3]);
    assert_eq!(cluster.pending_hints(owners[3]), [(owners[1], 1)]);

    cluster.restart(owners[1]);
    assert_eq!(cluster.pending_hints(owners[3]), []);
    assert_eq!(cluster.pending_hints(owners[4]), [(owners[2], 1)], "that member is still down");
    cluster.restart(owners[2]);
    cluster.wait_for_hint_delivery();
    for owner in &owners[..3] {
        assert_eq!(cluster.live_dots(*owner, "k"), 1, "p{owner}");
    }
    // Delivered hints do not reappear after a restart.
    cluster.kill(owners[4]);
    cluster.restart(owners[4]);
    assert_eq!(cluster.pending_hints(owners[4]), []);
}

#[test]
fn slow_owner_gets_no_fallback() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    let slow = owners[2];
    cluster.filter = Box::new(move |to, message| !(to == slow && message.is_write()));
    assert_eq!(cluster.put(owners[0], "k", "1", &NONE).stood_in, []);
    cluster.wait(1_000);
    assert_eq!((cluster.pending_hints(owners[3]), cluster.pending_hints(owners[4])), (vec![], vec![]));
}

#[test]
fn owner_that_fails_during_a_write_gets_a_fallback_immediately() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    let first = owners[0];
    cluster.filter =
        Box::new(move |to, message| to == first || message.applies().iter().all(|apply| !apply.hint_targets.is_empty()));
    let id = cluster.begin(first, put("k", "1", &NONE));
    assert!(cluster.replies.is_empty());
    cluster.kill(owners[1]);
    assert_eq!(cluster.pending_hints(owners[3]), [(owners[1], 1)]);

    // The hint does not count while two owners are healthy.
    cluster.wait(1_000);
    assert!(cluster.replies.is_empty());
    cluster.kill(owners[2]);
    let receipt = written(cluster.replies.remove(&id).expect("a fallback node was used immediately"));
    assert!(!receipt.stood_in.is_empty());
}

#[test]
fn fallback_for_two_owners_counts_once() {
    let mut cluster = TestCluster::new(4);
    let owners = cluster.owners("k");
    cluster.kill(owners[1]);
    cluster.kill(owners[2]);
    let receipt = cluster.put(owners[0], "k", "1", &NONE);
    assert_eq!((receipt.acks.len(), receipt.stood_in[0].hint_targets.len()), (2, 2));
    let Request::Write(all) = put("k", "2", &NONE) else { unreachable!() };
    let failure = failed(cluster.request(owners[0], Request::Write(PlainWrite { w: Quorum::All, ..all })));
    assert_eq!(failure.kind, FailureKind::Unavailable, "two replicas are available, and three are required");
    cluster.restart(owners[1]);
    cluster.restart(owners[2]);
    cluster.wait_for_hint_delivery();
    assert_eq!((cluster.live_dots(owners[1], "k"), cluster.live_dots(owners[2], "k")), (1, 1));
}

#[test]
fn fallback_and_its_hint_target_count_once() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    let (first, unresponsive, down) = (owners[0], owners[1], owners[2]);
    cluster.kill(down);
    cluster.filter = Box::new(move |to, message| to != unresponsive || !message.is_write());
    let Request::Write(all) = put("k", "1", &NONE) else { unreachable!() };
    let id = cluster.begin(first, Request::Write(PlainWrite { w: Quorum::All, ..all }));
    // The owner returns mid-write and receives both the write and the hint. That makes three acks, but only two copies.
    cluster.restart(down);
    cluster.wait(600);
    assert_eq!((cluster.live_dots(down, "k"), cluster.pending_hints(owners[3])), (1, vec![]));
    assert!(!cluster.replies.contains_key(&id), "the unresponsive owner lacks the write");
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(600);
    let receipt = written(cluster.replies.remove(&id).expect("all three owners have it now"));
    assert_eq!(receipt.acks.len(), 4);
}

#[test]
fn strict_write_leaves_hints_but_does_not_count_them() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    cluster.kill(owners[1]);
    let receipt = written(cluster.request(owners[0], strict(put("k", "1", &NONE))));
    assert_eq!((receipt.acks.len(), receipt.stood_in.len()), (2, 0));
    assert_eq!((cluster.pending_hints(owners[3]), cluster.pending_hints(owners[4])), (vec![(owners[1], 1)], vec![]));
    cluster.kill(owners[2]);
    let failure = failed(cluster.request(owners[0], strict(put("k", "2", &NONE))));
    assert_eq!(failure.kind, FailureKind::Unavailable);
    cluster.put(owners[0], "k", "3", &NONE);
}

#[test]
fn delete_needs_w_owners_unless_it_has_a_context() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    cluster.put(owners[0], "k", r#"{"a":1,"b":2}"#, &NONE);
    let context = cluster.found(owners[0], "k").context;
    cluster.kill(owners[1]);
    cluster.kill(owners[2]);
    for refused in [remove("k", "", &NONE), remove("k", "a", &NONE), {
        let Request::Write(update) = set("k", "a", "1", &NONE) else { unreachable!() };
        Request::Write(PlainWrite { change: crate::message::Change::Merge(bytes(r#"{"a":null,"c":3}"#)), ..update })
    }] {
        let failure = failed(cluster.request(owners[0], refused));
        assert_eq!(failure.kind, FailureKind::Unavailable);
        assert!(failure.message.contains("a delete without a context needs 2 owners"), "{}", failure.message);
    }
    written(cluster.request(owners[0], set("k", "b", "3", &NONE)));
    written(cluster.request(owners[0], remove("k", "a", &context)));
    cluster.restart(owners[1]);
    cluster.restart(owners[2]);
    cluster.wait_for_hint_delivery();
    for owner in &owners[..3] {
        assert_eq!(cluster.live_dots(*owner, "k"), 1, "the delete also reached p{owner}");
    }
    assert_eq!(cluster.found(owners[1], "k").value, json(r#"{"b":3}"#));
    written(cluster.request(owners[2], remove("k", "", &NONE)));
    assert!(matches!(cluster.get(owners[0], "k"), Reply::Missing(_)));
}

#[test]
fn hint_updated_during_delivery_is_not_lost() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    let down = owners[1];
    cluster.kill(down);
    cluster.put(owners[0], "k", "1", &NONE);
    let fallback = if cluster.pending_hints(owners[3]).is_empty() { owners[4] } else { owners[3] };
    // The hint is delivered but its ack is lost. Meanwhile the fallback node adds a second version to it.
    cluster.filter = Box::new(move |to, message| !(to == fallback && matches!(message, PeerMessage::Applied(_))));
    cluster.restart(down);
    assert_eq!((cluster.live_dots(down, "k"), cluster.pending_hints(fallback)), (1, vec![(down, 1)]));
    let hint_targets = vec![cluster.id(down)];
    let (partition, key) = (cluster.peer(fallback).env.cluster.partition_of(b"k"), bytes("k"));
    let entry = {
        let peer = cluster.machines[fallback].peer.as_mut().expect("the peer is up");
        let dot = peer.replica.store_mut().issue_dots(partition, 1);
        let (path, value) = (crate::vclock::Path::ROOT, bytes("2"));
        let (kind, time) = (crate::vclock::Kind::Scalar, crate::vclock::Timestamp(1));
        let version = crate::vclock::version::Version {
            dot,
            path,
            kind,
            value,
            time,
            expires_at: ExpiresAt::NEVER,
            life: Life::OWN,
            whole: Default::default(),
        };
        crate::vclock::pack(&crate::vclock::Entry::new(vec![version], Default::default()))
    };
    let apply = Apply { operation: OperationId(0), key, entry, report: DotReport::Nothing, hint_targets, needs_sync: false };
    let (from, start) = (cluster.id(owners[0]), cluster.peer(owners[0]).identity().generation);
    cluster.step(fallback, received(from, start, PeerMessage::Apply(apply)));
    cluster.filter = Box::new(|_, _| true);
    cluster.wait_for_hint_delivery();
    assert_eq!(cluster.live_dots(down, "k"), 2, "both versions have arrived");
}

#[test]
fn fallback_at_its_hint_limit_rejects_new_hints_and_the_next_is_used() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    let limit_hints = |cluster: &mut TestCluster, node: usize, count| {
        let peer = cluster.machines[node].peer.as_mut().expect("the peer is up");
        let bounds = StoreBounds { hint_bytes_max: 1 << 20, hints_max: count, ..StoreBounds::default() };
        peer.replica.store_mut().set_bounds(bounds);
    };
    cluster.kill(owners[1]);
    let preference_list = cluster
        .peer(owners[0])
        .env
        .cluster
        .live_fallbacks(cluster.peer(owners[0]).env.cluster.partition_of(b"k"))
        .collect::<Vec<_>>();
    let first = if cluster.id(owners[3]) == preference_list[0] { owners[3] } else { owners[4] };
    let second = owners[3] + owners[4] - first;
    limit_hints(&mut cluster, first, 0);
    assert!(cluster.status(first).member.hints_full);
    let all = |request| {
        let Request::Write(put) = request else { unreachable!() };
        Request::Write(PlainWrite { w: Quorum::All, ..put })
    };
    written(cluster.request(owners[0], all(put("k", "1", &NONE))));
    assert_eq!((cluster.pending_hints(first), cluster.pending_hints(second)), (vec![], vec![(owners[1], 1)]));
    limit_hints(&mut cluster, second, 1);
    cluster.kill(owners[2]);
    // Existing hints can still be updated.
    cluster.put(owners[0], "k", "2", &NONE);
    limit_hints(&mut cluster, second, 0);
    let other =
        (0..).map(|n| format!("other{n}")).find(|key| cluster.owners(key)[..3] == owners[..3]).expect("there are many keys");
    let failure = failed(cluster.request(owners[0], put(&other, "1", &NONE)));
    assert_eq!(failure.kind, FailureKind::Unknown);
    assert!(failure.message.contains("rejecting new hints"), "{}", failure.message);
}

#[test]
fn with_all_owners_down_a_fallback_coordinates_writes_that_need_no_read() {
    let mut cluster = TestCluster::new(6);
    let owners = cluster.owners("k");
    let old = cluster.put(owners[0], "k", r#"{"a":1}"#, &NONE).context;
    (0..3).for_each(|node| cluster.kill(owners[node]));
    let receipt = cluster.put(owners[5], "k", "2", &NONE);
    assert_eq!((receipt.acks.len(), receipt.stood_in.len(), receipt.covered.len()), (2, 2, 0));
    let receipt = cluster.put(owners[4], "k", "3", &receipt.context);
    assert_eq!(receipt.covered.len(), 1, "the read sees hinted writes");
    for refused in [set("k", "a", "2", &NONE), set("k", "a", "2", &old), remove("k", "", &NONE), strict(put("k", "4", &NONE))] {
        assert_eq!(failed(cluster.request(owners[3], refused)).kind, FailureKind::Unavailable);
    }
    written(cluster.request(owners[3], remove("k", "", &old)));
    (0..3).for_each(|node| cluster.restart(owners[node]));
    cluster.wait_for_hint_delivery();
    for owner in &owners[..3] {
        assert_eq!(cluster.live_dots(*owner, "k"), 1, "p{owner}");
    }
    assert_eq!(cluster.found(owners[0], "k").value, json("3"));
}

#[test]
fn retry_at_a_fallback_after_hint_delivery_has_an_unknown_outcome() {
    let mut cluster = TestCluster::new(6);
    let owners = cluster.owners("k");
    (0..3).for_each(|node| cluster.kill(owners[node]));
    let Request::Write(base) = put("k", "1", &NONE) else { unreachable!() };
    let retry = Retry { session: 5, number: 1, first: None };
    let receipt = written(cluster.request(owners[3], Request::Write(PlainWrite { retry: Some(retry), ..base.clone() })));
    let again = Request::Write(PlainWrite { retry: Some(Retry { first: Some(receipt.coordinator), ..retry }), ..base });
    let node = (0..6)
        .find(|node| owners[3..].contains(node) && cluster.id(*node) == receipt.coordinator.member)
        .expect("a fallback node coordinated");
    assert_eq!(written(cluster.request(owners[5], again.clone())).dots, receipt.dots);
    (0..3).for_each(|node| cluster.restart(owners[node]));
    cluster.wait_for_hint_delivery();
    assert_eq!(failed(cluster.request(node, again)).kind, FailureKind::Unknown);
    assert_eq!(cluster.live_dots(owners[0], "k"), 1, "the write is applied once");
}

#[test]
fn hints_are_delivered_despite_message_loss_and_a_target_restart() {
    let mut cluster = TestCluster::new(5);
    let down = 2;
    cluster.kill(down);
    let keys: Vec<String> = (0..300).map(|n| format!("key{n}")).collect();
    for key in &keys {
        let node = cluster.owners(key).into_iter().find(|owner| *owner != down).expect("three owners");
        cluster.put(node, key, "1", &NONE);
    }
    let hints: u64 = (0..5)
        .filter(|node| *node != down)
        .map(|node| cluster.pending_hints(node).iter().map(|backlog| backlog.1).sum::<u64>())
        .sum();
    let owned: Vec<String> = keys.into_iter().filter(|key| cluster.owners(key)[..3].contains(&down)).collect();
    assert!(owned.len() > 100 && hints == owned.len() as u64, "{hints} {}", owned.len());
    // Drop about one delivery in three.
    let count = std::cell::Cell::new(0);
    cluster.filter = Box::new(move |_, message| {
        count.set(count.get() + 1);
        !(message.is_write() && count.get() % 3 == 0)
    });
    cluster.restart(down);
    cluster.kill(down);
    cluster.restart(down);
    cluster.wait_for_hint_delivery();
    for key in &owned {
        assert_eq!(cluster.live_dots(down, key), 1, "{key}");
    }
}

#[test]
fn delivered_hint_is_synced_before_its_ack_even_in_sync_mode_never() {
    let mut cluster = TestCluster::with_sync(5, SyncMode::Never);
    let owners = cluster.owners("k");
    cluster.kill(owners[1]);
    cluster.put(owners[0], "k", "1", &NONE);
    cluster.restart(owners[1]);
    cluster.wait_for_hint_delivery();
    let store = cluster.peer(owners[1]).store();
    assert!(store.durable() >= store.appended(), "the hint is synced before its ack");
}
