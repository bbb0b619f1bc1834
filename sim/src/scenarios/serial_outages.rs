//! Directed runs in which the journal of a serial database does not respond to peer c. Peer a is its proposer.

use super::directed::{SECOND, wait};
use super::ring_changes::finish;
use super::serial::{
    bulk, call, check, check_fails, drop_held_messages, expect_reply, hold_replies, is_write, lose_a_race, send, start_owners,
};
use super::transactions::hold;
use crate::oracle::Violation;
use crate::world::World;
use crate::world::serial::HOLD_TIMEOUT;
use crate::world::tasks::Promise;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::Integer;

/// Longer than the deadline of a commit.
const OUTAGE: u64 = 7 * SECOND;

/// A commit of c never arrives. Its client waits, while a later one is refused.
pub(super) fn commit_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "INCR count", Integer(1));
    hold(&mut world, move |from, _, _| from == c);
    let waiting = send(&mut world, c, "INCR count");
    wait(&mut world, OUTAGE);
    check_fails(&mut world, c, "INCR count", "nothing was written");

    drop_held_messages(&mut world);
    expect_reply(&mut world, waiting, Integer(2));
    check(&mut world, b, "GET count", bulk("2"));
    finish(world)
}

/// The replies to two commits of c are lost: a whole record, and the first entry of a long one.
pub(super) fn reply_to_a_commit_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for (job, length) in [("short".to_string(), 1), ("x".repeat(1_000), 2)] {
        check(&mut world, c, "LLEN jobs", Integer(length - 1));
        hold_replies(&mut world, c);
        let waiting = send(&mut world, c, &format!("LPUSH jobs {job}"));
        wait(&mut world, OUTAGE);

        drop_held_messages(&mut world);
        expect_reply(&mut world, waiting, Integer(length));
        check(&mut world, b, "LLEN jobs", Integer(length));
    }
    finish(world)
}

/// The writes of c are delayed beyond their deadline, while its reads pass.
pub(super) fn commit_arrives_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "INCR count", Integer(1));
    wait(&mut world, SECOND);
    // An append without the exclusive lock would wait for the shared one, behind its own retry.
    lose_a_race(&mut world, c, b);
    hold(&mut world, move |from, _, message| from == c && is_write(message));
    let waiting = send(&mut world, c, "INCR count");
    wait(&mut world, OUTAGE);

    world.stop_intercepting();
    for message in world.take_held_messages() {
        world.deliver_held(vec![message]);
        wait(&mut world, SECOND / 10);
    }
    expect_reply(&mut world, waiting, Integer(2));
    check(&mut world, b, "GET count", bulk("2"));
    finish(world)
}

/// A commit of c is lost, and b then runs the same command when its clock shows the same millisecond.
pub(super) fn equal_record_wins(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "INCR count", Integer(1));
    check(&mut world, c, "GET count", bulk("1"));
    wait(&mut world, SECOND);

    let shown_time = world.time + 30 * SECOND;
    hold(&mut world, move |from, _, _| from == c);
    let lost = increment_at(&mut world, c, shown_time);
    wait(&mut world, OUTAGE);
    let winner = increment_at(&mut world, b, shown_time);
    expect_reply(&mut world, winner, Integer(2));

    drop_held_messages(&mut world);
    expect_reply(&mut world, lost, Integer(3));
    finish(world)
}

/// Sends INCR, whose batch runs at a later time by the peer's clock. The other clocks would follow one that stayed ahead.
fn increment_at(world: &mut World, node: usize, shown_time: u64) -> Promise<Response> {
    const MILLISECOND: u64 = SECOND / 1_000;
    world.nodes[node].clock.set_wall_offset(world.time, ((shown_time - world.time) / MILLISECOND) as i64);
    let reply = send(world, node, "INCR count");
    wait(world, MILLISECOND);
    world.nodes[node].clock.set_wall_offset(world.time, 0);
    reply
}

fn confirm(popped: Option<Response>) {
    if let Some(Response::Held(_, receipt)) = popped {
        receipt.confirm();
    }
}

/// A worker at c cannot record its job through a second connection, while its first one confirms the pop.
pub(super) fn record_of_a_job_is_refused(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "LPUSH jobs job", Integer(1));
    let popped = call(&mut world, c, "RPOP jobs");

    hold(&mut world, move |from, _, _| from == c);
    // A read without keys takes a round, behind which the record waits.
    send(&mut world, c, "DBSIZE");
    wait(&mut world, SECOND / 10);
    let record = send(&mut world, c, "HSET unacked 1 job");
    wait(&mut world, 2 * SECOND);
    confirm(popped);
    world.join(record);

    drop_held_messages(&mut world);
    wait(&mut world, OUTAGE + HOLD_TIMEOUT);
    check(&mut world, a, "EXISTS unacked", Integer(0));
    check(&mut world, a, "LLEN jobs", Integer(1));
    finish(world)
}

/// A worker confirms its pop while its record waits for the lock. The record then does not fit.
pub(super) fn pop_is_confirmed_before_its_record_fails(seed: u64, print_trace: bool) -> Vec<Violation> {
    const JOB: &str = "[a,job,with,arguments]";
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(4 << 10);
    check(&mut world, c, &format!("LPUSH jobs {JOB}"), Integer(1));
    lose_a_race(&mut world, c, a);
    let popped = call(&mut world, c, "RPOP jobs");

    let record = send(&mut world, c, &format!("HSET unacked 1 {JOB}{}", "x".repeat(8 << 10)));
    wait(&mut world, SECOND / 10_000);
    confirm(popped);
    world.join(record);

    check(&mut world, a, "EXISTS unacked", Integer(0));
    check(&mut world, a, "LLEN jobs", Integer(1));
    finish(world)
}

/// A confirmation waits for a record that takes longer than the timeout of a hold, and succeeds.
pub(super) fn record_outlasts_its_hold(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "LPUSH jobs job", Integer(1));
    let popped = call(&mut world, c, "RPOP jobs");
    check(&mut world, a, "LLEN jobs", Integer(0));
    world.enable_notices();

    hold(&mut world, move |from, _, _| from == c);
    let record = send(&mut world, c, "HSET unacked 1 job");
    wait(&mut world, SECOND / 10);
    confirm(popped);
    wait(&mut world, OUTAGE + HOLD_TIMEOUT);

    drop_held_messages(&mut world);
    expect_reply(&mut world, record, Integer(1));
    wait(&mut world, 2 * HOLD_TIMEOUT);
    check(&mut world, a, "LLEN jobs", Integer(0));
    finish(world)
}
