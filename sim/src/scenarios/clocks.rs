//! Runs without faults in which the clocks of five peers differ, and TTLs end.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions;
use crate::idioms::Idiom;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::{Bulk, Integer, Null};

const PEERS: [usize; 5] = [0, 1, 2, 3, 4];
const HOUR_MS: i64 = 3_600_000;
const KEY: &str = "clocked";

fn start_peers(seed: u64, print_trace: bool) -> World {
    start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, PEERS.len()) }, print_trace)
}

/// Two peers, which the seed picks, are ahead of the others.
fn run_skewed(seed: u64, print_trace: bool, idioms: &[Idiom], skew_ms: u64) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    for peer in [seed, seed + 2] {
        world.set_clock_offset(peer as usize % PEERS.len(), skew_ms as i64);
    }

    world.run_idioms(idioms, &PEERS, skew_ms);
    finish(world)
}

/// Runs every idiom with clocks that are this far apart.
pub fn everyday_idioms(seed: u64, skew_ms: u64) -> Vec<Violation> {
    run_skewed(seed, false, &Idiom::ALL, skew_ms)
}

pub(super) fn limiter<const SKEW_MS: u64>(seed: u64, print_trace: bool) -> Vec<Violation> {
    run_skewed(seed, print_trace, &[Idiom::Limiter], SKEW_MS)
}

pub(super) fn token_bucket(seed: u64, print_trace: bool) -> Vec<Violation> {
    run_skewed(seed, print_trace, &[Idiom::TokenBucket], 20)
}

/// Sends a command, in which `#` stands for the key.
fn send(world: &mut World, peer: usize, command: &str) -> Option<Response> {
    let command = command.replace('#', KEY);
    world.run_task(peer, async |task| Connection::new(&Frontend::new(task)).send(command).await)
}

fn expect_reply(world: &mut World, peer: usize, command: &str, expected: Response) {
    let reply = send(world, peer, command);
    expect(world, "redis", reply.as_ref() == Some(&expected), &format!("{command} got {reply:?} instead of {expected:?}"));
}

fn first_owner(world: &World) -> usize {
    world.owners_of(world.partition_of(KEY.as_bytes()))[0]
}

/// The key's first owner commits the scripts of all peers.
pub(super) fn proposer_is_a_ttl_ahead(seed: u64, print_trace: bool) -> Vec<Violation> {
    const HIT: &str = "EVAL return\tredis.call('INCR',KEYS[1]),redis.call('EXPIRE',KEYS[1],2) 1 #";

    let mut world = start_peers(seed, print_trace);
    world.set_clock_offset(first_owner(&world), 5_000);
    for (count, peer) in (1..).zip(PEERS) {
        expect_reply(&mut world, peer, HIT, Integer(count));
    }
    finish(world)
}

/// The key's first owner takes it for expired.
pub(super) fn owner_is_an_hour_ahead(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let owner = first_owner(&world);
    send(&mut world, owner, "HSET # user ada");
    send(&mut world, owner, "EXPIRE # 600");

    world.set_clock_offset(owner, HOUR_MS);
    expect_reply(&mut world, owner, "HGET # user", Bulk("ada".into()));
    wait(&mut world, 5 * SECOND);
    for peer in PEERS {
        expect_reply(&mut world, peer, "HGET # user", Bulk("ada".into()));
        expect_reply(&mut world, peer, "HSET # user ada", Integer(0));
    }
    finish(world)
}

/// Each peer reads before a heartbeat has told it that the first owner's clock is wrong.
pub(super) fn read_follows_a_jump(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let owner = first_owner(&world);
    send(&mut world, owner, "HSET # user ada");
    send(&mut world, owner, "EXPIRE # 600");

    for peer in PEERS {
        wait(&mut world, 5 * SECOND);
        world.set_clock_offset(owner, HOUR_MS);
        expect_reply(&mut world, peer, "HGET # user", Bulk("ada".into()));
        world.set_clock_offset(owner, 0);
    }
    finish(world)
}

/// All clocks jump, so that no owner can leave an increment to one with a better clock. They are then corrected.
pub(super) fn clock_step_is_corrected(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let owner = first_owner(&world);
    PEERS.into_iter().for_each(|peer| world.set_clock_offset(peer, HOUR_MS));
    expect_reply(&mut world, owner, "INCR #", Integer(1));

    PEERS.into_iter().for_each(|peer| world.set_clock_offset(peer, 0));
    wait(&mut world, 5 * SECOND);
    expect_reply(&mut world, owner, "EXPIRE # 2", Integer(1));
    expect_reply(&mut world, owner, "INCR #", Integer(2));
    wait(&mut world, 3 * SECOND);
    expect_reply(&mut world, owner, "GET #", Null);
    expect_reply(&mut world, owner, "INCR #", Integer(1));
    expect_reply(&mut world, owner, "GET #", Bulk("1".into()));

    world.run_idioms(&[Idiom::Limiter, Idiom::TokenBucket], &PEERS, 0);
    finish(world)
}

/// A clock jumps by less than the minute that others tolerate, so all hybrid clocks are ahead after its correction.
pub(super) fn all_clocks_follow_a_step(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let owner = first_owner(&world);
    world.set_clock_offset(owner, 45_000);
    send(&mut world, owner, "SET # 1");
    world.set_clock_offset(owner, 0);

    let mut previous = 0;
    for peer in PEERS {
        let reply = send(&mut world, peer, "EVAL return\ttonumber(redis.call('TIME')[1]) 1 #");
        let seconds = if let Some(Integer(seconds)) = reply { seconds } else { 0 };
        expect(&mut world, "redis", seconds > previous, &format!("TIME is {reply:?}, two seconds after it was {previous}"));

        previous = seconds;
        wait(&mut world, 2 * SECOND);
    }
    finish(world)
}
