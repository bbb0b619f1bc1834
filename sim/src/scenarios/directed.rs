//! Directed runs for races that are too narrow for random seeds. Each passes on correct code and fails an oracle under its mutant.
//!
//! They use the normal simulator, with scripted crashes and an interceptor that drops or holds messages. A disk is lost only after
//! the previous loss has been repaired, so no data loss is acceptable.

mod table;

pub use table::DIRECTED;

use crate::history::crdt::PLAIN;
use crate::history::{KeyId, key_name};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::{ClientPlan, Plan};
use crate::replication::applies;
use crate::runner::case::run_plan;
use crate::workload::crdt::{compacting_increment, read_crdt};
use crate::workload::{Operation, Workload, remove};
use crate::world::{Action, World};
use henge::message::Quorum;
use henge::unstable::broken::Rule;
use henge::unstable::message::ExchangeMessage;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::PartitionId;
use henge::unstable::vclock::{Dot, Entry, unpack};

/// A scripted run.
pub struct Directed {
    /// A description of the scenario.
    pub name: &'static str,
    /// The entry point. Takes the seed and whether to print the trace.
    pub run: fn(u64, bool) -> Vec<Violation>,
    /// The mutants that it must detect.
    pub detects: &'static [Rule],
}

pub(crate) const SECOND: u64 = 1_000_000;

pub(crate) fn start_cluster((seed, print_trace): (u64, bool), peers: usize, keys: u16) -> World {
    start(quiet_plan(seed, peers, keys), print_trace)
}

/// A plan without faults or random clients.
pub(super) fn quiet_plan(seed: u64, peers: usize, keys: u16) -> Plan {
    let clients =
        ClientPlan { count: 0, keys, think_time: 1_000, blind: 0.0, contextless: 0.0, misrouted: 0.0, healed_requests: 0 };
    Plan { clients, ..Plan::fault_free(seed, peers) }
}

pub(super) fn start(plan: Plan, print_trace: bool) -> World {
    let mut world = World::new(plan, print_trace);
    world.set_up();
    wait(&mut world, 3 * SECOND);
    world
}

pub(crate) fn wait(world: &mut World, length: u64) {
    world.run_to(world.time + length);
}

/// Sends a request to `peer` and waits for it. An unacknowledged write is a violation.
pub(super) fn request(world: &mut World, client: usize, peer: usize, operation: impl FnOnce(&mut Workload) -> Operation) {
    world.submit(client, peer, operation);
    world.wait_until("the scripted request is answered", World::clients_are_done);
    if world.violations.is_empty() && !world.has_all_acknowledged(client) {
        world.violations.push(Violation::new("scenario", "a scripted write was not acknowledged"));
    }
}

/// Wipes a peer's disk and waits for anti-entropy to restore it.
fn wipe_and_restore(world: &mut World, n: usize) {
    world.lose_disk(n);
    world.wait_until("every owner is complete again", World::all_owners_complete);
}

/// The partition of an anti-entropy request.
pub(super) fn exchange_partition(message: &PeerMessage) -> Option<PartitionId> {
    let PeerMessage::Exchange(exchange) = message else { return None };
    match &**exchange {
        ExchangeMessage::Compare(compare) => Some(PartitionId(compare.partition)),
        ExchangeMessage::Walk(walk) => Some(PartitionId(walk.partition)),
        ExchangeMessage::FetchEntries(fetch) => Some(PartitionId(fetch.partition)),
        _ => None,
    }
}

pub(super) fn is_apply_of(message: &PeerMessage, key: KeyId) -> bool {
    applies(message).iter().any(|apply| apply.key == key_name(key))
}

fn is_between(pair: (usize, usize), from: usize, to: usize) -> bool {
    pair == (from, to) || pair == (to, from)
}

/// Three keys of one partition.
pub(super) fn colocated_keys(world: &World) -> [KeyId; 3] {
    let together = |first: &KeyId| {
        let same: Vec<KeyId> = world.keys().filter(|key| world.partition(*key) == world.partition(*first)).take(3).collect();
        <[KeyId; 3]>::try_from(same).ok()
    };
    world.keys().find_map(|first| together(&first)).expect("there are more than twice as many keys as partitions")
}

/// Peer b has lost its disk and pulls from a, which has deleted a key; c has missed the delete. After b has compared that key, but
/// before the exchange ends, a late duplicate of the deleted write arrives. Later a loses its disk.
fn late_arrival(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 80);
    let (a, b, c) = (0, 1, 2);
    let [key, second, third] = colocated_keys(&world);
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    world.intercept(move |from, to, message| match is_between((c, b), from, to) && from == c && is_apply_of(message, key) {
        true => Action::SendAndHold,
        false => Action::Send,
    });
    request(&mut world, client, c, |workload| workload.put_plain(key, Quorum::All));
    world.stop_intercepting();
    request(&mut world, client, c, |workload| workload.put_plain(second, Quorum::All));
    request(&mut world, client, c, |workload| workload.put_plain(third, Quorum::All));
    let late = world.take_held_messages();
    wait(&mut world, SECOND);

    let is_blocked = move |from: usize, to: usize, message: &PeerMessage| {
        (to == c && is_apply_of(message, key)) || ((from == c || to == c) && exchange_partition(message) == Some(partition))
    };
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    request(&mut world, client, a, |_| remove(key, "", Quorum::Default));
    wait(&mut world, SECOND);

    world.intercept(move |from, to, message| match message {
        PeerMessage::Exchange(exchange) if (from, to) == (a, b) && matches!(**exchange, ExchangeMessage::Entries(_)) => {
            Action::Hold
        }
        message if is_blocked(from, to, message) => Action::Drop,
        _ => Action::Send,
    });
    world.lose_disk(b);
    world.wait_until("b pulls from a", |world| !world.held_messages.is_empty());
    world.deliver_held(late);
    wait(&mut world, SECOND / 10);
    let entries = world.take_held_messages();
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    world.deliver_held(entries);
    wait(&mut world, SECOND / 5);
    // From here on only b and c run anti-entropy for the partition.
    world.intercept(move |from, to, message| match (from == a || to == a) && exchange_partition(message) == Some(partition) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.wait_until("b is complete again", World::all_owners_complete);
    world.stop_intercepting();
    wipe_and_restore(&mut world, a);
    world.heal_and_check();
    world.violations
}

/// A write held only by fallback nodes is deleted at two owners; the third can learn of the delete only by anti-entropy. The first
/// two lose their disks and are restored, one after the other. Then the hints are delivered.
fn delete_before_write(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 5, 4);
    let key = KeyId(0);
    let owners = world.owners(key);
    let (a, b, c) = (owners[0], owners[1], owners[2]);
    let others: Vec<usize> = (0..5).filter(|n| !owners.contains(n)).collect();
    for (owner, other) in owners.iter().flat_map(|owner| others.iter().map(move |other| (*owner, *other))) {
        world.network.set_cut(owner, other, true);
        world.network.set_cut(other, owner, true);
        world.break_link(owner, other, 1_000);
    }
    wait(&mut world, 20 * SECOND);
    let client = world.add_scripted_client();
    request(&mut world, client, others[0], |workload| workload.put_plain(key, Quorum::Default));
    world.intercept(move |from, to, message| match (to == b || others.contains(&from)) && is_apply_of(message, key) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.network.heal();
    world.wait_until("all peers reconnect", World::is_fully_connected);
    request(&mut world, client, a, |_| remove(key, "", Quorum::Default));
    wipe_and_restore(&mut world, c);
    wipe_and_restore(&mut world, a);
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// Peer a overwrites a fully replicated value and loses power before syncing. That generation's clock gap is sealed. Then b
/// restarts and receives a's delayed write.
fn write_from_ended_generation(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b, key) = (0, 1, KeyId(0));
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    wait(&mut world, SECOND);
    let unknown = Dot { actor: world.nodes[a].actor, counter: world.nodes[a].start.base() + 2 };
    write_then_cut_power(&mut world, client, a, key, move |to| if to == b { Action::Hold } else { Action::Drop });
    world.wait_until("the replication message is intercepted", |world| !world.held_messages.is_empty());
    world.stop_intercepting();
    let is_sealed =
        move |world: &World| world.nodes[b].peer.as_ref().is_some_and(|peer| peer.store().clock(partition).contains(unknown));
    world.wait_until("the ended generation is sealed", is_sealed);
    // A peer that has reconnected to a knows that the generation has ended. Restart b, so that it has had no handshake yet.
    world.go_down(b, Down::Kill);
    world.start_node(b);
    let late = world.take_held_messages();
    world.deliver_held(late);
    wait(&mut world, SECOND);
    world.heal_and_check();
    world.violations
}

/// Writes a key at peer `n`, which loses power before the write reaches its disk. `action` decides, by recipient, what happens to
/// the replication messages.
pub(super) fn write_then_cut_power(
    world: &mut World,
    client: usize,
    n: usize,
    key: KeyId,
    action: impl Fn(usize) -> Action + 'static,
) {
    world.intercept(move |from, to, message| match from == n && is_apply_of(message, key) {
        true => action(to),
        false => Action::Send,
    });
    world.submit(client, n, |workload| workload.put_plain(key, Quorum::Exactly(1)));
    cut_power_before_sync(world, n);
    world.stop_client(client);
}

/// Discards a peer's disk jobs for 10 ms, and then cuts its power.
pub(super) fn cut_power_before_sync(world: &mut World, n: usize) {
    for _ in 0..200 {
        wait(world, 50);
        world.nodes[n].jobs.clear();
    }
    world.go_down(n, Down::PowerCut);
}

/// An owner drops its copy of a partition and regains ownership before pulling anything. It must not reuse dots.
fn regained_partition(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, key) = (0, KeyId(0));
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    wait(&mut world, 5 * SECOND);
    let partition = world.partition(key);
    world.reset_partition(a, partition);
    let other = world.add_scripted_client();
    request(&mut world, other, a, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("every owner is complete again", World::all_owners_complete);
    world.heal_and_check();
    world.violations
}

/// Peer a has missed a write that b and c hold. Peer b loses its disk during their anti-entropy exchange.
fn source_wiped_during_exchange(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b, c, key) = (0, 1, 2, KeyId(0));
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    let is_walk = |message: &PeerMessage| matches!(message, PeerMessage::Exchange(exchange) if matches!(**exchange, ExchangeMessage::Walk(_)));
    let is_blocked = move |from: usize, to: usize, message: &PeerMessage| {
        (to == a && is_apply_of(message, key)) || ((from == c || to == c) && exchange_partition(message) == Some(partition))
    };
    world.intercept(move |from, to, message| match message {
        message if is_blocked(from, to, message) => Action::Drop,
        message if (from, to) == (a, b) && is_walk(message) => Action::Hold,
        _ => Action::Send,
    });
    request(&mut world, client, b, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("a pulls from b", |world| !world.held_messages.is_empty());
    world.lose_disk(b);
    world.wait_until("b is up again", World::is_fully_connected);
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    let walk = world.take_held_messages();
    world.deliver_held(walk);
    wait(&mut world, 5 * SECOND);
    world.stop_intercepting();
    world.wait_until("every owner is complete again", World::all_owners_complete);
    world.heal_and_check();
    world.violations
}

fn seal_with_pending_hint(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_held_only_by_fallback(seed, print_trace, |_| false)
}

fn seal_without_fence_ack(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_held_only_by_fallback(seed, print_trace, |message| matches!(message, PeerMessage::FencePromise(_)))
}

/// One of three owners is down. Owner a coordinates a write that only the fallback node acknowledges, and loses power before
/// syncing. After all reconnect, hint delivery is blocked for a while. `is_lost` selects further messages of the fallback node to
/// drop.
fn write_held_only_by_fallback(seed: u64, print_trace: bool, is_lost: fn(&PeerMessage) -> bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 4, 4);
    let key = KeyId(0);
    let owners = world.owners(key);
    let (a, c) = (owners[0], owners[2]);
    let fallback = (0..4).find(|n| !owners.contains(n)).expect("three of four peers own the key");
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::Default));
    world.nodes[c].stays_down = true;
    world.go_down(c, Down::Kill);
    wait(&mut world, 20 * SECOND);
    write_then_cut_power(&mut world, client, a, key, move |to| if to == fallback { Action::Send } else { Action::Drop });
    if world.violations.is_empty() && !world.has_all_acknowledged(client) {
        world.violations.push(Violation::new("scenario", "the fallback node did not acknowledge the write"));
    }
    world.intercept(move |from, _, message| match from == fallback && (is_apply_of(message, key) || is_lost(message)) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.nodes[c].stays_down = false;
    world.start_node(c);
    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(&mut world, 60 * SECOND);
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// All three owners hold an increment. Peer a compacts the counter twice, and only the second compaction reaches b and c. The
/// counter is then read while a is partitioned away.
fn unreplicated_counter_compaction(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b) = (0, 1);
    let (adder, reader) = (world.add_counter_client(0), world.add_counter_client(1));
    request(&mut world, adder, a, |_| compacting_increment(PLAIN, 0, Quorum::All));
    let first = Dot { actor: world.nodes[a].actor, counter: world.nodes[a].start.base() + 2 };
    let is_second_compaction = move |entry: Entry| entry.live().iter().any(|version| version.dot > first);
    let carries_second_compaction =
        move |message: &PeerMessage| applies(message).iter().any(|apply| unpack(&apply.entry).is_ok_and(is_second_compaction));
    let replicates_counter = |message: &PeerMessage| is_apply_of(message, PLAIN) || exchange_partition(message).is_some();
    world.intercept(move |from, _, message| {
        match from == a && replicates_counter(message) && !carries_second_compaction(message) {
            true => Action::Drop,
            false => Action::Send,
        }
    });
    world.submit(adder, a, |_| compacting_increment(PLAIN, 0, Quorum::Default));
    world.wait_until("the first compaction times out", World::clients_are_done);
    wait(&mut world, SECOND);
    world.submit(adder, a, |_| compacting_increment(PLAIN, 0, Quorum::Default));
    world.wait_until("the second compaction is acknowledged", World::clients_are_done);
    wait(&mut world, SECOND);
    world.intercept(move |from, to, _| if from == a || to == a { Action::Drop } else { Action::Send });
    // Wait until no write can be in flight, since the oracle would then tolerate an overcount.
    wait(&mut world, 30 * SECOND);
    request(&mut world, reader, b, |_| read_crdt(PLAIN, Quorum::Default));
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// A compaction at a reaches the other owners, but not a's disk. After its restart, a must not absorb the same amounts again.
fn forgotten_counter_compaction(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let a = 0;
    let [before, during, after] = [0, 1, 2].map(|digit| world.add_counter_client(digit));
    request(&mut world, before, a, |_| compacting_increment(PLAIN, 0, Quorum::All));
    wait(&mut world, SECOND);

    world.intercept(|_, _, message| if exchange_partition(message).is_some() { Action::Drop } else { Action::Send });
    // With a larger W, the increments would first read the other owners.
    world.submit(during, a, |_| compacting_increment(PLAIN, 1, Quorum::Exactly(1)));
    cut_power_before_sync(&mut world, a);
    world.stop_client(during);

    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(&mut world, SECOND);
    request(&mut world, after, a, |_| compacting_increment(PLAIN, 2, Quorum::Exactly(1)));

    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// Gossip declares c dead while its links stay up. Peer a then learns of its return only from b, since a heartbeat or any other
/// message of c would reveal it too.
fn member_returns_without_heartbeats(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 1);
    let [a, c] = [0, 2];

    world.nodes[c].drops_heartbeats = true;
    world.intercept(move |from, to, _| if from == c || to == c { Action::Drop } else { Action::Send });
    wait(&mut world, 30 * SECOND);
    world.intercept(move |from, to, _| if (from, to) == (c, a) { Action::Drop } else { Action::Send });
    wait(&mut world, 60 * SECOND);

    world.intercept(move |from, to, message| match message {
        PeerMessage::Applied(_) => Action::Send,
        _ if (from, to) == (c, a) => Action::Drop,
        _ => Action::Send,
    });
    let client = world.add_scripted_client();
    world.submit(client, a, |workload| workload.put_plain(KeyId(0), Quorum::All));
    world.wait_until("the write is answered", World::clients_are_done);
    if !world.has_all_acknowledged(client) {
        world.violations.push(Violation::new("liveness", "a member that has returned is still treated as down"));
    }

    world.nodes[c].drops_heartbeats = false;
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// A write at a is not replicated. Its record is corrupted, then abandoned because no replica can repair it. The client retries.
fn retry_after_record_loss(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 60);
    let (a, key) = (0, KeyId(0));
    let partition = world.partition(key);
    let (client, other) = (world.add_scripted_client(), world.add_scripted_client());
    world.intercept(move |from, _, message| {
        match (from == a && is_apply_of(message, key)) || exchange_partition(message) == Some(partition) {
            true => Action::Drop,
            false => Action::Send,
        }
    });
    world.submit(client, a, |workload| workload.put_plain(key, Quorum::Default));
    wait(&mut world, SECOND / 10);
    world.suspend_client(client);
    // Write enough to evict the record from a's memory.
    for key in (1..60).map(KeyId) {
        world.submit(other, a, |workload| workload.put_plain(key, Quorum::Default));
        wait(&mut world, SECOND / 20);
    }
    // Let the first attempt time out.
    wait(&mut world, 5 * SECOND);
    if !world.damage_record_of(a, key) {
        world.violations.push(Violation::new("scenario", "cannot corrupt the record of the first attempt"));
    }
    // This retry detects the corruption and blocks on a repair that cannot succeed.
    world.retry_request(client);
    world.suspend_client(client);
    wait(&mut world, 20 * SECOND);
    world.stop_intercepting();
    world.retry_request(client);
    world.wait_until("the client is done", World::clients_are_done);
    world.heal_and_check();
    world.violations
}

/// A client of another peer must not notice that the coordinator of its write is stopped gracefully.
fn stop_during_forward(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 5, 1);
    let key = KeyId(0);
    let owners = world.owners(key);
    let outsider = (0..5).find(|n| !owners.contains(n)).expect("three of five peers own the key");
    let client = world.add_scripted_client();
    world.intercept(|_, _, message| if matches!(message, PeerMessage::Applied(_)) { Action::Hold } else { Action::Send });
    world.submit(client, outsider, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("a replica acknowledges", |world| !world.held_messages.is_empty());
    world.drain(owners[0]);
    wait(&mut world, SECOND / 10);
    world.stop_intercepting();
    let acknowledgements = world.take_held_messages();
    world.deliver_held(acknowledgements);
    world.wait_until("the write is answered", World::clients_are_done);
    if !world.has_all_acknowledged(client) || world.stats.retries > 0 {
        world.violations.push(Violation::new("liveness", "a graceful stop failed a forwarded write"));
    }
    wait(&mut world, 3 * SECOND);
    world.heal_and_check();
    world.violations
}

/// Busy clients write to few partitions, whose checkpoints are frequent and take many steps. The only faults are crashes.
fn writes_during_checkpoints(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = Plan { partitions: 8, fault_phase: 2 * SECOND, idles_after_healing: false, ..quiet_plan(seed, 3, 400) };
    plan.clients.count = 6;
    plan.tuning.bounds.checkpoint_bytes_min = 500;
    plan.tuning.bounds.compaction_piece_bytes = 20;
    plan.process.crash_interval = Some(SECOND / 2);
    run_plan(plan, print_trace).violations
}
