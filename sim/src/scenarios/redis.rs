//! Directed runs for Redis commands on keys with one hash tag. The Redis oracle judges them.
//!
//! Of five peers, the keys' third owner takes the commands. Cut off from the other owners, it could complete reads with a fallback
//! node.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies, hold, release, sever};
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::Plan;
use crate::plan::objects::ObjectPlan;
use crate::plan::redis::RedisPlan;
use crate::workload::redis::Request;
use crate::workload::redis::atomic::{Watched, tag};
use crate::workload::redis::expiry::{KeyType, Step};
use crate::world::redis::{Connection, Form, Frontend};
use crate::world::sites::LOCAL;
use crate::world::{Action, World};
use henge::message::Update;
use henge::unstable::limits::VALUE_BYTES_MAX;
use henge::unstable::message::{PlainWrite, Request as PeerRequest};
use henge::unstable::object::Settings;
use henge::unstable::ops::{Backend, Runtime};
use henge::unstable::redis::{RedisBackend, Response};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const GROUP: u64 = 0;
/// A TTL that ends after the scripted steps (milliseconds).
const TTL_MS: u64 = 8_000;

fn key(name: &str) -> String {
    format!("{}{name}", tag(GROUP))
}

fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    start_owners_with(transactions::plan(seed, 5), print_trace)
}

fn start_owners_with(plan: Plan, print_trace: bool) -> (World, [usize; 3]) {
    let world = start(Plan { redis: Some(RedisPlan::default()), ..plan }, print_trace);
    let owners = world.owners_of(world.partition_of(tag(GROUP).as_bytes())).try_into().expect("there are three owners");
    (world, owners)
}

/// From now on the third owner misses all writes.
pub(super) fn block_writes(world: &mut World, [.., stale]: [usize; 3]) {
    block_applies(world, move |_, to, _| to == stale);
}

pub(super) fn cut_off(world: &mut World, [first, second, stale]: [usize; 3]) {
    sever(world, stale, first);
    sever(world, stale, second);
}

/// Runs a block of one command.
fn commit(world: &mut World, peer: usize, command: String) {
    let recording = world.record_redis_connection(GROUP);
    let response = world.run_task(peer, async |task| recording.connect(&task).send(Request::Block(vec![command])).await);
    expect(world, "scenario", matches!(response, Some(Response::Array(_))), "a scripted block did not run");
    wait(world, MOMENT);
}

/// Starts a WATCH, a read two seconds later, and a block after two more. A plain read would ask only one replica.
fn begin_watch(world: &mut World, peer: usize, key: String, read: String) {
    let recording = world.record_redis_connection(GROUP).with_quorums(LOCAL);
    let block = vec![format!("INCRBY {} 1", self::key("number"))];
    let watched = Watched { key, reads: vec![read], is_pipelined: false, pause: 2 * SECOND, increments: false, block };
    world.spawn(peer, async |task| recording.connect(&task).run_watched(&task, watched).await);
    wait(world, SECOND);
}

/// The client's peer has missed a write, and loses its links to the other owners between WATCH and GET.
pub(super) fn watch_at_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    let number = key("number");
    commit(&mut world, first, format!("SET {number} 1"));
    block_writes(&mut world, owners);
    commit(&mut world, first, format!("SET {number} 2"));
    begin_watch(&mut world, stale, number.clone(), format!("GET {number}"));
    cut_off(&mut world, owners);
    wait(&mut world, 2 * SECOND);
    finish(world)
}

/// The client's peer has missed a write and lost its links to the other owners, so a fallback node completes the read of a DEL.
pub(super) fn delete_at_a_cut_off_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    let run = |world: &mut World, peer: usize, command: &'static str| {
        world.run_task(peer, async move |task| Connection::new(&Frontend::new(task)).send(command.replace('$', &key("text"))).await)
    };
    run(&mut world, first, "SET $ 1");
    wait(&mut world, SECOND);
    block_writes(&mut world, owners);
    run(&mut world, first, "SET $ 2");
    block_applies(&mut world, |_, _, _| false);
    cut_off(&mut world, owners);
    wait(&mut world, SECOND);
    let reply = run(&mut world, stale, "DEL $");
    expect(&mut world, "redis", matches!(reply, Some(Response::Error(_))), &format!("a DEL that missed a SET got {reply:?}"));
    world.violations
}

/// A set has won against a string, and loses its last member: at each peer, alone and in a block.
pub(super) fn last_member_of_a_winning_set(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_owners(seed, print_trace);
    for (peer, is_block) in (0..5).flat_map(|peer| [(peer, false), (peer, true)]) {
        let key = key(&format!("contested{peer}{is_block}"));
        let replies = world.run_task(peer, async move |task| {
            let frontend = Frontend::new(task);
            let mut connection = Connection::new(&frontend);
            connection.send(format!("SET {key} old")).await;
            frontend.runtime().sleep(Duration::from_secs(1)).await;

            // This passes for an SADD that has found no string.
            let add = Update::elements(key.clone().into(), "", vec!["x".into()], Vec::new());
            let PeerRequest::Write(write) = add.into() else { return None };
            frontend.call_locked(PeerRequest::Write(PlainWrite { is_type_checked: true, ..write })).await;

            let removal = format!("SREM {key} x");
            let members = connection.send(format!("SCARD {key}")).await;
            connection.send(if is_block { Request::Block(vec![removal]) } else { removal.into() }).await;
            Some([members, connection.send(format!("EXISTS {key}")).await])
        });

        let is_gone = replies == Some(Some([1, 0].map(Response::Integer)));
        expect(&mut world, "redis", is_gone, &format!("SCARD before the removal and EXISTS after it gave {replies:?}"));
    }
    world.violations
}

/// Another client runs `add` before the read under a WATCH, and `remove` after it.
fn undo_after_read(world: &mut World, peer: usize, key: &str, [add, read, remove]: [String; 3]) {
    begin_watch(world, peer, key.into(), read);
    commit(world, peer, add);
    wait(world, 2 * SECOND);
    commit(world, peer, remove);
    wait(world, 2 * SECOND);
}

/// A watched key is created, read and deleted again.
pub(super) fn key_is_read_and_deleted(seed: u64, print_trace: bool) -> Vec<Violation> {
    let ((mut world, [peer, ..]), text) = (start_owners(seed, print_trace), key("text"));
    undo_after_read(&mut world, peer, &text, [format!("SET {text} 1"), format!("GET {text}"), format!("DEL {text}")]);
    finish(world)
}

/// So are a field of a watched hash and a member of a watched set.
pub(super) fn member_is_read_and_removed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [peer, ..]) = start_owners(seed, print_trace);
    let [hash, set] = ["hash", "set"].map(key);
    commit(&mut world, peer, format!("HSET {hash} x 1"));
    undo_after_read(&mut world, peer, &hash, [format!("HSET {hash} y 2"), format!("HGET {hash} y"), format!("HDEL {hash} y")]);
    commit(&mut world, peer, format!("SADD {set} x"));
    undo_after_read(&mut world, peer, &set, [format!("SADD {set} y"), format!("SMEMBERS {set}"), format!("SREM {set} y")]);
    finish(world)
}

/// Keys of these types, each with the permanent member `old`.
struct Keys(Vec<(usize, KeyType)>);

impl Keys {
    fn create(world: &mut World, peer: usize, types: &[KeyType]) -> Keys {
        let keys = Keys(types.iter().map(|it| (world.add_expiring_key(key(&format!("{it:?}")), *it), *it)).collect());
        keys.run(world, peer, "old", Step::Add);
        keys
    }

    /// Runs a step on each key. `step` gets the name and the value of the member.
    fn run(&self, world: &mut World, peer: usize, member: &str, step: impl Fn(String, String) -> Step) {
        for &(model, key_type) in &self.0 {
            let ((name, value), has_ended) = (key_type.member(member, member), Rc::new(Cell::new(false)));
            let flag = has_ended.clone();
            world.start_expiry_step(model, peer, step(name, value), Form::Plain, move |_| flag.set(true));
            world.wait_until("the scripted command ends", |_| has_ended.get());
            wait(world, MOMENT);
        }
    }
}

fn finish_after_ttl(mut world: World) -> Vec<Violation> {
    wait(&mut world, TTL_MS * 1_000);
    finish(world)
}

/// A permanent hash and set get a member with a TTL, and then one more step.
fn beside_short_lived_member(seed: u64, print_trace: bool, step: fn(String, String) -> Step) -> Vec<Violation> {
    let (mut world, [peer, ..]) = start_owners(seed, print_trace);
    let (keys, expiry_ms) = (Keys::create(&mut world, peer, &[KeyType::Hash, KeyType::Set]), world.true_wall_ms() + TTL_MS);
    keys.run(&mut world, peer, "brief", |name, value| Step::AddUntil(name, value, expiry_ms));
    keys.run(&mut world, peer, "new", step);
    finish_after_ttl(world)
}

pub(super) fn add_beside_short_lived_member(seed: u64, print_trace: bool) -> Vec<Violation> {
    beside_short_lived_member(seed, print_trace, Step::Add)
}

pub(super) fn persist_short_lived_member(seed: u64, print_trace: bool) -> Vec<Violation> {
    beside_short_lived_member(seed, print_trace, |_, _| Step::Persist)
}

/// HSET, SADD and SET KEEPTTL at an owner that has missed a PERSIST.
pub(super) fn add_after_missed_persist(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    let (keys, expiry_ms) = (Keys::create(&mut world, first, &KeyType::ALL), world.true_wall_ms() + TTL_MS);
    keys.run(&mut world, first, "", |_, _| Step::ExpireAt(expiry_ms));
    block_writes(&mut world, owners);
    keys.run(&mut world, first, "", |_, _| Step::Persist);
    cut_off(&mut world, owners);
    keys.run(&mut world, stale, "new", Step::Add);
    finish_after_ttl(world)
}

/// HDEL and SREM at an owner that has missed the member.
pub(super) fn remove_missed_member(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    let keys = Keys::create(&mut world, first, &[KeyType::Hash, KeyType::Set]);
    block_writes(&mut world, owners);
    keys.run(&mut world, first, "new", Step::Add);
    cut_off(&mut world, owners);
    keys.run(&mut world, stale, "new", |name, _| Step::Remove(name));
    finish(world)
}

/// PERSIST at an owner that has missed the expiry.
pub(super) fn persist_missed_expiry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    let (keys, expiry_ms) = (Keys::create(&mut world, first, &KeyType::ALL), world.true_wall_ms() + TTL_MS);
    block_writes(&mut world, owners);
    keys.run(&mut world, first, "", |_, _| Step::ExpireAt(expiry_ms));
    cut_off(&mut world, owners);
    keys.run(&mut world, stale, "", |_, _| Step::Persist);
    finish_after_ttl(world)
}

/// A string above the size of an ordinary value is set, appended to, and replaced on a condition. The object oracle then looks for
/// garbage.
pub fn large_string(seed: u64) -> Vec<Violation> {
    let mut settings = Settings::default();
    (settings.chunk_bytes, settings.lease_ms) = (256 << 10, 6_000);
    let objects = Some(ObjectPlan { clients: 0, keys: 0, think_time: 0, settings });
    let mut world = start(Plan { objects, ..transactions::plan(seed, 4) }, false);
    world.start_collectors();
    let large = "x".repeat(VALUE_BYTES_MAX + 1);
    for (what, command, expected) in [
        ("SET", format!("SET large {large}"), OK),
        ("APPEND", "APPEND large y".into(), Response::Integer(large.len() as i64 + 1)),
        ("a false IFEQ", format!("SET large small IFEQ {large}z"), Response::Null),
        ("a true IFEQ", format!("SET large small IFEQ {large}y"), OK),
    ] {
        let response = world.run_task(0, async |task| Connection::new(&Frontend::new(task)).send(command).await);
        expect(&mut world, "redis", response == Some(expected), &format!("{what} on a large string got the reply {response:?}"));
    }
    finish(world)
}

fn send_all(world: &mut World, peer: usize, script: &str) -> Vec<Response> {
    let commands = script.replace('$', &key("sorted")).split("; ").map(String::from).collect();
    world.run_task(peer, async |task| Connection::new(&Frontend::new(task)).send_all(commands).await).unwrap_or_default()
}

/// Both sides of a cut add members, the smaller with W = 1, and one pops.
pub(super) fn sorted_set_is_split(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    send_all(&mut world, first, "ZADD $ 1 popped 2 moved");
    wait(&mut world, SECOND);
    cut_off(&mut world, owners);
    wait(&mut world, SECOND);

    send_all(&mut world, first, "ZADD $ 3 left 9 moved; ZPOPMIN $");
    wait(&mut world, SECOND);
    let addition = format!("ZADD {} 5 right 4 moved", key("sorted"));
    world.run_task(stale, async |task| Connection::with_quorums(&Frontend::new(task), LOCAL).send(addition).await);
    world.heal_and_check();

    let merged = send_all(&mut world, stale, "ZRANGE $ 0 -1");
    let expected = Response::Array(["left", "moved", "right"].map(|name| Response::Bulk(name.into())).into());
    expect(&mut world, "redis", merged == [expected], &format!("the sorted set merged into {merged:?}"));
    world.violations
}

/// The first pop loses its lock between its read and its write, since its peer freezes.
pub(super) fn pops_lose_their_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, _]) = start_owners(seed, print_trace);
    send_all(&mut world, first, "ZADD $ 1 a 2 b");
    wait(&mut world, SECOND);

    let slow = world.spawn(first, async |task| {
        Connection::new(&Frontend::new(task).stalling(MOMENT)).send(format!("ZPOPMIN {}", key("sorted"))).await
    });
    world.intercept_consensus(|_, _, _| Action::Drop);
    wait(&mut world, MOMENT + MOMENT / 2);
    world.stop_intercepting();
    world.nodes[first].paused_until = world.time + 9 * MOMENT;

    let other = send_all(&mut world, second, "ZPOPMIN $").pop();
    let slow = world.join(slow);
    expect(
        &mut world,
        "redis",
        matches!(other, Some(Response::Array(_))) && slow != other,
        &format!("popped {slow:?} and {other:?}"),
    );
    finish(world)
}

pub(super) fn pop_resumes_beside_a_writer(seed: u64, print_trace: bool) -> Vec<Violation> {
    resume_beside_a_writer(seed, print_trace, "ZPOPMIN $", "ZADD $ 1 a 2 b")
}

/// The operand is so long that the frontend compares it, between two transactions.
pub(super) fn comparison_resumes_beside_a_writer(seed: u64, print_trace: bool) -> Vec<Violation> {
    resume_beside_a_writer(seed, print_trace, &format!("SET $ new IFNE {}", "x".repeat(100_000)), "SET $ old")
}

/// `command` loses its lock while its peer is frozen. When it resumes, another client keeps repeating `write`.
fn resume_beside_a_writer(seed: u64, print_trace: bool, command: &str, write: &str) -> Vec<Violation> {
    let (mut world, [first, second, _]) = start_owners(seed, print_trace);
    send_all(&mut world, first, write);
    wait(&mut world, SECOND);

    let command = command.replace('$', &key("sorted"));
    hold(&mut world, move |from, _, _| from == second);
    let pending = world.spawn(second, async |task| Connection::new(&Frontend::new(task)).send(command).await);
    wait(&mut world, MOMENT / 2);
    let resumed_at = world.time + SECOND;
    world.nodes[second].paused_until = resumed_at;
    release(&mut world);
    world.stop_intercepting();

    let has_replied = Rc::new(Cell::new(false));
    let stops = has_replied.clone();
    let write = write.replace('$', &key("sorted"));
    let writer = world.spawn(first, async move |task| {
        let mut connection = Connection::new(&Frontend::new(task));
        while !stops.get() {
            connection.send(write.clone()).await;
        }
    });

    let reply = world.join(pending);
    let took = world.time.saturating_sub(resumed_at);
    has_replied.set(true);
    world.join(writer);

    // Without its lock the command may still win by chance, but only after many attempts.
    expect(&mut world, "liveness", took < MOMENT / 2, &format!("the command took {took} µs after its peer had resumed"));
    let has_succeeded = matches!(reply, Some(Response::Array(_) | Response::Simple("OK")));
    expect(&mut world, "liveness", has_succeeded, &format!("the command replied {reply:?}"));
    finish(world)
}
