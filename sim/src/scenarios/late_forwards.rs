//! Directed runs for a plain write that is forwarded to a frozen owner. It has no ticket by which the owners could refuse it later.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::requests::{is_written, put, send};
use super::ring_changes::{expect, finish};
use super::transactions::{CLIENT, MOMENT};
use crate::oracle::Violation;
use crate::request::NativeRequest;
use crate::world::calls::Call;
use bytes::Bytes;
use henge::message::{Body, Get, Put, Quorum, Retry, Value};
use henge::unstable::message::Reply;
use std::cell::Cell;
use std::rc::Rc;

const KEY: &str = "forwarded";
/// Long enough for gossip to declare the owner dead meanwhile.
const DEADLINE_MS: u32 = 30_000;

pub(super) fn owner_thaws_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    owner_thaws(seed, print_trace, 10 * SECOND)
}

pub(super) fn owner_thaws_at_once(seed: u64, print_trace: bool) -> Vec<Violation> {
    owner_thaws(seed, print_trace, 0)
}

/// The owner thaws this long after the client's next write. The sender may choose any owner, so each is frozen in turn.
fn owner_thaws(seed: u64, print_trace: bool, delay: u64) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 4, 1), print_trace);
    let owners = world.owners_of(world.partition_of(KEY.as_bytes()));
    let sender = (0..4).find(|n| !owners.contains(n)).expect("one peer is no owner");

    for (index, &frozen) in owners.iter().enumerate() {
        let other = owners[(index + 1) % owners.len()];
        world.nodes[frozen].paused_until = world.time + 60 * SECOND;

        let has_ended = Rc::new(Cell::new(false));
        let flag = has_ended.clone();
        // An owner that has been paused returns any write without a token.
        let retry = Retry { session: 1, number: index as u64 + 1, first: None };
        let first = Call::Request(write("old", Some(retry)).into());
        world.call(CLIENT, sender, &first, DEADLINE_MS, move |_, _| flag.set(true));
        world.wait_until("the first write ends", |_| has_ended.get());
        // A write without a context supersedes only older timestamps.
        wait(&mut world, MOMENT);
        let is_acked = is_written(&mut world, other, write("new", None));
        expect(&mut world, "scenario", is_acked, "a write beside a frozen owner failed");

        wait(&mut world, delay);
        world.resume(frozen);
        wait(&mut world, 10 * SECOND);
        let reply = send(&mut world, other, read());
        let is_new = matches!(&reply, Some(Reply::Found(found)) if found.value == Some(Value::Bytes("new".into())));
        expect(&mut world, "blind-write", is_new, &format!("a write took effect after its client's next one: {reply:?}"));
    }
    finish(world)
}

fn write(value: &'static str, retry: Option<Retry>) -> NativeRequest {
    NativeRequest::Put(Put { body: Body::Bytes(value.into()), deadline_ms: DEADLINE_MS, retry, ..put(KEY, 0) })
}

fn read() -> NativeRequest {
    NativeRequest::Get(Get {
        key: KEY.into(),
        path: String::new(),
        r: Quorum::All,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    })
}
