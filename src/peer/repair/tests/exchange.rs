use super::*;
use crate::message::{Apply, DotReport, ExchangeMessage, Fetch, FetchMode, OperationId};
use crate::ring::PartitionId;
use crate::vclock::{Actor, Dot, DotSet, Entry, pack, unpack};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::sync::{Arc, PoisonError, RwLock};

/// Messages that a filter has seen.
#[derive(Clone, Default)]
struct Tapped(Arc<RwLock<Vec<(usize, PeerMessage)>>>);

impl Tapped {
    fn record(&self, to: usize, message: &PeerMessage) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).push((to, message.clone()));
    }

    fn take(&self) -> Vec<(usize, PeerMessage)> {
        std::mem::take(&mut *self.0.write().unwrap_or_else(PoisonError::into_inner))
    }
}

fn partitions() -> impl Iterator<Item = PartitionId> {
    (0..8).map(PartitionId)
}

impl TestCluster {
    /// Lists the partitions whose owners differ in data or clock, and the peers that still have explicit contexts.
    fn differences(&self) -> Vec<String> {
        let up: Vec<usize> = (0..self.machines.len()).filter(|node| self.machines[*node].peer.is_some()).collect();
        let mut differences = Vec::new();
        for partition in partitions() {
            let owners = self.peer(up[0]).env.cluster.owners_of(partition).to_vec();
            let owners: Vec<usize> = up.iter().copied().filter(|node| owners.contains(&self.id(*node))).collect();
            let state =
                |node: usize| (self.peer(node).store().summary(partition), self.peer(node).store().clock(partition).clone());
            if owners.iter().any(|node| state(*node) != state(owners[0])) {
                differences.push(format!("{partition}: {:?}", owners.iter().map(|node| state(*node)).collect::<Vec<_>>()));
            }
        }
        differences
            .extend(up.iter().filter(|node| self.peer(**node).store().contexts() > 0).map(|node| format!("contexts at {node}")));
        differences
    }

    /// A peer's entry for a key, without values and with the context filled from the partition clock.
    fn entry_at(&mut self, node: usize, key: &str) -> Entry {
        let other = self.id((node + 1) % self.machines.len());
        let start = self.peer((node + 1) % self.machines.len()).identity().generation;
        let operation = OperationId(u64::MAX);
        let fetch = Fetch { operation, key: bytes(key), mode: FetchMode::Dots, hash: 0 };
        self.step(node, received(other, start, PeerMessage::Fetch(fetch)));
        let entry_of = |envelope: &(usize, (MemberId, Generation), PeerMessage)| match &envelope.2 {
            PeerMessage::Fetched(fetched) if fetched.operation == operation => Some(fetched.entry.clone()),
            _ => None,
        };
        let index = self.network.iter().position(|envelope| entry_of(envelope).is_some()).expect("an owner answers");
        let envelope = self.network.remove(index).expect("the index is in range");
        unpack(&entry_of(&envelope).expect("an entry")).expect("a packed entry")
    }
}

#[test]
fn responses_that_depend_on_a_pulled_clock_wait_until_it_is_durable() {
    let mut cluster = TestCluster::new(3);
    let key = bytes("held");
    cluster.put(0, "held", "1", &NONE);
    cluster.wait(1_000);
    let partition = cluster.peer(0).env.cluster.partition_of(&key);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    let store = peer.replica.store_mut();
    assert!(store.read_dots(partition, &key).expect("the entry is stored").1 <= store.durable());
    let seen: DotSet = (1..=3).map(|counter| Dot { actor: Actor(77), counter }).collect();
    let merged_lsn = store.merge_clock(partition, &seen);
    assert!(merged_lsn > store.durable());
    let delete = pack(&Entry::new(Vec::new(), seen));
    for key in [key, bytes("absent")] {
        assert_eq!(store.read_dots(partition, &key).expect("the read succeeds").1, merged_lsn);
        // A redundant delete: its dots are already superseded, but that is not yet durable.
        assert_eq!(store.apply(partition, &key, &delete, None).expect("the write is applied").position, merged_lsn);
    }
}

#[test]
fn anti_entropy_catches_up_a_restarted_peer_without_resurrecting_deletes() {
    let mut cluster = TestCluster::new(3);
    for n in 0..60 {
        cluster.put(n % 3, &format!("user:{n}"), &n.to_string(), &NONE);
    }
    cluster.kill(2);
    for n in 0..20 {
        written(cluster.request(n % 2, remove(&format!("user:{n}"), "", &NONE)));
    }
    for n in 20..40 {
        cluster.put(n % 2, &format!("user:{n}"), &format!(r#"{{"n":{n}}}"#), &NONE);
    }
    (60..90).for_each(|n| drop(cluster.put(n % 2, &format!("user:{n}"), "1", &NONE)));
    cluster.start(2);
    assert!(!cluster.differences().is_empty(), "test precondition");
    cluster.connect(2);
    // Stop before gap sealing starts.
    cluster.wait(1_900);
    assert_eq!(cluster.differences(), [""; 0]);
    for node in 0..3 {
        assert_eq!(cluster.peer(node).store().keys(), 70, "deleted keys are not resurrected");
        assert_eq!(cluster.peer(node).env.stats.read_repairs(), 0, "no read has repaired anything");
        let (partitions, in_sync) = cluster.peer(node).repair.anti_entropy.scheduler.in_sync();
        assert_eq!((partitions, in_sync), (8, 8), "all replicas report being in sync");
    }
}

#[test]
fn periodic_round_repairs_dropped_writes() {
    let mut cluster = TestCluster::new(3);
    let stale = cluster.owners("k")[2];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    let owner = cluster.owners("k")[0];
    cluster.put(owner, "k", "1", &NONE);
    cluster.put(owner, "l", "1", &NONE);
    let context = cluster.found(owner, "l").context;
    written(cluster.request(owner, remove("l", "", &context)));
    cluster.filter = Box::new(|_, _| true);
    assert!(!cluster.differences().is_empty());
    cluster.wait(61_000);
    assert_eq!(cluster.differences(), [""; 0]);
}

#[test]
fn pull_request_is_satisfied_only_by_a_pull_that_starts_later() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(1_000);
    let (partition, partner) = (PartitionId(3), cluster.id(1));
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    let first = peer.repair.anti_entropy.scheduler.request(partition, partner);
    assert!(peer.repair.anti_entropy.scheduler.finished(partition, partner) < first);
    cluster.wait(2_000);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    assert!(peer.repair.anti_entropy.scheduler.finished(partition, partner) >= first);
    let second = peer.repair.anti_entropy.scheduler.request(partition, partner);
    assert!(second > first && peer.repair.anti_entropy.scheduler.finished(partition, partner) < second);
    cluster.kill(1);
    cluster.wait(3_000);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    assert!(peer.repair.anti_entropy.scheduler.finished(partition, partner) < second, "the partner is down");
    cluster.start(1);
    cluster.connect(1);
    cluster.wait(2_000);
    assert!(cluster.peer(0).repair.anti_entropy.scheduler.finished(partition, partner) >= second);
}

/// A key is written and deleted at `b` without reaching `a`. A delayed copy of the write arrives at `a` while it pulls from `b`.
#[test]
fn delayed_write_during_a_pull_does_not_resurrect_a_deleted_key() {
    let mut cluster = TestCluster::new(3);
    let (a, b) = (0, 1);
    let tapped = Tapped::default();
    let tap = tapped.clone();
    cluster.filter = Box::new(move |to, message| {
        let is_apply = message.is_write();
        if is_apply {
            tap.record(to, message);
        }
        !(is_apply && to == a)
    });
    cluster.put(b, "{g}k", "1", &NONE);
    let late = tapped.take().into_iter().find(|(to, _)| *to == a).expect("the write was sent to a").1;
    let context = cluster.found(b, "{g}k").context;
    written(cluster.request(b, remove("{g}k", "", &context)));
    cluster.put(b, "{g}different", "1", &NONE);
    let partition = cluster.peer(a).env.cluster.partition_of(b"{g}k");
    let (from, start) = (cluster.id(b), cluster.peer(b).identity().generation);
    // Drop `b`'s responses to the Merkle tree walk.
    cluster.filter = Box::new(move |to, message| {
        !(to == a && matches!(message, PeerMessage::Exchange(c) if matches!(**c, ExchangeMessage::Walked(_))))
    });
    let peer = cluster.machines[a].peer.as_mut().expect("the peer is up");
    let ticket = peer.repair.anti_entropy.scheduler.request(partition, from);
    cluster.wait(1_200);
    cluster.step(a, received(from, start, late));
    assert!(cluster.entry_at(a, "{g}k").live().len() == 1, "the message arrived");
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(4_000);
    assert!(cluster.peer(a).repair.anti_entropy.scheduler.finished(partition, from) >= ticket);
    assert_eq!(cluster.entry_at(a, "{g}k").live(), [], "the pull deletes the key again");
}

/// Dropping a partition loses the keys that a running pull has already matched, so that pull must not mark it complete.
#[test]
fn partition_dropped_during_a_pull_stays_incomplete_until_fully_restored() {
    let mut cluster = TestCluster::new(3);
    let (a, b) = (0, 1);
    for n in 0..20 {
        cluster.put(b, &format!("{{g}}{n}"), "1", &NONE);
    }
    cluster.wait(62_000);
    let partition = cluster.peer(a).env.cluster.partition_of(b"{g}");
    let all = cluster.peer(b).store().keys();
    assert_eq!(
        (cluster.peer(a).repair.anti_entropy.scheduler.in_sync(), cluster.peer(a).store().keys()),
        ((8, 8), all),
        "test precondition"
    );
    cluster.filter = Box::new(move |to, message| !(to == a && message.is_write()));
    cluster.put(b, "{g}different", "1", &NONE);
    // The pulls from both partners find the difference, but do not receive the entries.
    cluster.filter = Box::new(move |to, message| {
        !(to == a && matches!(message, PeerMessage::Exchange(c) if matches!(**c, ExchangeMessage::Entries(_))))
    });
    for partner in [b, 2] {
        let partner = cluster.id(partner);
        cluster.machines[a].peer.as_mut().expect("the peer is up").repair.anti_entropy.scheduler.request(partition, partner);
    }
    cluster.wait(1_200);
    cluster.machines[a].peer.as_mut().expect("the peer is up").drop_partition(partition);
    assert!(cluster.peer(a).store().keys() < all && !cluster.peer(a).store().is_complete(partition));
    cluster.filter = Box::new(|_, _| true);
    while !cluster.peer(a).store().is_complete(partition) {
        cluster.wait(50);
    }
    assert_eq!(cluster.peer(a).store().keys(), all + 1);
    cluster.wait(5_000);
    assert_eq!((cluster.differences(), cluster.peer(a).repair.anti_entropy.scheduler.in_sync()), (vec![], (8, 8)));
}

#[test]
fn contexts_that_exceed_one_response_are_paged() {
    let mut cluster = TestCluster::new(3);
    let (a, b) = (0, 1);
    let partition = cluster.peer(b).env.cluster.partition_of(b"{g}");
    let (from, start) = (cluster.id(2), cluster.peer(2).identity().generation);
    let foreign_dot = |n: u64| Dot { actor: Actor(77), counter: Generation(5).base() + 2 * n + 1 };
    for n in 0..9_000 {
        let entry = Entry::new(Vec::new(), [foreign_dot(n)].into_iter().collect());
        let key = bytes(&format!("{{g}}{n}"));
        let apply = Apply {
            operation: OperationId(0),
            key,
            entry: pack(&entry),
            report: DotReport::Nothing,
            hint_targets: Vec::new(),
            needs_sync: false,
        };
        cluster.step(b, received(from, start, PeerMessage::Apply(apply)));
    }
    assert_eq!(cluster.peer(b).store().contexts(), 9_000);
    let tapped = Tapped::default();
    let tap = tapped.clone();
    cluster.filter = Box::new(move |to, message| {
        if to == a && matches!(message, PeerMessage::Exchange(_)) {
            tap.record(to, message);
        }
        true
    });
    let from = cluster.id(b);
    let ticket = cluster.machines[a].peer.as_mut().expect("the peer is up").repair.anti_entropy.scheduler.request(partition, from);
    cluster.wait(2_000);
    assert!(cluster.peer(a).repair.anti_entropy.scheduler.finished(partition, from) >= ticket);
    assert_eq!(cluster.peer(a).store().contexts(), 9_000);
    let pages = tapped.take().into_iter().filter(|(_, message)| {
        matches!(message, PeerMessage::Exchange(c) if matches!(&**c, ExchangeMessage::Compared(compared) if !compared.contexts.is_empty()))
    });
    let pages = pages.count();
    assert!(pages >= 2, "{pages} pages");
    // The pulled context keeps its dots from being resurrected.
    let key = "{g}4711";
    assert!(cluster.entry_at(a, key).context().contains(foreign_dot(4_711)));
}

/// Random writes and deletes under message loss, duplication, reordering and crashes. Anti-entropy alone must then converge all
/// owners on the merge of every write sent.
#[test]
fn owners_converge_on_the_merge_of_all_writes_after_random_faults() {
    for seed in 0..12 {
        nemesis_run(seed);
    }
}

fn nemesis_run(seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = TestCluster::new(3);
    let tapped = Tapped::default();
    let tap = tapped.clone();
    cluster.filter = Box::new(move |to, message| {
        if message.is_write() {
            tap.record(to, message);
        }
        true
    });
    let keys: Vec<String> = (0..12).map(|n| format!("{{g{}}}k{n}", n % 2)).collect();
    for _ in 0..rng.random_range(100..400) {
        match rng.random_range(0..100) {
            0..30 => {
                let key = &keys[rng.random_range(0..keys.len())];
                let request = match rng.random_range(0..10) {
                    0..4 => put(key, &rng.random_range(0..99u32).to_string(), &NONE),
                    4..7 => set(key, &format!("p{}", rng.random_range(0..3u32)), "1", &NONE),
                    _ => remove(key, "", &NONE),
                };
                cluster.requests += 1;
                let id = cluster.requests;
                cluster.step(rng.random_range(0..3), requested(Origin { client: 1, request: id }, request));
            }
            30..80 if !cluster.network.is_empty() => {
                let index = rng.random_range(0..cluster.network.len());
                let (to, (from, start), message) = match rng.random_range(0..10) {
                    0 => cluster.network[index].clone(),
                    _ => cluster.network.remove(index).expect("the index is in range"),
                };
                if rng.random_range(0..10) > 0 {
                    cluster.step(to, received(from, start, message));
                }
            }
            80..82 => {
                let node = rng.random_range(0..3);
                let member = cluster.id(node);
                let other = (node + 1 + rng.random_range(0..2)) % 3;
                cluster.step(other, Event::LinkDown { member });
                let (other, other_node) = (cluster.id(other), other);
                cluster.step(node, Event::LinkDown { member: other });
                let (a, b) = (cluster.peer(node).identity(), cluster.peer(other_node).identity());
                cluster.step(node, linked(&b));
                cluster.step(other_node, linked(&a));
            }
            82..84 => {
                // Crash and restart. Messages from the old generation may still be in flight, and may or may not be rejected.
                let (node, kept) = (rng.random_range(0..3), cluster.network.clone());
                cluster.now.wall_ms += 1_000;
                cluster.machines[node].peer = None;
                cluster.machines[node].held.clear();
                cluster.start(node);
                let a = cluster.peer(node).identity();
                for other in (0..3).filter(|other| *other != node) {
                    let b = cluster.peer(other).identity();
                    cluster.step(other, Event::LinkDown { member: a.member });
                    cluster.step(node, linked(&b));
                    cluster.step(other, linked(&a));
                }
                cluster.network.extend(kept);
            }
            84..86 => {
                let (node, partner) = (rng.random_range(0..3), rng.random_range(0..3));
                let (key, partner) = (&keys[rng.random_range(0..2)], cluster.id(partner));
                let partition = cluster.peer(node).env.cluster.partition_of(key.as_bytes());
                cluster.machines[node]
                    .peer
                    .as_mut()
                    .expect("the peer is up")
                    .repair
                    .anti_entropy
                    .scheduler
                    .request(partition, partner);
            }
            _ => {
                cluster.now.monotonic_ms += rng.random_range(1..400);
                cluster.now.wall_ms += 1;
                cluster.step(rng.random_range(0..3), Event::Wake);
            }
        }
    }
    // Stop injecting faults. In-flight requests finish, and then only anti-entropy runs.
    cluster.run();
    cluster.wait(130_000);
    assert_eq!(cluster.differences(), [""; 0], "seed {seed}");
    let mut merged: BTreeMap<Bytes, Entry> = BTreeMap::new();
    for (_, message) in tapped.take() {
        for apply in message.applies() {
            merged.entry(apply.key.clone()).or_default().merge(unpack(&apply.entry).expect("a packed entry"));
        }
    }
    let dots = |entry: &Entry| entry.dots().collect::<DotSet>();
    for (key, entry) in &merged {
        let key = std::str::from_utf8(key).expect("keys are UTF-8");
        for node in 0..3 {
            assert_eq!(dots(&cluster.entry_at(node, key)), dots(entry), "seed {seed}, {key} at {node}");
        }
    }
    assert!(!merged.is_empty());
}

#[test]
fn a_source_serves_the_whole_window_of_a_distant_peer() {
    use crate::limits::{FETCH_KEYS_MAX, FETCHES_SERVED_MAX, PULLS_MAX};
    let cluster = TestCluster::new(3);
    for (count, served) in [(FETCH_KEYS_MAX, FETCHES_SERVED_MAX), (FETCH_KEYS_MAX + 1, 2 * PULLS_MAX)] {
        let mut responder = crate::anti_entropy::PullResponder::default();
        let fetch =
            || crate::message::FetchEntries { pull: OperationId(1), ask: 1, partition: 0, known: 0, keys: vec![bytes("k"); count] };
        assert_eq!(
            (0..100).filter(|_| responder.begin_entries(cluster.id(1), fetch(), cluster.peer(0).store()).is_ok()).count(),
            served
        );
    }
}

#[test]
fn a_pull_holds_few_of_the_keys_that_a_short_response_stands_for() {
    const KEYS: usize = 1_000;
    let key = |number| format!("{{tag}}{}{number:04}", "x".repeat(1_000));
    let mut cluster = TestCluster::new(2);
    for number in 0..KEYS {
        cluster.put(0, &key(number), "1", &NONE);
    }

    let partition = cluster.peer(1).env.cluster.partition_of(key(0).as_bytes());
    cluster.take_sent();
    cluster.peer_mut(1).drop_partition(partition);
    cluster.wait(70_000);
    assert_eq!(cluster.peer(1).store().keys(), cluster.peer(0).store().keys());

    // The keys that are fetched between two walk requests were all pending at once.
    let mut runs = vec![0];
    for (_, message) in cluster.take_sent().into_iter().filter(|(to, _)| *to == 0) {
        let PeerMessage::Exchange(exchange) = message else { continue };
        match *exchange {
            ExchangeMessage::Walk(_) => runs.push(0),
            ExchangeMessage::FetchEntries(fetch) => *runs.last_mut().unwrap() += fetch.keys.len(),
            _ => {}
        }
    }
    assert!(runs.iter().sum::<usize>() >= KEYS && runs.iter().all(|keys| *keys < KEYS / 3), "{runs:?}");
}
