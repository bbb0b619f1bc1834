//! Directed runs for the order of commands while a slow peer hands over its roles, and while it takes them back.

use super::{DETECTION, RECOVERY, Run, SLOW_DISK, STUTTER, plan};
use crate::node::Down;
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::scenarios::directed::{SECOND, start, wait};
use crate::scenarios::ordering::{PLAIN, begin, begin_stalling_increment, owners, race, unordered_commands};
use crate::scenarios::ring_changes::{begin_change, expect};
use crate::scenarios::transactions::MOMENT;
use crate::world::World;
use henge::unstable::message::Stage;

/// Five peers, of which a, b and c are now the owners of the racing keys.
fn start_racing(seed: u64, print_trace: bool, is_healthy: bool) -> Run {
    let mut run = Run::of(start(plan(seed, 5, is_healthy), print_trace));
    run.unload();

    let owners = owners(&run.world, PLAIN);
    run.peers = owners.into_iter().chain((0..5).filter(|peer| !owners.contains(peer))).collect();
    run.counter = format!("{}load", PLAIN.prefix());
    run.load(&[run.peers[2]]);
    run
}

/// A command finds the lock held since before the peer began to step back.
pub(in crate::scenarios) fn holder_outlasts_step_back(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = start_racing(seed, print_trace, true);
    let [a, b, c, ..] = run.peers[..] else { unreachable!("there are five peers") };
    run.world.slow_down(a, SLOW_DISK);
    run.wait(SECOND);
    let slow = begin_stalling_increment(&mut run.world, PLAIN, c, 5 * SECOND / 2);

    run.world.run_until(DETECTION, |world| world.stage_of(a) != Some(Stage::Serving));
    run.wait(MOMENT);
    race(&mut run.world, PLAIN, &[(b, "INCR $")]);
    run.world.join(slow);
    run.finish(1)
}

/// A command finds the lock held since before the peer began to return.
pub(in crate::scenarios) fn holder_outlasts_return(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = start_racing(seed, print_trace, true);
    let [a, b, c, ..] = run.peers[..] else { unreachable!("there are five peers") };
    run.step_back(SLOW_DISK);
    run.unload();
    run.world.speed_up(a);
    run.wait(4 * SECOND);
    let slow = begin_stalling_increment(&mut run.world, PLAIN, c, 3 * SECOND);

    run.world.run_until(RECOVERY, |world| world.stage_of(a) != Some(Stage::SteppedBack));
    run.wait(5 * MOMENT);
    race(&mut run.world, PLAIN, &[(b, "INCR $")]);
    run.world.join(slow);
    run.finish(1)
}

/// The peer returns while `silence` makes another miss its messages for two seconds. That one then runs a command beside a holder.
fn miss_return(seed: u64, print_trace: bool, sleeper: usize, silence: fn(&mut Run, usize)) -> Vec<Violation> {
    let mut run = start_racing(seed, print_trace, false);
    let sleeper = run.peers[sleeper];
    run.step_back(SLOW_DISK);
    run.unload();
    run.world.speed_up(run.a());
    run.wait(4 * SECOND);

    silence(&mut run, sleeper);
    let late = begin(&mut run.world, PLAIN, sleeper, "INCR $");
    run.wait(17 * MOMENT);
    let slow = begin_stalling_increment(&mut run.world, PLAIN, run.peers[2], 2 * SECOND);
    run.wait(2 * MOMENT);
    run.world.network.heal();
    run.world.join(late);
    run.world.join(slow);
    run.finish(1)
}

pub(in crate::scenarios) fn holder_misses_return(seed: u64, print_trace: bool) -> Vec<Violation> {
    miss_return(seed, print_trace, 3, |run, holder| run.world.nodes[holder].paused_until = run.world.time + 2 * SECOND)
}

pub(in crate::scenarios) fn successor_misses_return(seed: u64, print_trace: bool) -> Vec<Violation> {
    miss_return(seed, print_trace, 1, |run, successor| {
        for owner in [run.peers[0], run.peers[2]] {
            run.world.network.set_cut(owner, successor, true);
            run.world.network.set_cut(successor, owner, true);
        }
    })
}

/// The slow peer is the proposer again for a while, once the other has restarted.
pub(in crate::scenarios) fn another_owner_restarts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let [a, b, c] = run.peers[..] else { unreachable!("there are three peers") };
    run.world.slow_down(a, Slowdown::Disk(250_000));
    run.expect_stage(a, Stage::SteppedBack, 2 * DETECTION);
    run.unload();
    run.load(&[b]);

    // A holder keeps the other from exiting.
    let slow = begin_stalling_increment(&mut run.world, PLAIN, b, SECOND);
    run.world.drain(c);
    run.wait(MOMENT);
    let has_returned = matches!(run.world.stage_of(a), Some(Stage::Starting | Stage::Serving));
    expect(&mut run.world, "pace", has_returned, "a slow peer stays back while another owner stops");
    run.world.join(slow);

    run.expect_stage(a, Stage::SteppedBack, RECOVERY);
    run.wait(2 * SECOND);
    run.expect_prompt_commands(SECOND);
    run.finish(2)
}

/// The disk turns slow again just as the peer takes over from a busy proposer.
pub(in crate::scenarios) fn successor_is_slow(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let [a, b, c] = run.peers[..] else { unreachable!("there are three peers") };
    run.step_back(SLOW_DISK);
    run.world.speed_up(a);
    run.load(&[b, c, b, c]);

    run.expect_stage(a, Stage::Starting, RECOVERY);
    run.world.slow_down(a, Slowdown::Disk(280_000));
    run.expect_stage(a, Stage::SteppedBack, RECOVERY);
    run.finish(2)
}

pub(in crate::scenarios) fn another_owner_crashes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(plan(seed, 3, false), print_trace));
    run.step_back(STUTTER);
    run.unload();

    run.world.go_down_for(run.peers[2], Down::Kill, 3 * SECOND);
    run.expect_stage(run.a(), Stage::Starting, 2 * SECOND);
    run.world.wait_until("the owner is back", World::is_fully_connected);
    run.load(&[run.peers[1], run.peers[2]]);
    run.expect_stage(run.a(), Stage::SteppedBack, RECOVERY);
    run.finish(2)
}

/// Only the slow peer reaches both others.
pub(in crate::scenarios) fn other_owners_are_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(plan(seed, 3, false), print_trace));
    let [a, b, c] = run.peers[..] else { unreachable!("there are three peers") };
    run.step_back(STUTTER);
    run.unload();

    run.world.network.set_cut(b, c, true);
    run.world.network.set_cut(c, b, true);
    run.expect_stage(a, Stage::Serving, 2 * DETECTION);
    run.world.speed_up(a);
    run.wait(SECOND);
    run.world.network.heal();
    run.finish(1)
}

/// The slow peer is stopped in a stage that depends on the seed.
pub(in crate::scenarios) fn slow_peer_restarts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let a = run.a();
    run.world.slow_down(a, STUTTER);
    for stage in [Stage::SteppingBack, Stage::SteppedBack, Stage::Starting].into_iter().take(seed as usize % 3 + 1) {
        run.expect_stage(a, stage, RECOVERY);
        run.world.speed_up(a);
    }

    run.world.drain(a);
    run.world.wait_until("the peer stops", |world| world.nodes[a].peer.is_none());
    run.expect_stage(a, Stage::Serving, RECOVERY);
    run.finish(1)
}

pub(in crate::scenarios) fn slow_peer_crashes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(plan(seed, 3, false), print_trace));
    run.step_back(SLOW_DISK);
    run.wait(SECOND);
    run.world.go_down_for(run.a(), Down::Kill, 2 * SECOND);
    let before = unordered_commands(&run.world);
    run.expect_prompt_commands(3 * SECOND / 2);
    let is_counted = unordered_commands(&run.world) > before;
    expect(&mut run.world, "redis", is_counted, "no command counts as unordered while its first owner is down");

    run.expect_stage(run.a(), Stage::SteppedBack, RECOVERY);
    run.finish(2)
}

pub(in crate::scenarios) fn peer_joins(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(Plan { ring: Some(RingPlan::scripted(3)), ..plan(seed, 4, true) }, print_trace));
    run.step_back(STUTTER);
    begin_change(&mut run.world, &[0, 1, 2, 3]);
    run.world.wait_until("the change ends", World::is_ring_stable);
    run.expect_stage(run.a(), Stage::SteppedBack, 0);
    run.finish(1)
}

/// Both are slow already when a restart of a third ends. They are distant, so each may step back before it hears of the other.
pub(in crate::scenarios) fn two_step_back_at_once(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = World::new(Plan { replicas: 5, ..plan(seed, 5, true) }, print_trace);
    world.nodes[0].link_delay = 40_000;
    world.nodes[1].link_delay = 40_000;
    world.set_up();
    wait(&mut world, 3 * SECOND);

    let mut run = Run::of(world);
    run.unload();
    run.load(&[2]);
    run.world.nodes[4].stays_down = true;
    run.world.drain(4);
    run.world.slow_down(0, Slowdown::Disk(200_000));
    run.world.slow_down(1, Slowdown::Stutter { stopped: 100_000, period: 200_000 });
    run.wait(4 * SECOND);
    run.world.nodes[4].stays_down = false;
    run.world.start_node(4);

    let is_one_back = |world: &World| {
        let mut stages = [0, 1].map(|peer| world.stage_of(peer));
        stages.sort_unstable();
        stages == [Some(Stage::Serving), Some(Stage::SteppedBack)]
    };
    let has_settled = run.world.run_until(RECOVERY, is_one_back);
    run.wait(DETECTION);
    let holds = has_settled && is_one_back(&run.world);
    expect(&mut run.world, "pace", holds, "of two slow peers, not exactly one has stepped back");

    let moves = run.world.nodes.iter().map(|node| node.pace.moves).sum::<u64>().min(2);
    run.finish(moves)
}
