//! Directed runs in which a replica has missed or lost a write, and depends on anti-entropy, hints or a read to get it.

use super::directed::{
    SECOND, colocated_keys, exchange_partition, is_apply_of, quiet_plan, request, start, wait, write_then_cut_power,
};
use super::ring_changes::{block, expect, finish};
use crate::history::KeyId;
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::workload::remove;
use crate::world::{Action, World};
use henge::message::Quorum;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::storage::Store;

/// Few partitions keep the runs short, and make keys share them.
fn start_small(seed: u64, print_trace: bool, peers: usize) -> World {
    start(Plan { partitions: 8, idles_after_healing: false, ..quiet_plan(seed, peers, 17) }, print_trace)
}

fn store(world: &World, n: usize) -> Option<&Store> {
    world.nodes[n].peer.as_ref().map(|peer| peer.store())
}

/// Adds a client that has read `key` at `peer`, so that its next write has exactly that context.
fn add_reader(world: &mut World, peer: usize, key: KeyId) -> usize {
    let client = world.add_scripted_client();
    request(world, client, peer, |workload| workload.get(key, "", Quorum::Default));
    client
}

/// Peer a salvages a log in which a key's newest record is corrupt. An older record survives, as does a clock with the lost
/// version. Trusting that clock would make the version look superseded.
pub(super) fn clock_outlives_record(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 3);
    let (a, b) = (0, 1);
    let [key, filler, missed] = colocated_keys(&world);
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    // The filler keeps the corruption away from the clock record.
    for key in [key, key, filler] {
        request(&mut world, client, b, |workload| workload.put_plain(key, Quorum::All));
    }
    // A pull logs the clock only if it has a dot that no entry supplied.
    block(&mut world, move |_, to, message| to == a && (is_apply_of(message, missed) || exchange_partition(message).is_some()));
    request(&mut world, client, b, |workload| workload.put_plain(missed, Quorum::Default));
    request(&mut world, client, b, |_| remove(missed, "", Quorum::Default));
    block(&mut world, move |_, to, message| to == a && is_apply_of(message, missed));
    world.wait_until("a merges the clock", |world| {
        store(world, a).zip(store(world, b)).is_some_and(|(a, b)| a.clock(partition) == b.clock(partition))
    });
    request(&mut world, client, b, |workload| workload.put_plain(filler, Quorum::All));
    wait(&mut world, SECOND);

    let actor = world.nodes[a].actor;
    let is_damaged = world.damage_record_of(a, key);
    world.go_down(a, Down::Kill);
    world.start_node(a);
    let is_salvaged = is_damaged && world.nodes[a].actor != actor;
    expect(&mut world, "scenario", is_salvaged, "the log was not salvaged");
    finish(world)
}

/// Peers a and b acknowledge a write. Then b loses its disk and can pull only from c, which missed the write. A read that reaches
/// only b and c must not report the key as absent.
pub(super) fn read_during_restore(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 3);
    let (a, b, c, key) = (0, 1, 2, KeyId(0));
    let client = world.add_scripted_client();
    block(&mut world, move |_, to, message| (to == c && is_apply_of(message, key)) || exchange_partition(message).is_some());
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::Default));
    world.lose_disk(b);
    let partition = world.partition(key);
    block(&mut world, move |_, to, message| {
        let asks_for_key = matches!(message, PeerMessage::Fetch(_)) || exchange_partition(message) == Some(partition);
        is_apply_of(message, key) || (to == a && asks_for_key)
    });
    world.wait_until("b has pulled from c", |world| {
        store(world, b).is_some_and(|store| store.completeness(partition).exchange_progress(3).0 > 0)
    });
    add_reader(&mut world, c, key);
    finish(world)
}

/// One owner is down. The other two each coordinate a write that reaches only the fallback node, and lose power before syncing. The
/// hint must keep both siblings, and outlast a delivery that is lost.
pub(super) fn siblings_only_in_hint(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 4);
    let key = KeyId(0);
    let owners = world.owners(key);
    let (a, b, c) = (owners[0], owners[1], owners[2]);
    let fallback = (0..4).find(|n| !owners.contains(n)).expect("three of four peers own the key");
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    let writers = [a, b].map(|owner| (add_reader(&mut world, owner, key), owner));
    world.nodes[c].stays_down = true;
    world.go_down(c, Down::Kill);
    for (writer, owner) in writers {
        wait(&mut world, 20 * SECOND);
        write_then_cut_power(&mut world, writer, owner, key, move |to| if to == fallback { Action::Send } else { Action::Drop });
        let is_acknowledged = world.has_all_acknowledged(writer);
        expect(&mut world, "scenario", is_acknowledged, "the fallback node did not acknowledge the write");
    }
    world
        .intercept(move |from, _, message| if from == fallback && is_apply_of(message, key) { Action::Hold } else { Action::Send });
    world.nodes[c].stays_down = false;
    world.start_node(c);
    world.wait_until("the hint is sent", |world| !world.held_messages.is_empty());
    world.held_messages.clear();
    finish(world)
}

/// Peer c misses a delete, which leaves no trace on the other owners. Its Merkle walk must notice the key that only it holds.
pub(super) fn missed_delete(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 3);
    let (a, c, key) = (0, 2, KeyId(0));
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    block(&mut world, move |_, to, message| to == c && is_apply_of(message, key));
    request(&mut world, client, a, |_| remove(key, "", Quorum::Default));
    // Outlast the request's deadline, so that the delete is not resent.
    wait(&mut world, 5 * SECOND);
    finish(world)
}

/// A client reads a leaf and overwrites it at c, which has missed it. Unless c fetches the leaf, it remains as a false sibling.
pub(super) fn patch_at_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 3);
    let (a, c, key) = (0, 2, KeyId(0));
    let writer = world.add_scripted_client();
    block(&mut world, move |_, to, message| (to == c && is_apply_of(message, key)) || exchange_partition(message).is_some());
    request(&mut world, writer, a, |workload| workload.set_path(key, "a", Quorum::Default));
    let reader = add_reader(&mut world, a, key);
    // With a larger W, it would read a majority anyway.
    request(&mut world, reader, c, |workload| workload.set_path(key, "a", Quorum::Exactly(1)));
    finish(world)
}

/// Peer c has missed an overwrite, and coordinates a plain delete without a context. Its probe must collect the newer version.
pub(super) fn delete_at_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_small(seed, print_trace, 3);
    let (a, c, key) = (0, 2, KeyId(0));
    let (writer, remover) = (world.add_scripted_client(), world.add_scripted_client());
    request(&mut world, writer, a, |workload| workload.put_plain(key, Quorum::All));
    block(&mut world, move |_, to, message| (to == c && is_apply_of(message, key)) || exchange_partition(message).is_some());
    request(&mut world, writer, a, |workload| workload.put_plain(key, Quorum::Default));
    wait(&mut world, SECOND / 10);
    request(&mut world, remover, c, |_| remove(key, "", Quorum::Exactly(2)));
    finish(world)
}
