//! The peers share their scripts through inquiries, which revive no flushed script and wait little for a frozen peer.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::ring_changes::expect;
use super::transactions::MOMENT;
use crate::oracle::Violation;
use crate::world::redis::{Connection, Frontend};
use crate::world::{Action, World};
use henge::unstable::message::ChannelMessage;
use henge::unstable::redis::Response;

const LOAD: &str = "SCRIPT LOAD return";
const EXISTS: &str = "SCRIPT EXISTS 63143b6f8007b98c53ca2149822777b3566f9241";

fn start_serving(seed: u64, print_trace: bool) -> World {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    for peer in 0..3 {
        world.serve_inquiries(peer);
    }
    wait(&mut world, 3 * SECOND);
    world
}

fn send(world: &mut World, peer: usize, command: &str) -> Option<Response> {
    let command = command.to_string();
    world.run_task(peer, async |task| Connection::new(&Frontend::new(task)).send(command).await)
}

fn expect_script(world: &mut World, peer: usize, exists: bool) {
    let reply = send(world, peer, EXISTS);
    let expected = Response::Array(vec![Response::Integer(exists.into())]);
    expect(world, "scripts", reply == Some(expected), &format!("SCRIPT EXISTS at peer {peer} replied {reply:?}"));
}

/// Peer 0 has the script, and the message of the flush is lost with its link.
pub(super) fn peer_misses_flush(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_serving(seed, print_trace);
    send(&mut world, 0, LOAD);
    expect_script(&mut world, 2, true);

    world.intercept_channels(|_, to, _| if to == 0 { Action::Drop } else { Action::Send });
    send(&mut world, 1, "SCRIPT FLUSH");
    world.intercept_channels(|_, _, _| Action::Send);
    world.break_link(0, 1, 1_000);
    wait(&mut world, 5 * SECOND);
    for peer in 0..3 {
        expect_script(&mut world, peer, false);
    }

    send(&mut world, 0, LOAD);
    expect_script(&mut world, 1, true);
    world.violations
}

pub(super) fn flush_overtakes_answer(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_serving(seed, print_trace);
    send(&mut world, 0, LOAD);

    world.intercept_channels(|from, to, message| match message {
        ChannelMessage::Publish { .. } if from == 0 && to == 1 => Action::Hold,
        _ => Action::Send,
    });
    let asking = world.spawn(1, async |task| Connection::new(&Frontend::new(task)).send(EXISTS.to_string()).await);
    wait(&mut world, MOMENT);
    send(&mut world, 2, "SCRIPT FLUSH");

    world.intercept_channels(|_, _, _| Action::Send);
    let held = world.take_held_messages();
    world.deliver_held(held);
    world.join(asking);
    expect_script(&mut world, 1, false);
    world.violations
}

/// A pipeline repeats an unknown digest. Its commands share two inquiries, whose timeouts would add up to 4 s.
pub(super) fn asked_peer_freezes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_serving(seed, print_trace);
    let began = world.time;
    world.nodes[2].paused_until = began + 10 * SECOND;

    world.run_task(0, async |task| Connection::new(&Frontend::new(task)).send_all(vec![EXISTS.to_string(); 100]).await);
    let elapsed = world.time - began;
    expect(&mut world, "scripts", elapsed < 3 * SECOND, &format!("a frozen peer delayed a miss by {elapsed} microseconds"));

    // After a failover, the clients miss each of their scripts in turn.
    let began = world.time;
    for number in 0..4 {
        send(&mut world, 0, &format!("SCRIPT EXISTS {number:040}"));
    }
    let elapsed = world.time - began;
    expect(&mut world, "scripts", elapsed < SECOND, &format!("a frozen peer delayed further misses by {elapsed} microseconds"));

    send(&mut world, 1, LOAD);
    expect_script(&mut world, 0, true);
    world.violations
}
