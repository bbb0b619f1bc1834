//! Directed runs for the link module, which the server and the simulator share.

use super::directed::{cut_power_before_sync, request, start_cluster};
use super::ring_changes::finish;
use crate::history::KeyId;
use crate::oracle::Violation;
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
