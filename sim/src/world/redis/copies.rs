//! Transactions that each rewrite a whole group of keys, and copies of their partition, as a backup takes them.
//!
//! A transaction writes one value to some of the keys, and deletes the others. That value names the keys that have it, so a copy
//! shows by itself whether it has all of one transaction.

use super::Frontend;
use crate::oracle::Violation;
use crate::rng::SimRng;
use crate::world::World;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{Body, Expiry, Failure, KeyOperation, Mutation, Transaction};
use henge::unstable::changes::{PartitionCopy, Subject};
use henge::unstable::message::KeySnapshot;
use henge::unstable::ops::Backend;
use henge::unstable::ring::{DatabaseId, partition_of};
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const TAG: &str = "group";
/// Each bit of a value's first byte stands for one key of [`group`].
pub(crate) const ALL_KEYS: u8 = 0b1111;
const PATIENCE: Duration = Duration::from_secs(3);

/// The transactions of the group, and the copy that follows them.
#[derive(Default)]
pub(super) struct GroupHistory {
    /// The ids of the acknowledged transactions, in that order.
    acknowledged: Vec<u64>,
    /// So many of the first had been acknowledged before another of them began.
    overwritten: usize,
    /// As a follower has saved it last.
    saved: Option<GroupCopy>,
}

/// A copy, and the values that it has of the group.
#[derive(Clone)]
pub(crate) struct GroupCopy {
    copy: PartitionCopy,
    values: BTreeMap<Bytes, Vec<Bytes>>,
}

/// The keys share their hash tag in every way that keys can.
fn group() -> [Bytes; 4] {
    let other_database = DatabaseId::new(1).expect("there are several").key(b"{group}a");
    [TAG.into(), "x{group}".into(), "{group}a".into(), other_database]
}

/// Writes the keys whose bits are set, and deletes the others. `id` makes the value unique.
pub(crate) async fn regroup(frontend: &Frontend, bits: u8, id: u64) -> Result<(), Failure> {
    let value = Bytes::from([&[bits][..], &id.to_le_bytes()].concat());
    let operations = group().into_iter().enumerate().map(|(index, key)| {
        let put = Mutation::Put(Body::Bytes(value.clone()), Expiry::Never);
        KeyOperation::new(key).then(if bits & (1 << index) != 0 { put } else { Mutation::Delete(String::new()) })
    });
    frontend.transact(Transaction::new(operations).into()).await.map(drop)
}

impl GroupCopy {
    pub fn new(partition_count: u16, page_keys: u32) -> GroupCopy {
        let mut copies = PartitionCopy::of_each_partition(&Subject::AllDatabases, partition_count, PATIENCE);
        let mut copy = copies.swap_remove(partition_of(TAG.as_bytes(), partition_count).0.into());
        copy.set_page_keys(page_keys);
        GroupCopy { copy, values: BTreeMap::new() }
    }

    /// Applies one page. False once the copy is closed.
    pub async fn advance(&mut self, frontend: &Frontend) -> Result<bool, Failure> {
        let Some(page) = self.copy.next(frontend).await? else { return Ok(false) };
        if page.is_reset {
            self.values.clear();
        }
        for (key, packed) in page.keys.into_iter().filter(|(key, _)| group().contains(key)) {
            let snapshot = packed.map(|packed| KeySnapshot::decode(&packed).expect("a peer has encoded it"));
            match snapshot {
                Some(snapshot) => self.values.insert(key, snapshot.live().iter().map(|version| version.value.clone()).collect()),
                None => self.values.remove(&key),
            };
        }
        Ok(true)
    }

    /// Goes on as the next round of a follower does.
    pub fn reopen(&mut self) {
        self.copy.reopen();
    }

    /// Goes on as a new process does, which has only the cursor.
    pub fn restart(&mut self) {
        self.copy.resume(self.copy.cursor().clone());
    }

    pub async fn close(mut self, frontend: &Frontend) -> Result<GroupCopy, Failure> {
        while self.advance(frontend).await? {}
        Ok(self)
    }

    /// Backup oracle: a closed copy has exactly the keys of one transaction. It may be empty only if none had been acknowledged.
    pub fn check(&self, may_be_empty: bool) -> Option<Violation> {
        let is_whole = match self.values.values().flatten().next() {
            Some(value) => {
                let named = group().into_iter().enumerate().filter(|(index, _)| value[0] & (1 << index) != 0);
                self.values == named.map(|(_, key)| (key, vec![value.clone()])).collect()
            }
            None => may_be_empty,
        };
        (!is_whole).then(|| Violation::new("backup", format!("a closed copy has torn or lost a transaction: {:?}", self.values)))
    }

    /// Backup oracle: a closed copy has no transaction that had been overwritten when it began to catch up.
    fn check_age(&self, overwritten: &[u64]) -> Option<Violation> {
        let is_stale = |value: &Bytes| overwritten.iter().any(|id| value[1..] == id.to_le_bytes());
        let stale = self.values.values().flatten().any(is_stale);
        stale.then(|| Violation::new("backup", format!("a closed copy lacks an acknowledged transaction: {:?}", self.values)))
    }
}

impl World {
    pub(super) fn start_regrouping(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let bits = rng.between(1, ALL_KEYS.into()) as u8;
        let ids = Vec::from_iter((0..rng.between(1, 4)).map(|_| rng.next_u64()));
        let earlier = self.redis.group.acknowledged.len();
        let body = async move |task: Task| {
            for id in ids {
                if regroup(&Frontend::new(task.clone()), bits, id).await.is_ok() {
                    task.effect(move |world| {
                        world.redis.group.acknowledged.push(id);
                        world.redis.group.overwritten = world.redis.group.overwritten.max(earlier);
                    });
                }
            }
        };
        self.spawn_then(node, body, on_end);
    }

    pub(super) fn start_copy(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let new = GroupCopy::new(self.plan.partitions, *rng.pick(&[2, 1_000]));
        let GroupHistory { acknowledged, overwritten, saved } = &self.redis.group;
        let (may_be_empty, overwritten) = (acknowledged.is_empty(), *overwritten);
        let mut copy = saved.clone().filter(|_| rng.chance(0.5)).unwrap_or(new);
        if rng.chance(0.5) {
            copy.restart()
        } else {
            copy.reopen()
        }

        // A follower may be killed after any page. It then has no closing, and its successor restarts.
        let pages_max = if rng.chance(0.3) { rng.between(1, 6) } else { u64::MAX };
        let body = async move |task: Task| {
            let frontend = Frontend::new(task.clone());
            for _ in 0..pages_max {
                match copy.advance(&frontend).await {
                    Ok(true) => {}
                    Ok(false) => return task.effect(move |world| world.on_closed_copy(copy, may_be_empty, overwritten)),
                    Err(_) => break,
                }
            }
            copy.restart();
            task.effect(move |world| world.redis.group.saved = Some(copy));
        };
        self.spawn_then(node, body, on_end);
    }

    fn on_closed_copy(&mut self, copy: GroupCopy, may_be_empty: bool, overwritten: usize) {
        self.stats.closed_copies += 1;
        if !self.has_lost_majority(self.partition_of(TAG.as_bytes())) {
            self.violations.extend(copy.check(may_be_empty));
            self.violations.extend(copy.check_age(&self.redis.group.acknowledged[..overwritten]));
        }
        self.redis.group.saved = Some(copy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_not_have_an_overwritten_transaction() {
        let values = [(group()[0].clone(), vec![Bytes::from_static(b"\x01\x07\0\0\0\0\0\0\0")])].into();
        let copy = GroupCopy { values, ..GroupCopy::new(1, 1) };
        assert!(copy.check_age(&[6]).is_none() && copy.check_age(&[6, 7]).is_some());
    }

    #[test]
    fn a_copy_must_have_all_keys_of_one_transaction_and_no_others() {
        let is_accepted = |values: &[(usize, &'static [u8])]| {
            let values = values.iter().map(|(index, value)| (group()[*index].clone(), vec![Bytes::from_static(value)])).collect();
            GroupCopy { values, ..GroupCopy::new(1, 1) }.check(false).is_none()
        };
        assert!(is_accepted(&[(0, b"\x09a"), (3, b"\x09a")]));
        assert!(!is_accepted(&[]) && !is_accepted(&[(0, b"\x09a")]) && !is_accepted(&[(0, b"\x09a"), (3, b"\x09b")]));
        assert!(!is_accepted(&[(0, b"\x01a"), (3, b"\x01a")]));
    }
}
