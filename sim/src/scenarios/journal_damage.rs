//! Directed runs in which no owner has the whole journal, as after the loss of two disks while the third owner was catching up.

use super::directed::{SECOND, wait};
use super::ring_changes::{expect, finish};
use super::serial::{call, check, check_fails, start_owners};
use crate::node::Down;
use crate::oracle::Violation;
use crate::world::World;
use crate::world::serial::journal_prefix;
use henge::unstable::redis::Response::Integer;

/// Longer than a peer waits for another's snapshot, and then takes to truncate the journal.
const RECOVERY: u64 = 22 * SECOND;

/// Deletes an entry (`e`) or a part (`p`) at all owners.
fn lose(world: &mut World, kind: u8, number: u64) {
    world.delete_journal_keys(&[[&journal_prefix()[..], &[kind], &number.to_be_bytes()].concat().into()]);
}

fn push_four_jobs(world: &mut World, node: usize) {
    for length in 1..=4 {
        check(world, node, "LPUSH jobs job", Integer(length));
    }
}

fn expect_one_truncation(world: &mut World) {
    let count = world.take_truncations();
    expect(world, "serial", count == 1, &format!("{count} alarms report the loss"));
}

/// The third entry is lost with the copy of b. Both other peers wait for b's answer, and then one truncates the journal.
pub(super) fn entry_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    push_four_jobs(&mut world, b);
    lose(&mut world, b'e', 3);
    world.go_down_for(b, Down::Kill, 2 * RECOVERY);
    wait(&mut world, SECOND);

    for _ in 0..2 {
        check_fails(&mut world, a, "LLEN jobs", "unreadable");
        check_fails(&mut world, c, "LLEN jobs", "unreadable");
        wait(&mut world, RECOVERY);
    }

    wait(&mut world, RECOVERY);
    for (node, length) in [c, a, b].into_iter().zip(3..) {
        check(&mut world, node, "LPUSH jobs job", Integer(length));
    }
    expect_one_truncation(&mut world);
    finish(world)
}

/// A part of the only snapshot is lost after the entries before it were trimmed. The keys of the earlier parts remain.
pub(super) fn part_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for key in 0..14 {
        check(&mut world, b, &format!("SADD {key} {}", "x".repeat(200)), Integer(1));
    }
    wait(&mut world, 3 * SECOND);
    lose(&mut world, b'p', 2);
    world.go_down_for(b, Down::Kill, SECOND);
    wait(&mut world, 3 * SECOND);

    check_fails(&mut world, c, "DBSIZE", "unreadable");
    wait(&mut world, RECOVERY);
    let sizes = [c, b].map(|node| call(&mut world, node, "DBSIZE"));
    let has_some_keys = matches!(sizes[0], Some(Integer(1..14))) && sizes[0] == sizes[1];
    expect(&mut world, "serial", has_some_keys, &format!("the copies have {sizes:?} keys"));
    expect_one_truncation(&mut world);
    finish(world)
}

/// The copy of b has the second entry, which the disks have lost, but not the fifth.
pub(super) fn copy_is_behind(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    push_four_jobs(&mut world, b);
    check(&mut world, c, "LPUSH jobs job", Integer(5));
    lose(&mut world, b'e', 5);
    lose(&mut world, b'e', 2);
    world.go_down_for(c, Down::Kill, SECOND);
    wait(&mut world, 3 * SECOND);

    check_fails(&mut world, a, "LLEN jobs", "unreadable");
    check_fails(&mut world, b, "LLEN jobs", "unreadable");
    wait(&mut world, RECOVERY);
    check(&mut world, a, "LLEN jobs", Integer(4));
    expect_one_truncation(&mut world);
    finish(world)
}

/// Peer b still has a whole copy in memory, so nothing is lost.
pub(super) fn copy_survives(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    push_four_jobs(&mut world, b);
    lose(&mut world, b'e', 3);

    check_fails(&mut world, c, "LLEN jobs", "unreadable");
    world.enable_notices();
    wait(&mut world, RECOVERY);
    check(&mut world, c, "LLEN jobs", Integer(4));
    finish(world)
}
