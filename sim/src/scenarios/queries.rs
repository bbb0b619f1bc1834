//! Directed runs for queries by indexes. Most give each owner a state of its own, so that only their merge has the right answer.

use super::directed::{SECOND, start, wait};
use super::ranges::expect_keys;
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::redis::Frontend;
use crate::world::redis::ranges::entries_of;
use crate::world::{Action, World};
use henge::message::{Expiry, Quorum};
use henge::unstable::ops::{Change, Filter, Projection, Range, Scan, Write, WriteOptions};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::Path;

/// All keys have this hash tag.
const TAG: &str = "{t}";

/// Four peers, of which three own the keys.
struct Run {
    world: World,
    owners: [usize; 3],
    /// Its reads repair no owner while writes are blocked, whereas an owner would repair itself.
    outsider: usize,
}

fn plan(seed: u64) -> Plan {
    Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 4) }
}

fn patch(json: &str) -> Change {
    Change::Merge(json.to_string().into())
}

fn increment(amount: i64) -> Change {
    Change::Increment { path: "n".into(), amount }
}

/// The keys with a prefix that meet the conditions, one per page, from all owners. A condition `^path` is the order.
fn query(prefix: &str, conditions: &[&str]) -> Range {
    let mut filter = Filter::default();
    for condition in conditions {
        match condition.strip_prefix('^') {
            Some(path) => filter.order_by(Path::parse(path).expect("a path")),
            None => filter.parse(condition).expect("a condition"),
        }
    }
    let scan = Scan { r: Quorum::All, page_keys: 1, ..Scan::of(format!("{TAG}{prefix}").into()) };
    Range { filter, projection: Projection::Nothing, ..Range::of(scan) }
}

fn from_majority(mut range: Range) -> Range {
    range.scan.r = Quorum::Default;
    Range { projection: Projection::Whole, ..range }
}

impl Run {
    fn start(plan: Plan, print_trace: bool) -> Run {
        let world = start(plan, print_trace);
        let owners: [usize; 3] = world.owners_of(world.partition_of(TAG.as_bytes())).try_into().expect("there are three owners");
        let outsider = (0..4).find(|peer| !owners.contains(peer)).expect("one of four peers is no owner");
        Run { world, owners, outsider }
    }

    fn send(&mut self, peer: usize, key: &str, change: Change, options: WriteOptions) {
        let write = Write { key: format!("{TAG}{key}").into(), change, options };
        let is_written = self.world.run_task(peer, async move |task| write.send(&Frontend::new(task)).await.is_ok());
        expect(&mut self.world, "scenario", is_written == Some(true), &format!("the write of {key} has failed"));
    }

    /// Writes at the owners with these ranks. The others get no write from then on.
    fn write(&mut self, ranks: &[usize], key: &str, change: Change) {
        let reached = Vec::from_iter(ranks.iter().map(|rank| self.owners[*rank]));
        let coordinator = reached[0];
        block_applies(&mut self.world, move |_, to, _| !reached.contains(&to));
        self.send(coordinator, key, change, WriteOptions { w: Quorum::Exactly(ranks.len() as u8), ..WriteOptions::default() });
        wait(&mut self.world, MOMENT);
        block_applies(&mut self.world, |_, _, _| true);
    }

    fn expect_at(&mut self, peer: usize, range: Range, expected: &[&str]) {
        expect_keys(&mut self.world, peer, range, &Vec::from_iter(expected.iter().map(|key| format!("{TAG}{key}"))));
    }

    fn expect(&mut self, range: Range, expected: &[&str]) {
        self.expect_at(self.outsider, range, expected);
    }
}

const ALL: &[usize] = &[0, 1, 2];

pub(super) fn only_the_merge_matches(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::start(plan(seed), print_trace);
    run.write(&[0], "a", patch(r#"{"x":1}"#));
    run.write(&[1], "a", patch(r#"{"y":2}"#));
    run.expect(query("a", &["x=1", "y=2"]), &["a"]);

    // All owners list this key, and say no.
    run.write(ALL, "b", patch(r#"{"x":1}"#));
    run.write(&[0], "b", patch(r#"{"y":2}"#));
    run.write(&[1], "b", patch(r#"{"z":3}"#));
    run.expect(query("b", &["x=1", "y=2", "z=3"]), &["b"]);

    // One owner has deleted the key, and another has added a field.
    run.write(ALL, "c", patch(r#"{"x":1}"#));
    run.write(&[0], "c", Change::Delete { path: "x".into() });
    run.write(&[1], "c", patch(r#"{"y":2}"#));
    run.expect(query("c", &["x missing"]), &["c"]);

    // A negative sum precedes its parts, so an order would have passed it by the time that a read merges them.
    for (key, amounts) in [("d", [1, 2]), ("e1", [-1, -2]), ("e2", [-2, -2]), ("e3", [-4, -1])] {
        run.write(&[0], key, increment(amounts[0]));
        run.write(&[1], key, increment(amounts[1]));
    }
    run.expect(query("d", &["n=3"]), &["d"]);
    run.expect(query("e", &["^n"]), &["e3", "e2", "e1"]);
    finish(run.world)
}

pub(super) fn terms_do_not_decide(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::start(plan(seed), print_trace);
    run.write(ALL, "set", Change::Elements { path: "tags".into(), add: vec!["a".into()], remove: Vec::new() });
    run.expect(query("set", &[r#"tags.0="a""#]), &["set"]);

    let long = "long".repeat(40);
    run.write(ALL, "text", patch(&format!(r#"{{"x":"{long}1"}}"#)));
    run.expect(query("text", &[&format!(r#"x="{long}2""#)]), &[]);

    run.write(&[0], "siblings", patch(r#"{"x":1}"#));
    run.write(&[1], "siblings", patch(r#"{"x":2}"#));
    run.write(ALL, "expiring", patch(r#"{"y":1}"#));
    run.world.stop_intercepting();
    let options = WriteOptions { w: Quorum::All, expiry: Some(Expiry::After(500)), ..WriteOptions::default() };
    run.send(run.owners[0], "expiring", patch(r#"{"x":1}"#), options);

    // This read repairs all owners.
    run.expect(from_majority(query("siblings", &[])), &["siblings"]);
    run.expect(query("siblings", &["x exists"]), &["siblings"]);
    run.expect(query("expiring", &["x=1"]), &["expiring"]);
    wait(&mut run.world, SECOND);

    run.expect(query("siblings", &["x=1"]), &["siblings"]);
    run.expect(query("siblings", &["x=2"]), &["siblings"]);
    run.expect(query("expiring", &["x=1"]), &[]);
    run.expect(query("expiring", &["x missing"]), &["expiring"]);
    finish(run.world)
}

pub(super) fn an_owner_is_behind(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::start(plan(seed), print_trace);
    let stale = run.owners[2];
    run.write(&[0, 1], "a", patch(r#"{"x":1}"#));
    run.expect_at(stale, from_majority(query("a", &["x=1"])), &["a"]);

    // Its listing ends at a key that no longer matches, and before one that only it has.
    run.write(ALL, "b1", patch(r#"{"x":1}"#));
    run.write(&[0, 1], "b1", patch(r#"{"x":2}"#));
    run.write(&[2], "b2", patch(r#"{"x":1}"#));
    run.write(ALL, "b3", patch(r#"{"x":1}"#));
    run.write(ALL, "b4", patch(r#"{"x":1}"#));
    run.expect(query("b", &["x=1"]), &["b2", "b3", "b4"]);

    run.write(ALL, "c1", patch(r#"{"x":1}"#));
    run.write(ALL, "c2", patch(r#"{"x":2}"#));
    run.write(&[0, 1], "c1", patch(r#"{"x":3}"#));
    let mut by_x = query("c", &["^x"]);
    by_x.scan.page_keys = 10;
    run.expect(by_x, &["c2", "c1"]);
    finish(run.world)
}

/// The coordinator's own replica changes after the owners have listed a key.
pub(super) fn a_write_follows_the_listing(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut run = Run::start(plan(seed), print_trace);
    let coordinator = run.owners[0];
    run.write(ALL, "a", patch(r#"{"x":1}"#));

    let is_answer = move |to: usize, message: &PeerMessage| to == coordinator && matches!(message, PeerMessage::Query(_));
    run.world.intercept(move |_, to, message| if is_answer(to, message) { Action::Hold } else { Action::Send });
    let range = from_majority(query("a", &["x=1"]));
    let entries = run.world.spawn(coordinator, async move |task| entries_of(&Frontend::new(task), range).await);
    run.world.wait_until("another owner has answered", |world| !world.held_messages.is_empty());
    let held = run.world.take_held_messages();

    run.send(coordinator, "a", patch(r#"{"x":2}"#), WriteOptions { w: Quorum::All, ..WriteOptions::default() });
    run.world.stop_intercepting();
    run.world.deliver_held(held);

    let entries = run.world.join(entries);
    expect(&mut run.world, "query", entries == Some(Ok(Vec::new())), &format!("a query for x=1 has returned {entries:?}"));
    finish(run.world)
}

/// A step reads one key, so the build outlasts the wait of the first query.
pub(super) fn an_index_is_unfinished(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = plan(seed);
    plan.tuning.bounds.compaction_piece_bytes = 1 << 10;
    let mut run = Run::start(plan, print_trace);
    for number in 100..200 {
        run.send(run.owners[0], &number.to_string(), patch(&format!(r#"{{"x":{number}}}"#)), WriteOptions::default());
    }

    run.expect(query("1", &["x>197"]), &["198", "199"]);
    run.expect(query("", &["x>197", "^x"]), &["198", "199"]);
    finish(run.world)
}
