//! A native client that changes a few documents under a new prefix, and queries them between and during its writes.

use super::ranges::entries_of;
use super::{Frontend, PAUSE_MIN};
use crate::oracle::Violation;
use crate::oracle::queries::{Condition, Document, Known, Order, Query, text};
use crate::rng::SimRng;
use crate::world::World;
use crate::world::tasks::Task;
use henge::message::{Body, Value};
use henge::unstable::message::Direction;
use henge::unstable::ops::{Change, Filter, Projection, Range, Scan, Walk, Write, WriteOptions};
use henge::unstable::vclock::Path;

const KEYS: usize = 5;
/// Each turn has two writes, and then a query beside a third.
const TURNS: usize = 4;
/// The number of values of each field.
const VALUES: u64 = 3;

struct Client {
    frontend: Frontend,
    task: Task,
    rng: SimRng,
    prefix: String,
    /// Each has one state, unless nothing is known.
    keys: Vec<Known>,
    /// Under skew, a write without a context may leave an earlier one as its sibling.
    may_overwrite: bool,
}

/// The result of a query.
enum Results {
    Keys(Vec<(usize, Option<String>)>),
    Count(usize),
}

impl World {
    pub(super) fn start_queries(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let name = format!("desk{:x}", rng.next_u64());
        let prefix = if rng.chance(0.5) { format!("{{{name}}}") } else { name };
        let rng = SimRng::new(rng.next_u64(), 0);
        let may_overwrite = self.plan.has_exact_clocks();

        let body = async move |task: Task| {
            let keys = vec![Known::States(vec![None]); KEYS];
            let mut client = Client { frontend: Frontend::new(task.clone()), task, rng, prefix, keys, may_overwrite };
            for key in 0..KEYS - 1 {
                client.change(key).await;
            }
            for _ in 0..TURNS {
                client.take_turn().await;
            }
        };
        self.spawn_then(node, body, on_end);
    }
}

impl Client {
    async fn take_turn(&mut self) {
        for _ in 0..2 {
            let key = self.rng.below(KEYS as u64) as usize;
            self.change(key).await;
        }

        let query = self.random_query();
        let frontend = self.frontend.clone();
        let range = self.range_of(&query);
        let is_count = query.order == Order::Key && self.rng.chance(0.3);
        let racing_key = self.rng.below(KEYS as u64) as usize;
        let mut keys = self.keys.clone();

        let (results, ()) = tokio::join!(biased; run(&frontend, range, is_count), self.change(racing_key));
        match (&mut keys[racing_key], &self.keys[racing_key]) {
            (Known::States(before), Known::States(after)) => before.extend(after.iter().cloned()),
            (before, _) => *before = Known::Nothing,
        }

        let (Some(results), prefix) = (results, self.prefix.clone()) else { return };
        self.task.effect(move |world| {
            // A lost disk may have held the only record that a value was replaced.
            if world.disks_lost > 0
                || (0..KEYS).any(|key| world.has_lost_majority(world.partition_of(format!("{prefix}{key}").as_bytes())))
            {
                return;
            }
            let result = match results {
                Results::Keys(results) => query.check(&keys, &results),
                Results::Count(count) => query.check_count(&keys, count),
            };
            world.stats.queries += 1;
            world.violations.extend(result.err().map(|what| Violation::new("query", format!("{prefix}: {what}"))));
        });
    }

    /// Makes a random change, unless the key's state is not known.
    async fn change(&mut self, key: usize) {
        let Known::States(states) = &self.keys[key] else { return };
        let Some((change, state)) = self.random_change(states[0].clone()) else { return };

        let options = WriteOptions { strict: true, ..WriteOptions::default() };
        let write = Write { key: format!("{}{key}", self.prefix).into(), change, options };
        self.keys[key] = if write.send(&self.frontend).await.is_ok() { Known::States(vec![state]) } else { Known::Nothing };
        self.task.wait_up_to(PAUSE_MIN, 0).await;
    }

    /// A change, and the state after it.
    fn random_change(&mut self, state: Option<Document>) -> Option<(Change, Option<Document>)> {
        let mut value = || Some(self.rng.below(VALUES + 1)).filter(|value| *value < VALUES);
        let x = value();
        let y = value();
        let tag = value().unwrap_or(0);
        let Some(mut document) = state else {
            let document = Document { x, y, ..Document::default() };
            return Some((Change::Put(Body::Json(document.json().into())), Some(document)));
        };

        let patch = |name: &str, json: Option<String>| {
            Change::Merge(format!(r#"{{"{name}":{}}}"#, json.as_deref().unwrap_or("null")).into())
        };
        let members = vec![tag.to_string().into()];
        let change = match self.rng.below(6) {
            0 => {
                *document.n.get_or_insert(0) += 1;
                Change::Increment { path: "n".into(), amount: 1 }
            }
            1 if document.tags.insert(tag) => Change::Elements { path: "tags".into(), add: members, remove: Vec::new() },
            _ if !self.may_overwrite => return None,
            1 => {
                document.tags.remove(&tag);
                Change::Elements { path: "tags".into(), add: Vec::new(), remove: members }
            }
            2 if document.n.is_none() => return Some((Change::Delete { path: String::new() }, None)),
            3 => {
                document.y = y;
                patch("y", y.map(|y| format!(r#""{}""#, text(y))))
            }
            _ => {
                document.x = x;
                patch("x", x.map(|x| x.to_string()))
            }
        };
        Some((change, Some(document)))
    }

    fn random_query(&mut self) -> Query {
        use Condition::*;
        let rng = &mut self.rng;
        let count = rng.below(3);
        let condition = |_| {
            let one = rng.below(VALUES);
            let other = rng.below(VALUES);
            let on_x = [XIs(one), XIsNot(one), XAtLeast(one), XIn(one, other), XMissing];
            *rng.pick(&[on_x, [YIs(one), YExists, NAbove(one / 2), HasTag(one), FirstTagIs(one)]].concat())
        };
        let conditions = (0..count).map(condition).collect();
        Query {
            conditions,
            order: *self.rng.pick(&[Order::Key, Order::Key, Order::X, Order::X, Order::N]),
            is_reversed: self.rng.chance(0.5),
        }
    }

    fn range_of(&mut self, query: &Query) -> Range {
        let mut filter = Filter::default();
        for condition in &query.conditions {
            filter.parse(&condition.text()).expect("a condition");
        }
        if query.order != Order::Key {
            filter.order_by(Path::parse(if query.order == Order::X { "x" } else { "n" }).expect("a path"));
        }

        let direction = if query.is_reversed { Direction::Reverse } else { Direction::Forward };
        let scan = Scan { page_keys: *self.rng.pick(&[1, 2, 100]), direction, ..Scan::of(self.prefix.clone().into()) };
        let projection = if self.rng.chance(0.5) { Projection::Whole } else { Projection::Nothing };
        Range { filter, projection, ..Range::of(scan) }
    }
}

/// `None` after a failure.
async fn run(frontend: &Frontend, range: Range, is_count: bool) -> Option<Results> {
    if is_count {
        return Some(Results::Count(Walk::of(range.scan.clone()).count(frontend, &range).await.ok()? as usize));
    }

    let start = range.scan.prefix.len();
    let result = |(key, value): (String, Option<Value>)| {
        let text = value
            .map(|value| if let Value::Json(json) = value { String::from_utf8_lossy(&json).into() } else { format!("{value:?}") });
        (key[start..].parse().expect("the number of a key"), text)
    };
    Some(Results::Keys(entries_of(frontend, range).await.ok()?.into_iter().map(result).collect()))
}
