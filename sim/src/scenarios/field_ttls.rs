//! Directed runs for the TTLs of hash fields in a serial database. No notices arrive.

use super::directed::SECOND;
use super::ring_changes::finish;
use super::serial::{check, start_owners};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::EPOCH_MS;
use henge::unstable::redis::Response::{Array, Integer};

/// Peer c finds a field expired that b's clock would keep.
pub(super) fn field_expires_at_a_fast_clock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "HSET session token 1 user ada", Integer(2));
    check(&mut world, b, "HEXPIRE session 20 FIELDS 1 token", Array(vec![Integer(1)]));
    check(&mut world, c, "HEXISTS session token", Integer(1));

    world.nodes[c].clock.set_wall_offset(world.time, 30_000);
    check(&mut world, c, "HEXISTS session token", Integer(0));
    world.go_down_for(c, Down::Kill, SECOND);
    check(&mut world, b, "HEXISTS session token", Integer(0));
    finish(world)
}

/// Peer c loads its copy after a snapshot has replaced the entry of a TTL.
pub(super) fn ttl_is_only_in_a_snapshot(seed: u64, print_trace: bool) -> Vec<Violation> {
    const EXPIRY_MS: i64 = EPOCH_MS as i64 + 3_600_000;

    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "HSET session token 1 user ada", Integer(2));
    check(&mut world, b, &format!("HPEXPIREAT session {EXPIRY_MS} FIELDS 1 token"), Array(vec![Integer(1)]));
    for member in 0..14 {
        check(&mut world, b, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(3 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) < 8);

    check(&mut world, c, "HPEXPIRETIME session FIELDS 2 token user", Array(vec![Integer(EXPIRY_MS), Integer(-1)]));
    finish(world)
}
