//! Directed runs for the merge results that replicas install. Each store compares an install with its own merge.

use super::directed::{exchange_partition, start, wait};
use super::ordering::{PLAIN, owners, plan, race};
use super::ring_changes::{expect, finish};
use super::transactions::MOMENT;
use crate::oracle::Violation;
use crate::replication::has_applies;
use crate::world::{Action, World};

/// Runs a command at the first owner, with this fate for its write to the third. Anti-entropy stays blocked.
fn write(world: &mut World, command: &str, action: Action) {
    let [first, _, third] = owners(world, PLAIN);
    world.intercept(move |_, to, message| match message {
        _ if exchange_partition(message).is_some() => Action::Drop,
        _ if to == third && has_applies(message) => action,
        _ => Action::Send,
    });
    race(world, PLAIN, &[(first, command)]);
    wait(world, MOMENT);
}

/// The third owner differs from the coordinator in a way that rules out an install.
pub(super) fn results_at_a_differing_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    use Action::{Drop, Hold, Send, SendAndHold};
    let cases: [&[(&str, Action)]; 3] = [
        // It lacks a field.
        &[("HSET $ a 1", Drop), ("HSET $ b 2", Send)],
        // A delete has overtaken the write.
        &[("HSET $ a 1", Hold), ("DEL $", Send)],
        // It gets the write again after a delete.
        &[("HSET $ a 1", SendAndHold), ("DEL $", Send)],
    ];

    let mut violations = Vec::new();
    for commands in cases {
        let mut world = start(plan(seed, false), print_trace);
        for (command, action) in commands {
            write(&mut world, command, *action);
        }

        let held = world.take_held_messages();
        world.deliver_held(held);
        wait(&mut world, MOMENT);
        let compared: u64 =
            world.nodes.iter().filter_map(|node| node.peer.as_ref()).map(henge::unstable::peer::compared_installs).sum();
        expect(&mut world, "install", compared > 0, "no installed record was compared with a merge");
        violations.extend(finish(world));
    }
    violations
}
