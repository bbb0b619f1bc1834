//! Directed runs for lifecycle rules. Their rule selects the objects of one byte, or the uploads below `tmp/`.

use super::{NAME, begin, error_of, inline, run, start_peers, start_with_upload_lifetime};
use crate::linearizability::register::Condition;
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::EPOCH_MS;
use crate::scenarios::directed::{SECOND, wait};
use crate::scenarios::ring_changes::{expect, finish};
use crate::scenarios::transactions;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use crate::world::s3::{BUCKET, Data, Multipart};
use henge::unstable::s3::{Code, DAY_MS, Expiration, Expirer, Filter, Lifecycle, LifecycleRule, PageReport, Tags, UploadRule};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const PEERS: usize = 4;
const OVERDUE: Expiration = Expiration::Date(0);
const THREE_DAYS_MS: i64 = 3 * DAY_MS as i64;

/// The objects that each step of a pass has examined.
type Steps = Rc<RefCell<Vec<usize>>>;

fn rules(expiration: Expiration) -> Vec<LifecycleRule> {
    let filter = Filter { smaller_than: Some(2), ..Filter::default() };
    vec![LifecycleRule { id: "rule".into(), is_enabled: true, filter, expiration }]
}

fn tags() -> Tags {
    let mut tags = Tags::default();
    tags.insert("state".into(), "draft".into()).expect("the tag is valid");
    tags
}

fn unselected() -> Data {
    Data { bytes: "kept".into(), stall: 0 }
}

/// Also returns the peer that does not own the object [`NAME`].
fn start_with_rule(seed: u64, print_trace: bool, expiration: Expiration) -> (World, usize) {
    let (mut world, owners) = start_peers(transactions::plan(seed, PEERS), print_trace);
    run(&mut world, 0, async move |client| client.bucket.set_lifecycle(rules(expiration)).await);

    // The peers measure each other's clocks.
    wait(&mut world, 5 * SECOND);
    (world, (0..PEERS).find(|n| !owners.contains(n)).expect("one of four peers is no owner"))
}

fn start_expirer(world: &mut World, peer: usize, steps: &Steps) {
    let steps = steps.clone();
    world.spawn(peer, async move |task| {
        let mut due = BTreeSet::from([BUCKET.to_string()]);
        let report = |_: &str, page: &PageReport| steps.borrow_mut().push(page.examined);
        Expirer::new(Frontend::new(task)).run(|| std::mem::take(&mut due), report).await;
    });
}

/// Stores an object that the rule selects, and that the oracle allows to disappear.
fn put_expiring(world: &mut World, name: &str) {
    let name = name.to_string();
    run(world, 0, async move |client| {
        client.put(&name, Condition::Always, inline(b'a')).await?;
        client.allow_expiry(&name).await
    });
}

fn expect_presence(world: &mut World, name: &str, is_expected: bool) {
    let otherwise = format!("{name} {}", if is_expected { "was deleted" } else { "has not expired" });
    let name = name.to_string();
    let exists = run(world, 0, async move |client| Ok(client.head(&name).await?.is_some()));
    expect(world, "object", exists == Some(is_expected), &otherwise);
}

fn tag(world: &mut World, peer: usize) {
    run(world, peer, async |client| client.bucket.set_tags(NAME.as_bytes(), &tags()).await);
}

/// Examines the object [`NAME`], which may fail.
fn examine(world: &mut World, peer: usize) {
    let examination = begin(world, peer, async |client| client.bucket.expire(NAME.as_bytes()).await);
    world.join(examination);
}

/// All peers find the pass due at once, and one runs it.
pub(in crate::scenarios) fn peers_compete(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_rule(seed, print_trace, OVERDUE);
    let names = Vec::from_iter((0..10).map(|number| number.to_string()));
    for name in &names {
        put_expiring(&mut world, name);
    }
    run(&mut world, 0, async |client| client.put(NAME, Condition::Always, unselected()).await);

    let steps = Steps::default();
    for peer in 0..PEERS {
        start_expirer(&mut world, peer, &steps);
    }
    wait(&mut world, 10 * SECOND);

    let examined: usize = steps.borrow().iter().sum();
    expect(&mut world, "object", examined == names.len() + 1, &format!("{examined} objects were examined"));
    for name in &names {
        expect_presence(&mut world, name, false);
    }
    finish(world)
}

/// A peer is killed just after it has claimed the pass, of which no request tells the others.
pub(in crate::scenarios) fn runner_dies(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_rule(seed, print_trace, OVERDUE);
    start_expirer(&mut world, 2, &Steps::default());
    wait(&mut world, 125 * SECOND);

    put_expiring(&mut world, NAME);
    run(&mut world, 1, async |client| client.bucket.set_lifecycle(rules(OVERDUE)).await);
    let steps = Steps::default();
    start_expirer(&mut world, 1, &steps);
    world.wait_until("the pass is claimed", |_| !steps.borrow().is_empty());
    world.go_down_for(1, Down::Kill, 200 * SECOND);

    wait(&mut world, 190 * SECOND);
    expect_presence(&mut world, NAME, false);
    finish(world)
}

/// PUTs follow examinations by growing delays, so that some fall between the read and the delete.
pub(in crate::scenarios) fn put_races_with_expiry(seed: u64, print_trace: bool) -> Vec<Violation> {
    const ROUNDS: u64 = 12;

    let (mut world, _) = start_with_rule(seed, print_trace, OVERDUE);
    put_expiring(&mut world, NAME);
    let began = world.time;
    examine(&mut world, 1);
    let duration = world.time - began;
    expect_presence(&mut world, NAME, false);

    for round in 0..ROUNDS {
        let name = round.to_string();
        put_expiring(&mut world, &name);

        let examined = name.clone();
        let examination = begin(&mut world, 1, async move |client| client.bucket.expire(examined.as_bytes()).await);
        wait(&mut world, duration * round / ROUNDS);
        let written = name.clone();
        run(&mut world, 2, async move |client| client.put(&written, Condition::Always, unselected()).await);

        world.join(examination);
        expect_presence(&mut world, &name, true);
    }
    finish(world)
}

/// The rule is removed after a page has begun, and before it reaches the object.
pub(in crate::scenarios) fn rule_is_removed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_rule(seed, print_trace, OVERDUE);
    run(&mut world, 0, async |client| client.put(NAME, Condition::Always, inline(b'a')).await);

    let page = begin(&mut world, 1, async |client| {
        client.task.wait(3 * SECOND).await;
        client.bucket.expire(NAME.as_bytes()).await
    });
    wait(&mut world, SECOND);
    run(&mut world, 2, async |client| client.bucket.configure(|configuration| configuration.lifecycle = None).await);

    world.join(page);
    expect_presence(&mut world, NAME, true);
    finish(world)
}

/// Only the clock of the peer that examines the object is past the rule's date.
pub(in crate::scenarios) fn runner_is_days_ahead(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, outsider) = start_with_rule(seed, print_trace, Expiration::Date(EPOCH_MS + DAY_MS));
    run(&mut world, 0, async |client| client.put(NAME, Condition::Always, inline(b'a')).await);

    world.set_clock_offset(outsider, THREE_DAYS_MS);
    wait(&mut world, 5 * SECOND);
    examine(&mut world, outsider);
    finish(world)
}

/// The peer that receives an object dates it three days back. Tags must not make that time count either.
pub(in crate::scenarios) fn writer_is_days_behind(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, outsider) = start_with_rule(seed, print_trace, Expiration::Days(1));
    let owner = (outsider + 1) % PEERS;
    world.set_clock_offset(outsider, -THREE_DAYS_MS);
    wait(&mut world, 5 * SECOND);

    run(&mut world, outsider, async |client| client.put(NAME, Condition::Always, inline(b'a')).await);
    examine(&mut world, owner);
    tag(&mut world, owner);
    examine(&mut world, owner);
    finish(world)
}

/// An object survives the first pass. Days later it is tagged, and a pass that no request has prompted deletes it.
pub(in crate::scenarios) fn days_pass(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_rule(seed, print_trace, Expiration::Days(1));
    put_expiring(&mut world, NAME);
    start_expirer(&mut world, 1, &Steps::default());
    wait(&mut world, 5 * SECOND);
    expect_presence(&mut world, NAME, true);

    for peer in 0..PEERS {
        world.set_clock_offset(peer, THREE_DAYS_MS);
    }
    wait(&mut world, 30 * SECOND);
    tag(&mut world, 0);
    wait(&mut world, 100 * SECOND);
    expect_presence(&mut world, NAME, false);

    // Healing would set the clocks back.
    world.violations
}

/// A hash is older than the rule's age, but one of its fields has just been removed.
pub(in crate::scenarios) fn field_is_removed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_rule(seed, print_trace, OVERDUE);
    let rule = LifecycleRule { filter: Filter::default(), ..rules(Expiration::Days(1)).remove(0) };
    run(&mut world, 0, async move |client| client.bucket.set_lifecycle(vec![rule]).await);
    let send = |world: &mut World, command: String| {
        world.run_task(0, async |task| Connection::new(&Frontend::new(task)).send(command).await)
    };
    send(&mut world, format!("HSET {BUCKET}/hash a 1 b 2"));

    for peer in 0..PEERS {
        world.set_clock_offset(peer, THREE_DAYS_MS);
    }
    wait(&mut world, 30 * SECOND);
    send(&mut world, format!("HDEL {BUCKET}/hash a"));

    let was_deleted = run(&mut world, 1, async |client| client.bucket.expire(b"hash").await);
    expect(&mut world, "object", was_deleted == Some(false), "a hash expired just after a write");
    world.violations
}

/// The rule aborts uploads after a day, long before their lifetime ends. Also returns the peer that does not own [`NAME`].
fn start_with_upload_rule(seed: u64, print_trace: bool) -> (World, usize) {
    let plan = transactions::plan(seed, PEERS);
    let (mut world, owners) = start_with_upload_lifetime(plan, print_trace, 30 * DAY_MS);

    let mut lifecycle = Lifecycle::from(Vec::new());
    lifecycle.upload_rules.push(UploadRule { id: "rule".into(), prefix: "tmp/".into(), days: 1 });
    run(&mut world, 0, async move |client| client.bucket.set_lifecycle(lifecycle).await);

    wait(&mut world, 5 * SECOND);
    (world, (0..PEERS).find(|n| !owners.contains(n)).expect("one of four peers is no owner"))
}

fn create_upload(world: &mut World, peer: usize, name: &'static str) -> Option<Rc<Multipart>> {
    run(world, peer, async move |client| client.create_upload(name).await)
}

/// Runs a pass at `peer`, and checks for each upload whether it then still takes a part.
fn expect_open_after_pass(world: &mut World, peer: usize, uploads: &[(Option<Rc<Multipart>>, bool)]) {
    let steps = Steps::default();
    start_expirer(world, peer, &steps);
    wait(world, 5 * SECOND);
    let examined: usize = steps.borrow().iter().sum();
    expect(world, "scenario", examined == uploads.len(), &format!("{examined} uploads were examined"));

    for (number, (upload, is_open)) in uploads.iter().cloned().enumerate() {
        let Some(upload) = upload else { return };
        let part = begin(world, peer, async move |client| client.upload_part(&upload, 1, inline(b'a')).await);
        let error = error_of(world, part);
        let expected = (!is_open).then_some(Code::NoSuchUpload);
        expect(world, "object", error == expected, &format!("a part of upload {number} ended with {error:?}, not {expected:?}"));
    }
}

/// Of three incomplete uploads, one is both old enough and below the rule's prefix.
pub(in crate::scenarios) fn uploads_grow_old(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, _) = start_with_upload_rule(seed, print_trace);
    let old = create_upload(&mut world, 0, "tmp/old");
    let unselected = create_upload(&mut world, 1, "kept");

    for peer in 0..PEERS {
        world.set_clock_offset(peer, THREE_DAYS_MS);
    }
    wait(&mut world, 30 * SECOND);
    let young = create_upload(&mut world, 2, "tmp/young");

    expect_open_after_pass(&mut world, 3, &[(old, false), (unselected, true), (young, true)]);
    world.violations
}

/// The peer that creates an upload dates it three days back.
pub(in crate::scenarios) fn uploader_is_days_behind(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, outsider) = start_with_upload_rule(seed, print_trace);
    world.set_clock_offset(outsider, -THREE_DAYS_MS);
    wait(&mut world, 5 * SECOND);

    let upload = create_upload(&mut world, outsider, "tmp/young");
    expect_open_after_pass(&mut world, (outsider + 1) % PEERS, &[(upload, true)]);
    world.violations
}
