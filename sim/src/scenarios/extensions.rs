//! Directed runs in which changes of expiry race with writes that have W = 1, in the layout of `sites`.

use super::directed::{SECOND, wait};
use super::ring_changes::{expect, finish};
use super::sites::{MAJORITY, OUTAGE, TAG, expect_reply, lose_zone_of, neighbour, run, start_sites};
use super::transactions::block_applies;
use crate::oracle::Violation;
use crate::world::redis::{Connection, Frontend};
use crate::world::sites::{LOCAL, Loss};
use henge::message::Quorum;
use henge::unstable::message::FetchMode;
use henge::unstable::redis::Quorums;
use henge::unstable::redis::Response::{Bulk, Integer};

/// A cut-off site writes to keys whose expiry the majority extends. The cut lasts beyond the old one and the grace period.
pub(super) fn cut_outlasts_the_old_expiry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, _, third]) = start_sites(seed, print_trace);
    run(&mut world, first, MAJORITY, "HSET #h a old; EXPIRE #h 8; SADD #s a; EXPIRE #s 8; SET #t old EX 8; SADD #u a; EXPIRE #u 8");
    wait(&mut world, SECOND);
    lose_zone_of(&mut world, third, Loss::Cut);
    wait(&mut world, SECOND);
    expect_reply(&mut world, first, MAJORITY, "PERSIST #h; PERSIST #t; EXPIRE #s 150", Integer(1));
    run(&mut world, neighbour(third), LOCAL, "HSET #h a new b 1; SADD #s b c; SREM #s c; SET #t new KEEPTTL; SADD #u b");
    wait(&mut world, OUTAGE + 30 * SECOND);
    let new = || Bulk("new".into());
    for (command, reply) in
        [("HLEN #h", Integer(2)), ("HGET #h a", new()), ("GET #t", new()), ("SCARD #s", Integer(2)), ("EXISTS #u", Integer(0))]
    {
        expect_reply(&mut world, first, MAJORITY, command, reply);
    }
    wait(&mut world, 30 * SECOND);
    expect_reply(&mut world, first, MAJORITY, "EXISTS #s", Integer(0));
    finish(world)
}

/// The old members are still stored when the key is created again.
pub(super) fn expired_key_is_created_again(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, ..]) = start_sites(seed, print_trace);
    expect_reply(&mut world, first, MAJORITY, "SADD #s a; EXPIRE #s 2", Integer(1));
    run(&mut world, first, LOCAL, "SADD #s b");
    wait(&mut world, 2 * SECOND);
    run(&mut world, first, MAJORITY, "SADD #s c; EXPIRE #s 8000; EXPIRE #s 9000");
    wait(&mut world, 3 * SECOND);
    expect_reply(&mut world, first, MAJORITY, "SCARD #s", Integer(1));
    finish(world)
}

/// The set is read in parts.
pub(super) fn large_set_is_extended(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, _, third]) = start_sites(seed, print_trace);
    let members = String::from_iter((0..100).map(|member| format!(" {member:x<80}")));
    run(&mut world, first, MAJORITY, &format!("SADD #s{members}; EXPIRE #s 3"));
    wait(&mut world, SECOND);
    block_applies(&mut world, move |from, to, _| (from == third) != (to == third));
    expect_reply(&mut world, first, MAJORITY, "PERSIST #s", Integer(1));
    run(&mut world, third, LOCAL, "SADD #s new");
    wait(&mut world, 3 * SECOND);
    world.stop_intercepting();
    expect_reply(&mut world, third, Quorums { r: Quorum::All, ..MAJORITY }, "SCARD #s", Integer(101));
    wait(&mut world, SECOND);
    for (peer, quorums) in [(first, MAJORITY), (first, LOCAL), (third, LOCAL)] {
        expect_reply(&mut world, peer, quorums, "SISMEMBER #s new", Integer(1));
    }
    finish(world)
}

/// The majority overwrites and extends a hash until nothing is left from before its first expiry.
pub(super) fn session_slides(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [proposer, second, _]) = start_sites(seed, print_trace);
    run(&mut world, second, MAJORITY, "HSET #h n 1; EXPIRE #h 5");
    wait(&mut world, SECOND);
    lose_zone_of(&mut world, proposer, Loss::Cut);
    run(&mut world, proposer, LOCAL, "HSET #h cart 1");
    for seconds in [5, 5, 9_000] {
        wait(&mut world, 2 * SECOND);
        expect_reply(&mut world, second, MAJORITY, &format!("HSET #h n 1; EXPIRE #h {seconds}"), Integer(1));
    }
    wait(&mut world, OUTAGE + 5 * SECOND);
    expect_reply(&mut world, proposer, MAJORITY, "HINCRBY #h n 1; HLEN #h", Integer(2));
    finish(world)
}

/// Without locks, each site changes the same expiry.
pub(super) fn all_sites_extend_one_expiry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_sites(seed, print_trace);
    run(&mut world, owners[0], MAJORITY, "SET #t 1");
    for _ in 0..3 {
        for owner in owners {
            let extend =
                async |task| Connection::with_quorums(&Frontend::new(task), LOCAL).send(format!("EXPIRE {TAG}t 9000")).await;
            world.spawn(owner, extend);
        }
        wait(&mut world, SECOND);
    }
    // Each site leaves a deadline beside the value.
    let versions_max = owners.len() + 1;
    let copies = world.fetch_entry(owners[0], &format!("{TAG}t").into(), FetchMode::Full).map_or(0, |entry| entry.live().len());
    expect(&mut world, "site", (1..=versions_max).contains(&copies), &format!("the key has {copies} versions"));
    finish(world)
}
