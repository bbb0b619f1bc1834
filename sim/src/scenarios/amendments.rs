//! Directed runs for writes that test fields or append, and for requests that a client repeats with an idempotency key.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions;
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::rng::SimRng;
use crate::world::World;
use crate::world::redis::{Frontend, native};
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{Body, Condition, FailureKind, Found, Quorum, Value};
use henge::unstable::message::{RecordId, Reply};
use henge::unstable::ops::{Append, Change, Claim, Guard, Verdict, Write, WriteOptions};

const KEY: &str = "ticket";
/// RNG stream for the choice of peers and faults.
const STREAM: u64 = 3;

/// The array after an append, or `None` if its condition was false.
type Appended = Result<Option<Vec<u64>>, FailureKind>;

fn start_cluster(seed: u64, peers: usize, print_trace: bool) -> World {
    start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, peers) }, print_trace)
}

fn write(world: &mut World, change: Change, context: Bytes) {
    let write = Write { key: KEY.into(), change, options: WriteOptions { context, w: Quorum::All, ..WriteOptions::default() } };
    let is_written = world.run_task(0, async move |task| write.send(&Frontend::new(task)).await.is_ok());
    expect(world, "scenario", is_written == Some(true), "a plain write has failed");
}

fn set(path: &str, json: &'static str) -> Change {
    Change::Set { path: path.into(), json: json.into() }
}

fn read(world: &mut World, path: &'static str) -> Option<Found> {
    match world.run_task(0, async move |task| native::read_siblings(&Frontend::new(task), KEY, path, Quorum::Default).await) {
        Some(Reply::Found(found)) => Some(found),
        _ => None,
    }
}

fn numbers(found: &Found) -> Vec<u64> {
    let Some(Value::Json(json)) = &found.value else { return Vec::new() };
    serde_json::from_slice(json).unwrap_or_default()
}

/// Appends the number to the log of an open ticket. With `is_once`, the number is also the id of the request.
async fn append(task: Task, number: u64, is_once: bool) -> Appended {
    let options = WriteOptions {
        guard: Guard::of([Condition::Meets(r#"status="open""#.into())]),
        returned: Some("log".into()),
        reply_record: is_once.then_some(RecordId(number.into())),
        ..WriteOptions::default()
    };
    let append = Append { key: KEY.into(), path: "log".into(), elements: format!("[{number}]").into(), options };
    match append.send(&Frontend::new(task)).await.and_then(|written| written.into_verdict()).map_err(|failure| failure.kind)? {
        Verdict::Applied { value, .. } => Ok(Some(value.as_deref().map(numbers).unwrap_or_default())),
        Verdict::ConditionFailed { .. } => Ok(None),
    }
}

fn expect_append(world: &mut World, peer: usize, number: u64, is_once: bool, expected: Appended) {
    let reply = world.run_task(peer, async move |task| append(task, number, is_once).await);
    let what = format!("the append of {number} has returned {reply:?} instead of {expected:?}");
    expect(world, "transaction", reply == Some(expected), &what);
}

/// Writes two values at a path with the same context.
fn make_siblings(world: &mut World, path: &'static str, values: [&'static str; 2]) {
    let context = read(world, "").map(|found| found.context).unwrap_or_default();
    for json in values {
        write(world, set(path, json), context.clone());
    }
}

pub(super) fn guarded_writes_meet_siblings(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 3, print_trace);
    expect_append(&mut world, 1, 1, false, Ok(None));
    write(&mut world, Change::Put(Body::Json(r#"{"status":"open"}"#.into())), Bytes::new());
    expect_append(&mut world, 1, 1, false, Ok(Some(vec![1])));

    make_siblings(&mut world, "status", [r#""closed""#, r#""open""#]);
    expect_append(&mut world, 2, 2, false, Ok(None));
    write(&mut world, set("status", r#""open""#), Bytes::new());

    make_siblings(&mut world, "log", ["[3]", "[4]"]);
    expect_append(&mut world, 2, 5, false, Err(FailureKind::TooManySiblings));

    make_siblings(&mut world, "count", ["100", "2"]);
    let options = WriteOptions { returned: Some("count".into()), ..WriteOptions::default() };
    let increment = Write { key: KEY.into(), change: Change::Increment { path: "count".into(), amount: 1 }, options };
    let refusal = world.run_task(1, async move |task| increment.send(&Frontend::new(task)).await.err()).flatten();
    let is_refused = refusal.is_some_and(|failure| failure.kind == FailureKind::TooManySiblings);
    expect(&mut world, "transaction", is_refused, "an increment has replaced siblings");
    finish(world)
}

/// A false condition has become true when its request arrives again. Another request is repeated at the last moment.
pub(super) fn refused_request_is_repeated(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 3, print_trace);
    expect_append(&mut world, 0, 1, true, Ok(None));
    write(&mut world, set("status", r#""open""#), Bytes::new());
    expect_append(&mut world, 1, 1, true, Ok(None));
    expect_append(&mut world, 2, 2, true, Ok(Some(vec![2])));

    // The promised ten minutes, as a clock sees them that is almost too far ahead.
    wait(&mut world, 659 * SECOND);
    expect_append(&mut world, 0, 2, true, Ok(Some(vec![2])));
    finish(world)
}

pub(super) fn idempotency_key_is_reused(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 5, print_trace);
    let claim = |request| Claim { key: RecordId(7), request: RecordId(request), deadline_ms: 0 };
    let expect_claim = |world: &mut World, peer, request, expected: Option<&'static str>| {
        let taken = world.run_task(peer, async move |task| claim(request).take(&Frontend::new(task)).await.ok()).flatten();
        expect(world, "transaction", taken == Some(expected.map(Bytes::from)), &format!("claim {request} has returned {taken:?}"));
    };

    expect_claim(&mut world, 0, 1, Some(""));
    expect_claim(&mut world, 1, 2, None);
    for response in [b"first", b"other"] {
        world.run_task(2, async move |task| claim(1).complete(&Frontend::new(task), response).await);
    }
    expect_claim(&mut world, 3, 1, Some("first"));
    expect_claim(&mut world, 4, 2, None);
    finish(world)
}

/// In each wave, four clients append while a peer fails. Each then repeats its request at any peer, whatever it has heard.
pub(super) fn appends_are_repeated_under_faults(seed: u64, print_trace: bool) -> Vec<Violation> {
    const PEERS: u64 = 5;
    let mut world = start_cluster(seed, PEERS as usize, print_trace);
    let mut rng = SimRng::new(seed, STREAM);
    write(&mut world, set("status", r#""open""#), Bytes::new());

    let mut replies = Vec::new();
    for wave in 0..6 {
        let wave = Vec::from_iter(4 * wave..4 * wave + 4);
        let send = |world: &mut World, rng: &mut SimRng, number: u64| {
            world.spawn(rng.below(PEERS) as usize, async move |task| append(task, number, true).await)
        };
        let first = Vec::from_iter(wave.iter().map(|number| send(&mut world, &mut rng, *number)));

        wait(&mut world, rng.below(SECOND / 100));
        let victim = rng.below(PEERS) as usize;
        match rng.below(3) {
            0 => world.nodes[victim].paused_until = world.time + 2 * SECOND,
            1 => world.go_down_for(victim, Down::Kill, SECOND),
            _ => world.go_down_for(victim, Down::PowerCut, SECOND),
        }

        // These race with the first attempts, and the third ones come after the fault.
        let other = (victim + 1) % PEERS as usize;
        let second =
            Vec::from_iter(wave.iter().map(|&number| world.spawn(other, async move |task| append(task, number, true).await)));
        wait(&mut world, 8 * SECOND);
        for (number, (first, second)) in wave.into_iter().zip(first.into_iter().zip(second)) {
            let third = send(&mut world, &mut rng, number);
            let last = world.join(third).and_then(Result::ok).flatten().unwrap_or_default();
            for earlier in [first, second].into_iter().filter(|reply| reply.is_resolved()) {
                let earlier = world.join(earlier).and_then(Result::ok);
                let is_same = earlier.as_ref().is_none_or(|earlier| earlier.as_ref() == Some(&last));
                expect(&mut world, "transaction", is_same, &format!("append {number} has returned {earlier:?}, and then {last:?}"));
            }
            replies.push((number, last));
        }
    }

    let log = read(&mut world, "log").as_ref().map(numbers).unwrap_or_default();
    let is_in_order = replies.iter().all(|(number, reply)| log.starts_with(reply) && reply.last() == Some(number));
    expect(&mut world, "transaction", log.len() == replies.len() && is_in_order, &format!("{replies:?} have made {log:?}"));
    finish(world)
}
