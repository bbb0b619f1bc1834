//! Directed runs for the libraries of functions, which every peer must have in the same version.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::serial::{bulk, check, check_fails, expect_reply, serial_plan, start_owners};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::conditions::OldPeer;
use crate::world::World;
use crate::world::tasks::Promise;
use henge::membership::{Command, PROTOCOL};
use henge::unstable::redis::Response::{self, Integer};

fn source(version: i64) -> String {
    format!("#!lua name=shop\nredis.register_function('version', function() return {version} end)")
}

fn load(world: &mut World, node: usize, source: String) -> Promise<Response> {
    let client = world
        .serial_client(node, async move |mut connection, _| connection.send_words(&["FUNCTION", "LOAD", "REPLACE", &source]).await);
    world.spawn(node, client)
}

/// Peer b replaces a function after c has called it and has written a key. No notices arrive.
pub(super) fn library_is_replaced(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for version in 1..=2 {
        let reply = load(&mut world, b, source(version));
        expect_reply(&mut world, reply, bulk("shop"));
        check(&mut world, c, "FCALL version 0", Integer(version));
        check(&mut world, c, "INCR calls", Integer(version));
    }
    finish(world)
}

/// The cluster requires protocol 8. A library of 147 kB is loaded before and after its last old peer and then it are upgraded.
pub(super) fn large_library_awaits_the_upgrade(seed: u64, print_trace: bool) -> Vec<Violation> {
    let old_peers = vec![OldPeer { node: 0, upgrade_after: None }];
    let mut world = start(Plan { old_peers, old_protocol: 8, ..serial_plan(seed) }, print_trace);
    let large = source(1) + &" ".repeat(147_000);
    let expect_refusal = |world: &mut World| {
        let reply = load(world, 1, large.clone());
        let is_refused = matches!(world.join(reply), Some(Response::Error(error)) if error.to_string().contains("cluster upgrade"));
        expect(world, "serial", is_refused, "a large library is not refused, although a peer may run the old release");
        check_fails(world, 2, "FCALL version 0", "Function not found");
    };
    expect_refusal(&mut world);

    // The peer may still be rolled back.
    world.plan.old_peers.clear();
    world.go_down_for(0, Down::Kill, SECOND);
    wait(&mut world, 5 * SECOND);
    expect_refusal(&mut world);

    world.propose(1, Command::Upgrade(PROTOCOL));
    wait(&mut world, 2 * SECOND);
    let reply = load(&mut world, 1, large);
    expect_reply(&mut world, reply, bulk("shop"));
    for node in 0..3 {
        check(&mut world, node, "FCALL version 0", Integer(1));
    }
    finish(world)
}
