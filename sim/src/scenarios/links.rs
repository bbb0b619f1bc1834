//! Directed runs for the link module, which the server and the simulator share.

use super::directed::{cut_power_before_sync, quiet_plan, request, start, start_cluster};
use super::ring_changes::finish;
use crate::history::KeyId;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::conditions::OldPeer;
use crate::world::World;
use henge::message::Quorum;

const KEY: KeyId = KeyId(0);

/// A replica applies a write, and loses power before its sync. Its acknowledgement must not have left.
pub(super) fn replica_loses_power(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 1);
    let owners = world.owners(KEY);
    let client = world.add_scripted_client();
    request(&mut world, client, owners[0], |workload| workload.put_plain(KEY, Quorum::All));

    world.submit(client, owners[0], |workload| workload.put_plain(KEY, Quorum::Default));
    cut_power_before_sync(&mut world, owners[2]);
    world.wait_until("all peers reconnect", World::is_fully_connected);
    finish(world)
}

/// A peer forwards a write over a link of each protocol that lacks the Forwarding frame.
pub(super) fn write_crosses_an_older_link(seed: u64, print_trace: bool) -> Vec<Violation> {
    const PEERS: usize = 4;

    let mut violations = Vec::new();
    for old_protocol in 4..=6 {
        let old_peers = (0..PEERS).map(|node| OldPeer { node, upgrade_after: None }).collect();
        let mut world = start(Plan { old_peers, old_protocol, is_upgraded: false, ..quiet_plan(seed, PEERS, 1) }, print_trace);
        let owners = world.owners(KEY);
        let outsider = (0..PEERS).find(|n| !owners.contains(n)).expect("three of four peers own the key");

        let client = world.add_scripted_client();
        request(&mut world, client, outsider, |workload| workload.put_plain(KEY, Quorum::Default));
        violations.extend(finish(world));
    }
    violations
}
