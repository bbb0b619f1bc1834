use super::*;
use crate::message::{FailureKind, Fetched};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Kind, Path, Timestamp, pack};

/// A five-peer cluster, and its peers in order: the three owners of "k", then the two fallback nodes.
fn five_peers() -> (TestCluster, Vec<usize>) {
    let cluster = TestCluster::new(5);
    let order = cluster.owners("k");
    (cluster, order)
}

/// A hint that holds a plain value the owners have missed.
fn hint() -> Entry {
    let dot = Dot { actor: Actor(77), counter: Generation(5).base() + 1 };
    let (kind, value) = (Kind::Scalar, bytes("7"));
    Entry::new(
        vec![Version {
            dot,
            path: Path::ROOT,
            kind,
            value,
            time: Timestamp::from_wall_ms(1),
            expires_at: ExpiresAt::NEVER,
            life: Life::OWN,
            whole: Default::default(),
        }],
        DotSet::new(),
    )
}

/// Runs a request, faking a response with `hint` from each remote fallback node that is queried.
fn request_with_hints(cluster: &mut TestCluster, node: usize, request: Request, hint: &Entry) -> Reply {
    let owners: Vec<usize> = cluster.owners("k")[..3].to_vec();
    cluster.filter = Box::new({
        let owners = owners.clone();
        move |to, message| owners.contains(&to) || !matches!(message, PeerMessage::Fetch(_))
    });
    cluster.take_sent();
    let id = cluster.begin(node, request);
    for _ in 0..10 {
        for (fallback, message) in cluster.take_sent() {
            let PeerMessage::Fetch(fetch) = message else { continue };
            if owners.contains(&fallback) {
                continue;
            }
            let identity = cluster.peer(fallback).identity();
            let fetched =
                Fetched { operation: fetch.operation, entry: pack(hint), mode: fetch.mode, complete: false, holding: None };
            let (from, start) = (identity.member, identity.generation);
            cluster.step(node, received(from, start, PeerMessage::Fetched(fetched)));
        }
        cluster.run();
    }
    cluster.filter = Box::new(|_, _| true);
    cluster.replies.remove(&id).expect("the response is immediate")
}

#[test]
fn with_two_owners_down_a_hit_succeeds_and_a_miss_is_unavailable() {
    let (mut cluster, order) = five_peers();
    cluster.put(order[0], "k", r#"{"a":1}"#, &NONE);
    cluster.kill(order[1]);
    cluster.kill(order[2]);
    for node in [order[0], order[3], order[4]] {
        let found = cluster.found(node, "k");
        assert_eq!((found.value, found.answered, found.agreed, found.stood_in), (json(r#"{"a":1}"#), 2, 1, 1));
        let absent = failed(cluster.request(node, get("k", "b")));
        assert_eq!(absent.kind, FailureKind::Unavailable, "a leaf that one owner lacks may be on another");
    }
    let lacking = (0..).map(|n| format!("other{n}")).find(|key| cluster.owners(key)[..3] == order[..3]).expect("some key");
    let failure = failed(cluster.get(order[0], &lacking));
    assert_eq!(failure.kind, FailureKind::Unavailable);
    assert!(failure.message.contains("1 of the 2 owners"), "{}", failure.message);
    assert_eq!(cluster.peer(order[0]).store().contexts(), 0, "no read repair sent a partial state");
}

#[test]
fn value_that_expires_while_one_owner_waits_for_fallbacks_is_not_reported_missing() {
    let (mut cluster, order) = five_peers();
    written(cluster.request(order[0], put_with_ttl("k", "1", 1_000)));
    cluster.kill(order[1]);
    cluster.kill(order[2]);

    cluster.step(order[0], requested(Origin { client: 1, request: 99 }, get("k", "")));
    cluster.now.wall_ms += 2_000;
    cluster.run();
    assert_eq!(failed(cluster.replies.remove(&99).expect("all have responded")).kind, FailureKind::Unavailable);
}

#[test]
fn expiry_change_does_not_rewrite_a_replica_that_only_a_fallback_confirms() {
    let (mut cluster, order) = five_peers();
    let written = cluster.put(order[0], "k", r#"{"a":1}"#, &NONE);
    cluster.kill(order[1]);
    cluster.kill(order[2]);
    let expire = crate::message::Expire::of(bytes("k"), cluster.now.wall_ms + 60_000);
    assert_eq!(failed(cluster.request(order[0], Request::from(expire))).kind, FailureKind::Unavailable);
    assert_eq!(cluster.found(order[0], "k").dots, written.dots);
}

#[test]
fn plain_value_held_only_by_fallbacks_is_found_through_any_peer() {
    let (mut cluster, order) = five_peers();
    (0..3).for_each(|nth| cluster.kill(order[nth]));
    for node in [order[3], order[4]] {
        let failure = failed(cluster.get(node, "k"));
        assert_eq!(failure.kind, FailureKind::Unavailable, "absence cannot be confirmed without a quorum");
        let Reply::Found(found) = request_with_hints(&mut cluster, node, get("k", ""), &hint()) else { panic!("expected a value") };
        assert_eq!((found.value, found.answered, found.agreed, found.stood_in), (json("7"), 2, 1, 2));
        let path = failed(request_with_hints(&mut cluster, node, get("k", "a"), &hint()));
        assert_eq!(path.kind, FailureKind::Unavailable);
    }
}

#[test]
fn hint_is_read_repaired_to_the_coordinating_owner() {
    let (mut cluster, order) = five_peers();
    cluster.kill(order[1]);
    cluster.kill(order[2]);
    let Reply::Found(found) = request_with_hints(&mut cluster, order[0], get("k", ""), &hint()) else { panic!("expected a value") };
    assert_eq!((found.value, found.stood_in), (json("7"), 1));
    let partition = cluster.peer(order[0]).env.cluster.partition_of(b"k");
    assert_eq!(cluster.peer(order[0]).store().summary(partition).0, 1, "the stale owner is repaired");
    assert_eq!(cluster.peer(order[3]).store().keys(), 0, "a fallback node is not repaired");
}

#[test]
fn fallbacks_are_not_queried_while_r_owners_are_live() {
    let (mut cluster, order) = five_peers();
    cluster.take_sent();
    assert!(matches!(cluster.get(order[0], "k"), Reply::Missing(_)));
    cluster.kill(order[2]);
    assert!(matches!(cluster.get(order[0], "k"), Reply::Missing(_)), "two complete owners confirm it");
    let queried = cluster.take_sent().into_iter().filter(|(_, message)| matches!(message, PeerMessage::Fetch(_)));
    let queried: Vec<usize> = queried.map(|(to, _)| to).collect();
    assert!(!queried.is_empty() && queried.iter().all(|to| order[..3].contains(to)), "{queried:?}");
}

#[test]
fn session_reads_an_undelivered_hint_after_all_owners_return() {
    let (mut cluster, order) = five_peers();
    let owners = order[..3].to_vec();
    owners.iter().for_each(|owner| cluster.kill(*owner));
    let receipt = cluster.put(order[3], "k", "1", &NONE);
    assert_eq!(receipt.acks.len(), 2, "both are fallback nodes");
    // Drop the hint deliveries.
    cluster.filter = Box::new(move |to, message| !(owners.contains(&to) && message.is_write()));
    for owner in &order[..3] {
        cluster.start(*owner);
        cluster.connect(*owner);
    }
    let read = |session: &Bytes| {
        let Request::Read(base) = get("k", "") else { unreachable!() };
        Request::Read(PlainRead { session: session.clone(), ..base })
    };
    assert!(matches!(cluster.request(order[0], read(&NONE)), Reply::Missing(_)), "no owner has it yet");
    let Reply::Found(found) = cluster.request(order[0], read(&receipt.context)) else { panic!("expected a value") };
    assert_eq!((found.value, found.dots, found.stood_in), (json("1"), receipt.dots, 0));
    // Read repair gave the coordinator a copy, so kill it too.
    [order[0], order[3], order[4]].iter().for_each(|node| cluster.kill(*node));
    let failure = failed(cluster.request(order[1], read(&receipt.context)));
    assert!(failure.kind == FailureKind::Unavailable && failure.message.contains("session"), "{failure:?}");
}
