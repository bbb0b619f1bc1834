//! A directed run in which a message arrives twice. Random seeds rarely repeat one while its operation still waits.

use super::directed::{quiet_plan, start, wait};
use super::requests::put;
use super::ring_changes::{expect, finish};
use super::transactions::MOMENT;
use crate::oracle::Violation;
use crate::request::NativeRequest;
use crate::world::Action;
use henge::message::{Put, Quorum};
use henge::unstable::message::Reply;

const COORDINATOR: usize = 0;
const PROMPT_OWNER: usize = 1;
const LATE_OWNER: usize = 2;

/// A write to all three owners gets one acknowledgement again before it gets the last.
pub(super) fn ack_arrives_twice(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    world.intercept(|from, to, _| match (from, to) {
        (PROMPT_OWNER, COORDINATOR) => Action::SendAndHold,
        (LATE_OWNER, COORDINATOR) => Action::Hold,
        _ => Action::Send,
    });
    let request = NativeRequest::Put(Put { w: Quorum::All, ..put("repeated", 0) });
    let write = world.spawn(COORDINATOR, async |task| task.request(request).await);
    wait(&mut world, MOMENT);

    world.stop_intercepting();
    let mut held = world.take_held_messages();
    held.sort_by_key(|message| message.from == LATE_OWNER);
    world.deliver_held(held);

    let reply = world.join(write).and_then(Result::ok);
    let has_three_acks = matches!(&reply, Some(Reply::Written(receipt)) if receipt.acks.len() == 3);
    expect(&mut world, "lost-write", has_three_acks, &format!("a receipt does not name each owner once: {reply:?}"));
    finish(world)
}
