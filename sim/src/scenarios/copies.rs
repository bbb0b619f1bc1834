//! Directed runs for the copy of a partition, which must have whole transactions.

use super::directed::start;
use super::ring_changes::{expect, finish};
use super::transactions::{self, sever};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::Frontend;
use crate::world::redis::copies::{ALL_KEYS, GroupCopy, TAG, regroup};
use std::cell::Cell;
use std::rc::Rc;

/// A listing of the group takes two pages for each key, if each has one key.
const LISTING_PAGES: u64 = 8;

fn start_group(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) }, print_trace);
    let owners: [usize; 3] = world.owners_of(world.partition_of(TAG.as_bytes())).try_into().expect("there are three owners");
    rewrite(&mut world, owners[0], ALL_KEYS, 0);
    (world, owners)
}

fn rewrite(world: &mut World, peer: usize, bits: u8, id: u64) {
    let is_written = world.run_task(peer, async move |task| regroup(&Frontend::new(task), bits, id).await.is_ok());
    expect(world, "scenario", is_written == Some(true), "a transaction has failed");
}

fn close(world: &mut World, peer: usize, copy: GroupCopy) -> Option<GroupCopy> {
    match world.run_task(peer, async move |task| copy.close(&Frontend::new(task)).await) {
        Some(Ok(copy)) => {
            world.violations.extend(copy.check(false));
            Some(copy)
        }
        other => {
            expect(world, "liveness", false, &format!("a copy has not closed: {:?}", other.and_then(Result::err)));
            None
        }
    }
}

/// Applies up to this many pages.
fn advance(world: &mut World, peer: usize, mut copy: GroupCopy, pages: u64) -> Option<GroupCopy> {
    let advanced = world.run_task(peer, async move |task| {
        let frontend = Frontend::new(task);
        for _ in 0..pages {
            copy.advance(&frontend).await.ok()?;
        }
        Some(copy)
    });
    expect(world, "scenario", matches!(advanced, Some(Some(_))), "a page has failed");
    advanced.flatten()
}

/// Each owner has a client that sends the next transaction as soon as its last has ended, and none of them may fail.
pub(super) fn transactions_never_pause(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_group(seed, print_trace);
    let is_running = Rc::new(Cell::new(true));
    let writers = owners.map(|peer| {
        let is_running = is_running.clone();
        world.spawn(peer, async move |task| {
            let frontend = Frontend::new(task);
            for id in (1..).take_while(|_| is_running.get()) {
                regroup(&frontend, ALL_KEYS - (id % 3) as u8, id * 3 + peer as u64).await.ok()?;
            }
            Some(())
        })
    });

    for (peer, page_keys) in owners.into_iter().zip([1, 2, 1_000]) {
        let copy = GroupCopy::new(world.plan.partitions, page_keys);
        close(&mut world, peer, copy);
    }
    is_running.set(false);
    for writer in writers {
        let has_succeeded = world.join(writer).flatten().is_some();
        expect(&mut world, "liveness", has_succeeded, "a transaction has failed beside a copy");
    }
    finish(world)
}

/// After each page of a listing in turn, a rival of the copy's proposer runs a transaction.
pub(super) fn rival_writes_between_two_marks(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_group(seed, print_trace);
    sever(&mut world, a, b);
    for pages in 1..=LISTING_PAGES {
        let copy = GroupCopy::new(world.plan.partitions, 1);
        let Some(copy) = advance(&mut world, a, copy, pages) else { break };
        rewrite(&mut world, b, ALL_KEYS, pages);
        close(&mut world, a, copy);
    }
    finish(world)
}

/// A closed copy follows a transaction of one key. After each page of that in turn, another one adds a key, and the follower either
/// goes on or restarts.
pub(super) fn follower_is_interrupted(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [peer, ..]) = start_group(seed, print_trace);
    for (id, (pages, restarts)) in (1..).step_by(3).zip([(1, false), (1, true), (2, false), (2, true)]) {
        rewrite(&mut world, peer, 0b01, id);
        let copy = GroupCopy::new(world.plan.partitions, 1_000);
        let Some(mut copy) = close(&mut world, peer, copy) else { break };

        rewrite(&mut world, peer, 0b01, id + 1);
        copy.reopen();
        let Some(mut copy) = advance(&mut world, peer, copy, pages) else { break };
        rewrite(&mut world, peer, 0b11, id + 2);
        if restarts {
            copy.restart();
        }
        close(&mut world, peer, copy);
    }
    finish(world)
}
