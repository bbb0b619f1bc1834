//! Directed runs with six peers in three distant zones, and so one owner of each key per zone. The site oracle judges the replies.

use super::directed::{SECOND, start, wait};
use super::redis::block_writes;
use super::ring_changes::{expect, finish};
use super::transactions::{self, block_applies};
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::plan::sites::SitePlan;
use crate::rng::SimRng;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use crate::world::sites::{LOCAL, Loss, send_checked};
use henge::message::Quorum;
use henge::unstable::redis::{Quorums, Response};

const PEERS: usize = 6;
pub(super) const TAG: &str = "{site}";
pub(super) const MAJORITY: Quorums = Quorums { r: Quorum::Default, w: Quorum::Default };
/// The length of an outage (microseconds).
pub(super) const OUTAGE: u64 = 100 * SECOND;

pub(super) fn plan(seed: u64, redis: RedisPlan) -> Plan {
    let sites = Some(SitePlan { delays: [20_000, 30_000, 40_000], has_outages: false, is_calm: true, clients: 0 });
    let mut plan = Plan { zones: 3, sites, redis: Some(redis), ..transactions::plan(seed, PEERS) };
    plan.make_calm();
    plan
}

/// Returns the owners of the keys.
pub(super) fn start_sites(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(plan(seed, RedisPlan::default()), print_trace);
    world.faults_active = true;
    let owners = world.owners_of(world.partition_of(TAG.as_bytes())).try_into().expect("there are three owners");
    (world, owners)
}

/// The other peer of the same zone.
pub(super) fn neighbour(peer: usize) -> usize {
    (peer + PEERS / 2) % PEERS
}

/// Runs commands, in which `#` is the hash tag. Returns the last reply.
pub(super) fn run(world: &mut World, peer: usize, quorums: Quorums, commands: &str) -> Option<Response> {
    let commands = commands.replace('#', TAG);
    let send = |command: &str| {
        let command = command.to_string();
        world.run_task(peer, async move |task| send_checked(&Frontend::new(task), quorums, command).await)
    };
    Vec::from_iter(commands.split("; ").map(send)).pop().flatten()
}

pub(super) fn expect_reply(world: &mut World, peer: usize, quorums: Quorums, commands: &str, expected: Response) {
    let reply = run(world, peer, quorums, commands);
    expect(world, "site", reply.as_ref() == Some(&expected), &format!("{commands} got {reply:?} instead of {expected:?}"));
}

pub(super) fn lose_zone_of(world: &mut World, peer: usize, loss: Loss) {
    world.lose_zone(world.plan.zone_of(peer), loss, OUTAGE, SimRng::new(world.plan.seed, 0));
}

/// The links stay open.
pub(super) fn cut_from_other_zones(world: &mut World, peer: usize) {
    for far in (0..PEERS).filter(|far| ![peer, neighbour(peer)].contains(far)) {
        world.network.set_cut(peer, far, true);
        world.network.set_cut(far, peer, true);
    }
}

/// Every peer takes reads, writes and scans.
pub(super) fn commands_stay_in_their_site(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_sites(seed, print_trace);
    for peer in 0..PEERS {
        run(&mut world, peer, LOCAL, "SET #a 1; INCR #n; MGET #a #b; SADD #s 1; SREM #s 1; HSET #h 1 x; HDEL #h 1; DEL #a; SCAN 0");
    }
    finish(world)
}

/// An owner loses its links to the other zones shortly before its neighbour does, and reports that first.
pub(super) fn owner_notices_the_cut_first(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [.., owner]) = start_sites(seed, print_trace);
    for peer in [owner, neighbour(owner)] {
        cut_from_other_zones(&mut world, peer);
        wait(&mut world, SECOND / 5);
    }
    for count in 1..=50 {
        expect_reply(&mut world, neighbour(owner), LOCAL, "INCR #count", Response::Integer(count));
        wait(&mut world, SECOND / 100);
    }
    finish(world)
}

/// A site returns after it has declared all others dead, and tells them so.
pub(super) fn long_cut_heals(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_sites(seed, print_trace);
    cut_from_other_zones(&mut world, third);
    cut_from_other_zones(&mut world, neighbour(third));
    wait(&mut world, 40 * SECOND);
    world.network.heal();
    wait(&mut world, SECOND / 2);
    for peer in [first, neighbour(second), third].into_iter().cycle().take(300) {
        world.spawn(peer, async |task| {
            let frontend = Frontend::new(task);
            send_checked(&frontend, LOCAL, format!("EXISTS {TAG}a")).await;
            let reply = send_checked(&frontend, MAJORITY, format!("EXISTS {TAG}a")).await;
            frontend
                .task
                .effect(move |world| expect(world, "site", reply == Response::Integer(0), &format!("EXISTS got {reply:?}")));
        });
        wait(&mut world, SECOND / 100);
    }
    wait(&mut world, SECOND);
    finish(world)
}

/// A string has yet to leave its site when it is incremented, which takes a transaction.
pub(super) fn increment_of_a_local_string(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [proposer, second, third]) = start_sites(seed, print_trace);
    // The proposer's majority is itself and the nearer one.
    let far = std::cmp::max_by_key(second, third, |owner| world.plan.distance(proposer, *owner));
    block_applies(&mut world, move |from, _, _| from == far);
    expect_reply(&mut world, neighbour(far), LOCAL, "SET #n 100", OK);
    block_applies(&mut world, |_, _, _| false);
    let increment = async |task| Connection::with_quorums(&Frontend::new(task), LOCAL).send(format!("INCR {TAG}n")).await;
    let reply = world.run_task(neighbour(far), increment);
    expect(&mut world, "site", reply == Some(Response::Integer(101)), &format!("INCR after SET 100 got {reply:?}"));
    finish(world)
}

/// The site that is cut off has missed an expiry, so it must not report that there is none.
pub(super) fn persist_at_a_cut_off_site(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, _, third]) = start_sites(seed, print_trace);
    expect_reply(&mut world, first, Quorums { w: Quorum::All, ..LOCAL }, "SET #a 1", OK);
    lose_zone_of(&mut world, third, Loss::Cut);
    wait(&mut world, SECOND);
    expect_reply(&mut world, first, MAJORITY, "EXPIRE #a 100000", Response::Integer(1));
    let persist = async |task| Connection::with_quorums(&Frontend::new(task), LOCAL).send(format!("PERSIST {TAG}a")).await;
    let reply = world.run_task(third, persist);
    expect(&mut world, "site", matches!(reply, Some(Response::Error(_))), &format!("PERSIST without a majority got {reply:?}"));
    finish(world)
}

/// A counter loses its TTL while a site is cut off, which lasts beyond that TTL and the grace period.
pub(super) fn counter_outlives_its_old_ttl(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, _, third]) = start_sites(seed, print_trace);
    expect_reply(&mut world, first, MAJORITY, "INCRBY #n 100; EXPIRE #n 8", Response::Integer(1));
    wait(&mut world, SECOND);
    lose_zone_of(&mut world, third, Loss::Cut);
    wait(&mut world, SECOND);
    expect_reply(&mut world, first, MAJORITY, "PERSIST #n", Response::Integer(1));
    wait(&mut world, OUTAGE + 30 * SECOND);
    expect_reply(&mut world, third, MAJORITY, "INCR #n", Response::Integer(101));
    finish(world)
}

/// After READONLY at a stale owner, SISMEMBER is stale and SADD is not.
pub(super) fn write_after_readonly(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_sites(seed, print_trace);
    block_writes(&mut world, owners);
    expect_reply(&mut world, first, MAJORITY, "SADD #s x", Response::Integer(1));
    let replies = world.run_task(stale, async |task| {
        let mut connection = Connection::new(&Frontend::new(task));
        connection.send("READONLY".to_string()).await;
        [connection.send(format!("SISMEMBER {TAG}s x")).await, connection.send(format!("SADD {TAG}s x")).await]
    });
    expect(&mut world, "redis", replies == Some([0, 0].map(Response::Integer)), &format!("SISMEMBER and SADD got {replies:?}"));
    finish(world)
}

/// The zone of the first owner, which serves the locks and proposes, is cut off in one run and stopped in another.
pub fn first_zone_is_lost(seed: u64) -> Vec<Violation> {
    let lose = |loss| {
        let (mut world, [first, second, third]) = start_sites(seed, false);
        let commands = "SET #a 1; GET #a; INCR #n; APPEND #b x; EXPIRE #a 100000; SADD #s x; DEL #a; SCAN 0";
        run(&mut world, second, MAJORITY, commands);
        lose_zone_of(&mut world, first, loss);
        wait(&mut world, SECOND);
        for peer in [neighbour(second), second, neighbour(third), third] {
            run(&mut world, peer, MAJORITY, commands);
        }
        let is_checked = world.stats.surviving_commands == 32 || !world.violations.is_empty();
        expect(&mut world, "scenario", is_checked, "the site oracle has not checked every command");
        finish(world)
    };
    [Loss::Cut, Loss::Stop].into_iter().flat_map(lose).collect()
}
