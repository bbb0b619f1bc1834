//! A directed run for the libraries of functions, which every peer must have in the same version.

use super::ring_changes::finish;
use super::serial::{bulk, check, expect_reply, start_owners};
use crate::oracle::Violation;
use henge::unstable::redis::Response::Integer;

/// Peer b replaces a function after c has called it and has written a key. No notices arrive.
pub(super) fn library_is_replaced(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for version in 1..=2 {
        let code = format!("#!lua name=shop\nredis.register_function('version', function() return {version} end)");
        let load = world
            .serial_client(b, async move |mut connection, _| connection.send_words(&["FUNCTION", "LOAD", "REPLACE", &code]).await);
        let reply = world.spawn(b, load);
        expect_reply(&mut world, reply, bulk("shop"));
        check(&mut world, c, "FCALL version 0", Integer(version));
        check(&mut world, c, "INCR calls", Integer(version));
    }
    finish(world)
}
