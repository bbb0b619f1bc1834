//! Directed runs in which a replica has missed writes, and the explicit contexts of later ones make its memory scarce.

use super::directed::{SECOND, exchange_partition, start, wait};
use super::requests::{is_written, put, remove};
use super::ring_changes::{block, expect};
use super::transactions::{self, MOMENT, block_applies};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::request::NativeRequest;
use crate::world::{Action, World};
use henge::unstable::limits::PULL_REQUESTS_MAX;
use henge::unstable::message::{ExchangeMessage, OperationId};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::storage::Store;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const MEMORY_BYTES: usize = 4 << 20;
/// The contexts' share of the memory. The peer refuses its clients' new keys above 26 of these, and all new keys above 28.
const SHARE_BYTES: usize = MEMORY_BYTES / 32;
const KEY_BYTES: usize = 4_000;
/// The contexts of this many long keys exceed their share.
const COSTLY_KEYS: usize = 40;
/// The replica that falls behind.
const LAGGARD: usize = 2;

fn start_peers(seed: u64, print_trace: bool) -> World {
    let mut plan = Plan { partitions: 32, ..transactions::plan(seed, 3) };
    plan.tuning.bounds.memory_bytes = MEMORY_BYTES;
    start(plan, print_trace)
}

/// All of these are in one partition.
fn long_key(name: &str, number: usize) -> String {
    format!("{:x<KEY_BYTES$}", format!("{{long}}{name}{number}:"))
}

fn write(world: &mut World, request: NativeRequest) {
    let is_acked = is_written(world, 0, request);
    expect(world, "scenario", is_acked, "a scripted write was not acknowledged");
}

fn put_all(world: &mut World, keys: impl IntoIterator<Item = String>) {
    for key in keys {
        write(world, NativeRequest::Put(put(&key, 0)));
    }
    wait(world, MOMENT);
}

/// Writes keys that the laggard misses. It then gets writes again, but cannot pull.
fn put_past_laggard(world: &mut World, keys: impl IntoIterator<Item = String>) {
    block_applies(world, |_, to, _| to == LAGGARD);
    put_all(world, keys);
    block_applies(world, |_, _, _| false);
}

fn store(world: &World) -> &Store {
    world.nodes[LAGGARD].peer.as_ref().expect("the peer is up").store()
}

/// Brings the laggard's memory to this many shares, or with 0 to that of its data alone.
fn fill(world: &mut World, shares: usize) {
    let peer = world.nodes[LAGGARD].peer.as_mut().expect("the peer is up");
    peer.set_memory_overhead(0);
    let held = peer.store().memory().held;
    peer.set_memory_overhead((shares * SHARE_BYTES).saturating_sub(held));
}

fn expect_recovery(mut world: World, keys: usize) -> Vec<Violation> {
    world.stop_intercepting();
    fill(&mut world, 0);
    world.poll_until(120 * SECOND, "convergence", "the replica has caught up", |world| {
        store(world).keys() == keys as u64 && store(world).contexts() == 0
    });
    world.violations
}

/// Keys come and go at the other owners, while the laggard has no room for the one that it has missed.
pub(super) fn keys_come_and_go(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    fill(&mut world, 29);
    put_all(&mut world, [long_key("kept", 0)]);

    for number in 0..3 * COSTLY_KEYS {
        let key = long_key("brief", number);
        write(&mut world, NativeRequest::Put(put(&key, 0)));
        write(&mut world, remove(&key));
    }

    let contexts = store(&world).contexts();
    expect(&mut world, "scenario", contexts > 0, "the replica has not fallen behind");
    expect(&mut world, "resource", contexts <= COSTLY_KEYS as u64, &format!("a full replica keeps {contexts} contexts"));
    expect_recovery(world, 1)
}

/// The laggard has room for only a part of the keys that it has missed in one partition.
pub(super) fn missed_keys_do_not_fit(seed: u64, print_trace: bool) -> Vec<Violation> {
    const MISSED_KEYS: usize = 150;

    let mut world = start_peers(seed, print_trace);
    put_past_laggard(&mut world, (0..MISSED_KEYS).map(|number| long_key("missed", number)));
    put_all(&mut world, (0..COSTLY_KEYS).map(|number| long_key("later", number)));
    fill(&mut world, 27);

    world.stop_intercepting();
    wait(&mut world, 15 * SECOND);
    let contexts = store(&world).contexts();
    expect(&mut world, "scenario", contexts >= COSTLY_KEYS as u64, "the replica has caught up");
    expect(&mut world, "resource", contexts == COSTLY_KEYS as u64, &format!("pulls that cannot finish left {contexts} contexts"));
    expect_recovery(world, MISSED_KEYS + COSTLY_KEYS)
}

/// The laggard has missed keys in nearly all partitions. The one with the costly contexts cannot be pulled, so memory stays scarce.
pub(super) fn many_partitions_lag(seed: u64, print_trace: bool) -> Vec<Violation> {
    const SHORT_KEYS: usize = 100;

    let mut world = start_peers(seed, print_trace);
    let short_keys = |name: &'static str| (0..SHORT_KEYS).map(move |number| format!("{name}{number}"));
    put_past_laggard(&mut world, short_keys("missed").chain([long_key("missed", 0)]));
    put_all(&mut world, short_keys("later").chain((0..COSTLY_KEYS).map(|number| long_key("later", number))));
    fill(&mut world, 25);
    block(&mut world, |_, _, message| exchange_partition(message).is_some());
    wait(&mut world, 3 * SECOND);

    let costly = world.partition_of(b"{long}");
    let requests = Rc::new(RefCell::new(Vec::new()));
    let seen = requests.clone();
    world.intercept(move |from, _, message| {
        if exchange_partition(message) == Some(costly) {
            return Action::Drop;
        }
        seen.borrow_mut().extend(requesting_pull(message).filter(|_| from == LAGGARD));
        Action::Send
    });
    wait(&mut world, 15 * SECOND);

    let pulls = BTreeSet::from_iter(requests.borrow().iter().copied()).len();
    let under_way = most_under_way(&requests.borrow());
    expect(&mut world, "scenario", pulls > 3 * PULL_REQUESTS_MAX, &format!("only {pulls} pulls ran"));
    expect(&mut world, "resource", under_way <= 2 * PULL_REQUESTS_MAX, &format!("{under_way} pulls were under way at once"));
    expect_recovery(world, 2 * SHORT_KEYS + COSTLY_KEYS + 1)
}

fn requesting_pull(message: &PeerMessage) -> Option<OperationId> {
    let PeerMessage::Exchange(exchange) = message else { return None };
    match &**exchange {
        ExchangeMessage::Compare(compare) => Some(compare.pull),
        ExchangeMessage::Walk(walk) => Some(walk.pull),
        ExchangeMessage::FetchEntries(fetch) => Some(fetch.pull),
        _ => None,
    }
}

/// The most pulls that were between two of their requests at one time.
fn most_under_way(requests: &[OperationId]) -> usize {
    let under_way_at = |index| {
        let (earlier, later) = requests.split_at(index);
        BTreeSet::from_iter(earlier).intersection(&BTreeSet::from_iter(later)).count()
    };
    (0..requests.len()).map(under_way_at).max().unwrap_or(0)
}
