//! Directed runs for the handover of a popped job to a worker that sends nothing more.

use super::directed::{SECOND, wait};
use super::ring_changes::{expect, finish};
use super::serial::{call, check, start_owners};
use crate::oracle::Violation;
use crate::world::serial::worker::{Worker, write_reply};
use henge::unstable::redis::Response::{Held, Integer};
use std::time::Duration;

/// The way in which the wait for a confirmation ends.
enum Ending {
    /// The timer of the handover is checked, and the connection is then reset.
    Timer,
    /// The server closes the connection.
    Close,
}

/// A job returns to its queue unless its handover has ended, its reply was acknowledged and its worker is still there.
pub(super) fn worker_stays_silent(seed: u64, print_trace: bool) -> Vec<Violation> {
    // The queue, the silence, the unacknowledged bytes, the worker, the ending, and the jobs that return.
    let cases = [
        ("taken", 2 * SECOND, 0, Worker::Present, Ending::Timer, 0),
        ("early", SECOND, 0, Worker::Present, Ending::Timer, 1),
        ("lost", 2 * SECOND, 1, Worker::Present, Ending::Timer, 1),
        ("abandoned", 2 * SECOND, 0, Worker::Gone, Ending::Timer, 1),
        ("closed", SECOND, 0, Worker::Present, Ending::Close, 0),
        ("in-flight", SECOND / 10, 1, Worker::Present, Ending::Close, 0),
        ("overdue", SECOND, 1, Worker::Present, Ending::Close, 1),
    ];

    let (mut world, [a, ..]) = start_owners(seed, print_trace);
    for (queue, silence, unacknowledged_bytes, worker, ending, returned) in cases {
        check(&mut world, a, &format!("RPUSH {queue} job"), Integer(1));
        let Some(Held(_, receipt)) = call(&mut world, a, &format!("LPOP {queue}")) else {
            expect(&mut world, "serial", false, "a pop is not held");
            break;
        };
        let mut deliveries = write_reply(receipt, world.time);
        wait(&mut world, silence);

        let now = Duration::from_micros(world.time);
        match ending {
            Ending::Timer => deliveries.settle_due(unacknowledged_bytes, &worker, now),
            Ending::Close => {
                deliveries.undo_unacknowledged(|| unacknowledged_bytes, now);
                deliveries.settle(&worker);
            }
        }
        drop(deliveries);

        wait(&mut world, 2 * SECOND);
        check(&mut world, a, &format!("LLEN {queue}"), Integer(returned));
    }
    finish(world)
}
