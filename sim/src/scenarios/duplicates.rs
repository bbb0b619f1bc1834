//! Directed runs in which an acknowledgement arrives twice, or after its timeout. Random seeds rarely have either matter.

use super::directed::{quiet_plan, start, wait};
use super::requests::put;
use super::ring_changes::{expect, finish};
use super::transactions::MOMENT;
use crate::oracle::Violation;
use crate::request::NativeRequest;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{PatchBody, Put, Quorum, Retry, Update};
use henge::unstable::message::Reply;
use henge::unstable::peer_message::PeerMessage;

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

/// The removal of a member times out, and is acknowledged before its client retries.
pub(super) fn acks_arrive_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    let removal = Update {
        patch: PatchBody::Elements { path: String::new(), add: Vec::new(), remove: vec!["member".into()] },
        deadline_ms: 100,
        retry: Some(Retry { session: 1, number: 1, first: None }),
        ..Update::increment(Bytes::from("set"), "", 0)
    };
    let send = |world: &mut World| {
        let request = NativeRequest::Update(removal.clone());
        world.run_task(COORDINATOR, async |task| task.request(request).await)
    };

    world.intercept(|_, _, message| if matches!(message, PeerMessage::Applied(_)) { Action::Hold } else { Action::Send });
    let first = send(&mut world);
    expect(&mut world, "scenario", matches!(first, Some(Err(_))), &format!("the first attempt has ended as {first:?}"));

    world.stop_intercepting();
    let held = world.take_held_messages();
    world.deliver_held(held);
    wait(&mut world, MOMENT);

    let retry = send(&mut world);
    expect(&mut world, "liveness", matches!(retry, Some(Ok(Reply::Written(_)))), &format!("the retry has ended as {retry:?}"));
    finish(world)
}
