//! Directed runs for when a peer steps back, when it does not, and when it returns.

use super::{DETECTION, RECOVERY, Run, SLOW_DISK, STUTTER, plan};
use crate::node::Down;
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::scenarios::directed::{SECOND, start, wait};
use crate::scenarios::ring_changes::expect;
use crate::scenarios::transactions::MOMENT;
use crate::world::World;
use henge::unstable::message::Stage;
use henge::unstable::storage::DiskJob;

/// Longer than a peer takes to step back.
const PATIENCE: u64 = DETECTION + SECOND;

fn step_back_and_return(mut run: Run, slowdown: Slowdown) -> Vec<Violation> {
    let began = run.world.time;
    run.step_back(slowdown);
    run.world.run_to(began + DETECTION);
    run.expect_prompt_commands(2 * SECOND);

    run.world.speed_up(run.a());
    run.expect_stage(run.a(), Stage::Serving, RECOVERY);
    run.expect_prompt_commands(SECOND / 2);
    run.finish(1)
}

pub(in crate::scenarios) fn disk_is_slow(seed: u64, print_trace: bool) -> Vec<Violation> {
    step_back_and_return(Run::healthy(seed, print_trace), SLOW_DISK)
}

pub(in crate::scenarios) fn peer_stutters(seed: u64, print_trace: bool) -> Vec<Violation> {
    step_back_and_return(Run::healthy(seed, print_trace), STUTTER)
}

/// The stutter has the period of a container's CPU quota.
pub(in crate::scenarios) fn delays_are_shorter(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let slowdowns = [Slowdown::Stutter { stopped: 40_000, period: 100_000 }, Slowdown::Disk(50_000), Slowdown::LossyLinks];
    run.world.slow_down(run.a(), slowdowns[seed as usize % 3]);
    run.expect_stage(run.a(), Stage::SteppedBack, 5 * SECOND);
    run.finish(1)
}

/// Nothing is written, so the peer cannot tell. A stutter would show in its heartbeats.
pub(in crate::scenarios) fn cluster_falls_idle(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    run.step_back(if seed.is_multiple_of(2) { STUTTER } else { SLOW_DISK });
    run.unload();
    if seed.is_multiple_of(2) {
        run.wait(15 * SECOND);
        run.expect_stage(run.a(), Stage::SteppedBack, 0);
    }

    run.world.speed_up(run.a());
    run.expect_stage(run.a(), Stage::Serving, RECOVERY);
    run.finish(1)
}

pub(in crate::scenarios) fn peer_relapses(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let [first, second] = [(); 2].map(|()| {
        run.load(&[run.peers[1]]);
        run.step_back(SLOW_DISK);
        run.unload();
        run.world.speed_up(run.a());

        let recovered = run.world.time;
        run.expect_stage(run.a(), Stage::Serving, 2 * RECOVERY);
        let took = run.world.time - recovered;
        run.wait(DETECTION);
        took
    });
    expect(&mut run.world, "pace", second > first * 3 / 2, &format!("it has returned after {first} µs, and then {second}"));
    run.finish(2)
}

pub(in crate::scenarios) fn disk_is_near_the_threshold(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    run.step_back(Slowdown::Disk(25_000));
    run.world.slow_down(run.a(), Slowdown::Disk(15_000));
    run.wait(6 * SECOND);
    run.expect_stage(run.a(), Stage::SteppedBack, 0);
    run.finish(1)
}

/// The lag moves to b with the clients. That is no excuse for a slow disk later on.
pub(in crate::scenarios) fn load_is_too_much(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    run.step_back(STUTTER);
    run.world.speed_up(run.a());
    run.wait(SECOND / 2);
    run.world.slow_down(run.peers[1], STUTTER);

    run.expect_stage(run.a(), Stage::Serving, RECOVERY);
    run.wait(PATIENCE);
    let b = run.peers[1];
    run.expect_stage(b, Stage::Serving, 0);

    run.world.slow_down(b, SLOW_DISK);
    run.expect_stage(b, Stage::SteppedBack, PATIENCE);
    run.finish(2)
}

/// Peer b lags for a moment as it takes over, and later turns slow itself.
pub(in crate::scenarios) fn another_peer_follows(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    let [a, b, _] = run.peers[..] else { unreachable!("there are three peers") };
    run.step_back(SLOW_DISK);
    run.world.speed_up(a);
    run.world.slow_down(b, STUTTER);
    run.wait(SECOND);
    run.world.speed_up(b);

    run.unload();
    run.expect_stage(a, Stage::Serving, RECOVERY);
    run.wait(PATIENCE);
    run.load(&[a]);
    run.world.slow_down(b, if seed.is_multiple_of(2) { STUTTER } else { SLOW_DISK });
    run.expect_stage(b, Stage::SteppedBack, PATIENCE);
    run.finish(2)
}

pub(in crate::scenarios) fn another_owner_pauses(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(plan(seed, 3, false), print_trace));
    run.step_back(SLOW_DISK);
    let paused = run.peers[2];
    run.world.nodes[paused].paused_until = run.world.time + 8 * MOMENT;
    run.wait(3 * SECOND / 2);
    run.expect_stage(run.a(), Stage::SteppedBack, 0);
    run.finish(1)
}

fn nobody_moves(mut run: Run, slowdowns: &[Slowdown]) -> Vec<Violation> {
    for (index, slowdown) in slowdowns.iter().enumerate() {
        run.world.slow_down(run.peers[index], *slowdown);
        run.wait(MOMENT / 2);
    }
    run.wait(PATIENCE);
    run.finish(0)
}

pub(in crate::scenarios) fn all_are_slow(seed: u64, print_trace: bool) -> Vec<Violation> {
    nobody_moves(Run::healthy(seed, print_trace), &[if seed.is_multiple_of(2) { SLOW_DISK } else { STUTTER }; 3])
}

pub(in crate::scenarios) fn disk_is_a_little_slower(seed: u64, print_trace: bool) -> Vec<Violation> {
    nobody_moves(Run::healthy(seed, print_trace), &[Slowdown::Disk(10_000)])
}

pub(in crate::scenarios) fn one_link_is_lossy(seed: u64, print_trace: bool) -> Vec<Violation> {
    let run = Run::healthy(seed, print_trace);
    let slowdown = Slowdown::LossyLink(run.peers[1]);
    nobody_moves(run, &[slowdown])
}

pub(in crate::scenarios) fn one_peer_is_distant(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = World::new(plan(seed, 3, true), print_trace);
    world.nodes[0].link_delay = 40_000;
    world.set_up();
    wait(&mut world, 3 * SECOND);

    let mut run = Run::of(world);
    run.wait(PATIENCE);
    run.finish(0)
}

pub(in crate::scenarios) fn keys_have_two_owners(seed: u64, print_trace: bool) -> Vec<Violation> {
    nobody_moves(Run::of(start(Plan { replicas: 2, ..plan(seed, 2, true) }, print_trace)), &[SLOW_DISK])
}

pub(in crate::scenarios) fn another_owner_is_down(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::of(start(plan(seed, 3, false), print_trace));
    run.unload();
    run.world.go_down_for(run.peers[2], Down::Kill, 60 * SECOND);
    run.wait(2 * SECOND);
    run.load(&[run.peers[1]]);
    nobody_moves(run, &[SLOW_DISK])
}

pub(in crate::scenarios) fn one_sync_is_slow(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::healthy(seed, print_trace);
    run.world.slow_down(run.a(), Slowdown::Disk(280_000));
    run.wait(2 * MOMENT);
    run.world.speed_up(run.a());
    nobody_moves(run, &[])
}

pub(in crate::scenarios) fn checkpoint_delays_syncs(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = plan(seed, 3, true);
    plan.tuning.bounds.checkpoint_bytes_min = 5_000;
    let mut run = Run::of(start(plan, print_trace));
    let a = run.a();

    let is_writing = |world: &World| world.nodes[a].jobs.values().any(|job| matches!(job, DiskJob::StoreImage(_)));
    run.world.wait_until("no checkpoint is written", |world| !is_writing(world));
    run.world.nodes[a].checkpoint_delay = PATIENCE;
    run.world.wait_until("a checkpoint is written", is_writing);
    run.world.nodes[a].checkpoint_delay = 0;

    run.world.slow_down(a, SLOW_DISK);
    run.wait(PATIENCE);
    run.world.speed_up(a);
    run.wait(SECOND);
    run.finish(0)
}
