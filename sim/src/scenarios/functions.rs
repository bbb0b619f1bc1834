//! Directed runs for the libraries of functions, which every peer must have in the same version.

use super::ring_changes::finish;
use super::serial::{bulk, check, expect_reply, start_owners};
use crate::oracle::Violation;
use crate::world::World;
use crate::world::tasks::Promise;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::Integer;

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

/// Every peer must load a library of 147 kB, which is far more than an ordinary entry of the journal.
pub(super) fn library_is_large(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [_, b, _]) = start_owners(seed, print_trace);
    let reply = load(&mut world, b, source(1) + &" ".repeat(147_000));
    expect_reply(&mut world, reply, bulk("shop"));
    for node in owners {
        check(&mut world, node, "FCALL version 0", Integer(1));
    }
    finish(world)
}
