//! Directed runs for reads on which a write depends: at an owner that has no links to the other owners, and of a key's expiry.

use super::directed::{SECOND, start, start_cluster, wait};
use super::ring_changes::expect;
use super::transactions::{self, block_applies, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::request::NativeRequest;
use crate::world::World;
use crate::world::calls::{Call, Response};
use crate::world::redis::{Connection, Frontend};
use bytes::Bytes;
use henge::message::{Body, Expiry, Found, Get, KeyOperation, Mutation, PatchBody, Put, Quorum, Transaction, Update, Value};
use henge::unstable::message::Reply;
use henge::unstable::redis::Response as RedisResponse;
use henge::unstable::vclock::Selection;
use std::cell::RefCell;
use std::rc::Rc;

/// Outside the workload's key space, so only these runs check its value.
const KEY: Bytes = Bytes::from_static(b"document");
const DEADLINE_MS: u32 = 2_000;

pub(super) fn call(world: &mut World, peer: usize, call: Call) -> Response {
    let response = Rc::new(RefCell::new(None));
    let slot = response.clone();
    world.call(900, peer, &call, DEADLINE_MS, move |_, end| *slot.borrow_mut() = Some(end));
    world.wait_until("the scripted call ends", |_| response.borrow().is_some());
    // A violation ends the run.
    response.take().unwrap_or(Response::Lost)
}

fn merge(world: &mut World, peer: usize, json: &'static str, ttl_ms: u64) -> Reply {
    let update = Update { ttl_ms, deadline_ms: DEADLINE_MS, ..Update::of(KEY, PatchBody::Merge { json: json.into() }) };
    let reply = call(world, peer, Call::Request(NativeRequest::Update(update).into())).into_reply();
    // A write without a context supersedes only older timestamps.
    wait(world, 5_000);
    reply
}

fn read(world: &mut World, peer: usize, path: String) -> Reply {
    let (r, session) = (Quorum::Default, Bytes::new());
    let get = Get { key: KEY, path, r, session, last_writer_wins: true, deadline_ms: DEADLINE_MS, wants_context: false };
    call(world, peer, Call::Request(NativeRequest::Get(get).into())).into_reply()
}

fn expect_value(world: &mut World, peer: usize, json: &str) {
    match read(world, peer, String::new()) {
        Reply::Found(found) if found.value == Some(Value::Json(json.to_string().into())) => {}
        other => {
            world.violations.push(Violation::new("quorum-read", format!("{json} was acknowledged, but peer {peer} read {other:?}")))
        }
    }
}

/// Five peers, of which the key's first owner has missed the latest write. Returns the owners and another peer.
fn with_stale_first_owner(seed: u64, print_trace: bool, hides_faults: bool) -> (World, Vec<usize>, usize) {
    let mut world = start_cluster((seed, print_trace), 5, 4);
    let owners = world.owners_of(world.partition_of(&KEY));
    for owner in &owners {
        world.nodes[*owner].hides_faults = hides_faults;
    }

    let (stale, other) = (owners[0], (0..5).find(|peer| !owners.contains(peer)).expect("two peers are no owners"));
    merge(&mut world, stale, r#"{"n":1}"#, 0);
    wait(&mut world, SECOND);
    block_applies(&mut world, move |_, to, _| to == stale);
    merge(&mut world, owners[1], r#"{"n":2}"#, 0);
    owners[1..].iter().for_each(|owner| sever(&mut world, stale, *owner));
    (world, owners, other)
}

/// A peer that reaches all owners reads and writes while the first is cut off, and then while all are cut off from each other.
/// The owners have yet to report that.
pub(crate) fn requests_through_another_peer(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners, other) = with_stale_first_owner(seed, print_trace, true);
    wait(&mut world, SECOND / 5);
    expect_value(&mut world, other, r#"{"n":2}"#);
    // A hint would make up for a write at the first owner.
    block_applies(&mut world, {
        let owners = owners.clone();
        move |from, to, _| to == owners[0] || !owners.contains(&from)
    });
    merge(&mut world, other, r#"{"n":3}"#, 0);
    expect_value(&mut world, owners[1], r#"{"n":3}"#);
    sever(&mut world, owners[1], owners[2]);
    expect_value(&mut world, other, r#"{"n":3}"#);
    world.violations
}

/// The stale owner restarts, and is asked before it has linked with the other owners.
pub(crate) fn read_at_a_starting_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners, other) = with_stale_first_owner(seed, print_trace, false);
    world.go_down_for(owners[0], Down::Kill, SECOND / 2);
    world.wait_until("the owner links again", |world| {
        world.nodes[owners[0]].peer.is_some() && world.network.link(owners[0], other).is_up
    });
    wait(&mut world, SECOND / 4);
    if let Reply::Found(found) = read(&mut world, owners[0], String::new())
        && found.value != Some(Value::Json(r#"{"n":2}"#.into()))
    {
        world.violations.push(Violation::new("quorum-read", format!("an owner that had just started read {found:?}")));
    }
    world.violations
}

/// A field that keeps the expiry of its key must outlive a field with a short TTL.
pub(crate) fn field_beside_a_short_lived_one(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    merge(&mut world, 0, r#"{"name":"a"}"#, 0);
    merge(&mut world, 0, r#"{"otp":"1"}"#, 3_000);
    match read(&mut world, 1, Selection::sample_path([])) {
        Reply::Found(found) if found.expiry_ms == 0 => {}
        other => {
            world.violations.push(Violation::new("collection", format!("the sample of a key that never expires is {other:?}")))
        }
    }
    let set = KeyOperation::new(KEY).then(Mutation::Set("name".into(), r#""b""#.into(), Expiry::Keep));
    call(&mut world, 1, Call::Transaction(Transaction::new([set])));
    wait(&mut world, 5 * SECOND);
    expect_value(&mut world, 2, r#"{"name":"b"}"#);
    world.violations
}

/// A transaction reads one field of a collection, on which the two owners of its quorum differ. The other fields must stay.
pub(crate) fn field_differs_in_a_round(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = transactions::plan(seed, 3);
    plan.tuning.collection_bytes_min = 0;
    let mut world = start(plan, print_trace);
    let [first, second, stale] = world.owners_of(world.partition_of(&KEY)).try_into().expect("there are three owners");
    merge(&mut world, first, r#"{"a":1,"b":1,"c":1,"d":1}"#, 0);
    wait(&mut world, SECOND);
    block_applies(&mut world, move |_, to, _| to == stale);
    merge(&mut world, first, r#"{"c":2}"#, 0);
    block_applies(&mut world, |_, _, _| false);
    sever(&mut world, first, second);
    call(&mut world, first, Call::Transaction(Transaction::new([KeyOperation::new(KEY).at("c").returning_value()])));
    expect_value(&mut world, first, r#"{"a":1,"b":1,"c":2,"d":1}"#);
    world.violations
}

/// An owner that has missed a field counts the fields of a collection.
pub(crate) fn count_at_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    count_three_fields(seed, print_trace, r#"{"a":1,"b":1}"#, r#"{"c":1}"#)
}

/// The fields are counted at a stale owner whose whole collection is what the others have as their summary.
pub(crate) fn count_at_an_owner_of_one_field(seed: u64, print_trace: bool) -> Vec<Violation> {
    count_three_fields(seed, print_trace, r#"{"a":1}"#, r#"{"b":1,"c":1}"#)
}

fn count_three_fields(seed: u64, print_trace: bool, received: &'static str, missed: &'static str) -> Vec<Violation> {
    let mut plan = transactions::plan(seed, 3);
    plan.tuning.collection_bytes_min = 0;
    let mut world = start(plan, print_trace);

    merge(&mut world, 0, received, 0);
    wait(&mut world, SECOND);
    block_applies(&mut world, |_, to, _| to == 2);
    merge(&mut world, 0, missed, 0);

    let count = world.run_task(2, async |task| Connection::new(&Frontend::new(task)).send("HLEN document".to_string()).await);
    expect(
        &mut world,
        "redis",
        count == Some(RedisResponse::Integer(3)),
        &format!("three fields were acknowledged, but HLEN is {count:?}"),
    );
    world.violations
}

/// Two owners are down, so the write needs a fallback node, whose hint for the key is already large.
pub(crate) fn costly_hint_is_needed(seed: u64, print_trace: bool) -> Vec<Violation> {
    change_large_hint(seed, print_trace).violations
}

/// The one owner that took those writes loses its disk, and the fallback node restarts before it delivers them.
pub(crate) fn field_only_in_a_hint_delta(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = change_large_hint(seed, print_trace);
    let owners = world.owners_of(world.partition_of(&KEY));
    world.lose_disk(owners[0]);
    (0..4).filter(|n| !owners.contains(n)).for_each(|fallback| world.go_down_for(fallback, Down::Kill, SECOND));
    wait(&mut world, 30 * SECOND);
    expect_value(&mut world, owners[1], &MANY_FIELDS.replace('}', r#","z":1}"#));
    world.violations
}

const MANY_FIELDS: &str =
    r#"{"a":1,"b":1,"c":1,"d":1,"e":1,"f":1,"g":1,"h":1,"i":1,"j":1,"k":1,"l":1,"m":1,"n":1,"o":1,"p":1,"q":1,"r":1}"#;

fn change_large_hint(seed: u64, print_trace: bool) -> World {
    let mut plan = transactions::plan(seed, 4);
    plan.tuning.collection_bytes_min = 0;
    let mut world = start(plan, print_trace);
    let owners = world.owners_of(world.partition_of(&KEY));
    owners[1..].iter().for_each(|owner| world.go_down_for(*owner, Down::Kill, 10 * SECOND));
    wait(&mut world, 3 * SECOND);
    for json in [MANY_FIELDS, r#"{"z":1}"#] {
        let reply = merge(&mut world, owners[0], json, 0);
        expect(
            &mut world,
            "liveness",
            matches!(reply, Reply::Written(_)),
            &format!("a sloppy quorum was reachable, but: {reply:?}"),
        );
    }
    world
}

/// A document is replaced in steps by a client that has not seen its newest field.
pub(crate) fn replacement_meets_a_newer_field(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = transactions::plan(seed, 3);
    (plan.tuning.collection_bytes_min, plan.tuning.bounds.compaction_piece_bytes) = (0, 200);
    let mut world = start(plan, print_trace);
    merge(&mut world, 0, r#"{"a":1,"b":1}"#, 0);
    let (path, r, session) = (String::new(), Quorum::Default, Bytes::new());
    let get = Get { key: KEY, path, r, session, last_writer_wins: false, deadline_ms: DEADLINE_MS, wants_context: true };
    let Reply::Found(Found { context, .. }) = call(&mut world, 0, Call::Request(NativeRequest::Get(get).into())).into_reply()
    else {
        return vec![Violation::new("quorum-read", "the document was acknowledged, but is not found".to_string())];
    };
    merge(&mut world, 0, r#"{"c":1}"#, 0);
    let (body, w) = (Body::Json(r#"{"x":1,"y":1,"z":1}"#.into()), Quorum::Default);
    let put =
        Put { key: KEY, body, context, w, deadline_ms: DEADLINE_MS, retry: None, strict: false, ttl_ms: 0, wants_context: false };
    call(&mut world, 0, Call::Request(NativeRequest::Put(put).into()));
    expect_value(&mut world, 1, r#"{"c":1,"x":1,"y":1,"z":1}"#);
    world.violations
}
