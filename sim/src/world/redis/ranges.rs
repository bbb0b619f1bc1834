//! Native clients that each write the orders of a tenant, scan them with a filter, and delete them by their prefix.

use super::{Frontend, violation};
use crate::rng::SimRng;
use crate::world::World;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{Body, Failure, Value};
use henge::unstable::message::{Direction, Reply};
use henge::unstable::ops::{Change, Filter, Match, Range, Scan, Walk, Write, WriteOptions};
use henge::unstable::vclock::Path;
use std::collections::BTreeSet;

/// Order `n` has the key `n` under the prefix, and the document `{"n":n}`.
const ORDERS: u64 = 6;

/// A tenant whose delete has succeeded.
pub(super) struct DeletedTenant {
    /// Acknowledged keys under its prefix.
    gone: Vec<String>,
    /// Acknowledged keys that sort next to those.
    neighbours: Vec<String>,
}

/// A scan for the orders from `least` on, whose keys sort before that of `end`.
struct Search {
    least: u64,
    end: u64,
    direction: Direction,
    page_keys: u32,
    page_bytes: usize,
    /// The order of the field is that of the keys.
    is_ordered: bool,
}

impl World {
    pub(super) fn start_tenant(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let name = format!("tenant{:x}", rng.next_u64());
        // A slash makes the delete look for a bucket.
        let prefix = format!("{name}{}", rng.pick(&[":", "/"]));
        let search = Search {
            is_ordered: name.ends_with(char::is_numeric),
            least: rng.below(ORDERS / 2),
            end: rng.between(ORDERS / 2, ORDERS),
            direction: *rng.pick(&[Direction::Forward, Direction::Reverse]),
            page_keys: rng.between(1, 4) as u32,
            page_bytes: *rng.pick(&[1, 1 << 20]),
        };

        let body = async move |task: Task| {
            let frontend = Frontend::new(task.clone());
            let neighbours = write_all(&frontend, [name.clone(), format!("{name};")]).await;
            let orders = write_all(&frontend, (0..ORDERS).map(|number| format!("{prefix}{number}"))).await;

            if let Ok(entries) = entries_of(&frontend, search.to_range(&prefix)).await {
                let (prefix, mut orders, direction) = (prefix.clone(), orders.clone(), search.direction);
                let matching =
                    Vec::from_iter((search.least..search.end).map(|number| (format!("{prefix}{number}"), order(number))));
                task.effect(move |world| {
                    orders.retain(|key| !world.has_lost_majority(world.partition_of(key.as_bytes())));
                    world.stats.filtered_scans += 1;
                    world.violations.extend(violation(&prefix, check_entries(entries, direction, &matching, &orders)));
                });
            }

            if delete_prefix(&frontend, &prefix, search.page_keys).await.is_ok() {
                task.effect(move |world| {
                    world.stats.prefix_deletes += 1;
                    world.redis.tenants.push(DeletedTenant { gone: orders, neighbours });
                });
            }
        };
        self.spawn_then(node, body, on_end);
    }

    pub(super) fn audit_tenants(&mut self) {
        for DeletedTenant { gone, neighbours } in std::mem::take(&mut self.redis.tenants) {
            for key in gone.iter().chain(&neighbours) {
                let Some(reply) = self.read_siblings(key, "") else { return };
                let is_right = matches!(reply, Reply::Found(_)) == neighbours.contains(key);
                if !is_right && !self.has_lost_majority(self.partition_of(key.as_bytes())) {
                    self.violations.extend(violation(key, Err(format!("it is {reply:?} after the delete of a prefix"))));
                }
            }
        }
    }
}

impl Search {
    fn to_range(&self, prefix: &str) -> Range {
        let mut filter = Filter::default();
        filter.parse(&format!("n>={}", self.least)).expect("a condition");
        let scan = Scan { page_keys: self.page_keys, ..Scan::of(prefix.to_string().into()) };
        let mut end = Bytes::from(format!("{prefix}{}", self.end));
        if self.is_ordered {
            filter.parse(&format!("n<{}", self.end)).expect("a condition");
            filter.order_by(Path::parse("n").expect("a path"));
            end.clear();
        }
        let scan = scan.between(Bytes::new(), end, self.direction);
        Range { filter, page_bytes: self.page_bytes, ..Range::of(scan) }
    }
}

fn order(number: u64) -> Option<Value> {
    Some(Value::Json(format!(r#"{{"n":{number}}}"#).into()))
}

/// Writes order `n` to the nth key, and returns the keys that a majority of their owners have acknowledged.
async fn write_all(frontend: &Frontend, keys: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for (number, key) in keys.into_iter().enumerate() {
        let change = Change::Put(Body::Json(format!(r#"{{"n":{number}}}"#).into()));
        let write = Write { key: key.clone().into(), change, options: WriteOptions { strict: true, ..WriteOptions::default() } };
        if write.send(frontend).await.is_ok() {
            acknowledged.push(key);
        }
    }
    acknowledged
}

/// The keys and values of all pages.
pub(crate) async fn entries_of(frontend: &Frontend, range: Range) -> Result<Vec<(String, Option<Value>)>, Failure> {
    let mut entries = Vec::new();
    let mut walk = Walk::of(range.scan.clone());
    while let Some(page) = walk.entries(frontend, &range).await? {
        entries.extend(
            page.into_iter()
                .map(|Match { key, found, .. }| (String::from_utf8_lossy(&key).into_owned(), found.and_then(|it| it.value))),
        );
    }
    Ok(entries)
}

/// Returns the numbers of deleted and skipped keys.
pub(crate) async fn delete_prefix(frontend: &Frontend, prefix: &str, page_keys: u32) -> Result<(usize, usize), Failure> {
    let mut walk = Walk::of(Scan { page_keys, ..Scan::of(prefix.to_string().into()) });
    let (mut deleted, mut skipped) = (0, 0);
    while let Some(page) = walk.delete(frontend).await? {
        deleted += page.deleted;
        skipped += page.skipped;
    }
    Ok((deleted, skipped))
}

/// The entries must be those of `matching`, in order. Only one whose write was not acknowledged may be missing.
fn check_entries(
    mut entries: Vec<(String, Option<Value>)>,
    direction: Direction,
    matching: &[(String, Option<Value>)],
    acknowledged: &[String],
) -> Result<(), String> {
    if direction == Direction::Reverse {
        entries.reverse();
    }

    let returned = BTreeSet::from_iter(entries.iter().map(|(key, _)| key));
    let expected = matching.iter().filter(|(key, _)| acknowledged.contains(key) || returned.contains(key));
    if entries.iter().eq(expected) {
        return Ok(());
    }
    Err(format!("a {direction:?} scan for {matching:?} has returned {entries:?}, after writes of {acknowledged:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_may_lack_only_an_unacknowledged_key() {
        let entries = |numbers: &[u64]| Vec::from_iter(numbers.iter().map(|number| (number.to_string(), order(*number))));
        let acknowledged = ["0", "1", "3"].map(String::from);
        let is_accepted =
            |numbers, direction| check_entries(entries(numbers), direction, &entries(&[1, 2, 3]), &acknowledged).is_ok();

        assert!(is_accepted(&[1, 2, 3], Direction::Forward) && is_accepted(&[3, 1], Direction::Reverse));
        for wrong in [&[1, 2][..], &[3, 1], &[0, 1, 3], &[1, 1, 3]] {
            assert!(!is_accepted(wrong, Direction::Forward), "{wrong:?}");
        }
    }
}
