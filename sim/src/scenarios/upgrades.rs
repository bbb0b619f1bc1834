//! Directed runs in clusters that earlier releases have formed and written to.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::ring_changes::{expect, finish};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::conditions::OldPeer;
use crate::world::World;

/// The cluster has protocol 1. A member links at 4, is away while the others restart, and returns with 6.
pub(super) fn last_member_reaches_protocol_6(seed: u64, print_trace: bool) -> Vec<Violation> {
    let old_peers = [1, 2].map(|node| OldPeer { node, upgrade_after: None }).into();
    let mut world = start(Plan { old_peers, old_protocol: 4, is_upgraded: false, ..quiet_plan(seed, 3, 1) }, print_trace);
    expect_protocol(&mut world, 1);

    world.plan.old_protocol = 6;
    for (peer, seconds) in [(0, 1), (1, 1), (2, 20)] {
        world.go_down_for(peer, Down::Kill, seconds * SECOND);
    }
    wait(&mut world, 15 * SECOND);
    expect_protocol(&mut world, 1);

    wait(&mut world, 20 * SECOND);
    expect_protocol(&mut world, 6);
    finish(world)
}

fn expect_protocol(world: &mut World, expected: u16) {
    let protocol = world.nodes[0].peer.as_ref().and_then(|peer| peer.cluster_protocol());
    expect(world, "ring", protocol == Some(expected), &format!("the cluster requires {protocol:?} instead of protocol {expected}"));
}
