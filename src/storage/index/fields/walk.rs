//! Compares an index with the tries, to find the keys whose rows are wrong or missing. That is both its first build and its repair.

use super::table::{Row, Table};
use super::{READ_COST, StaleKey};
use crate::message::{behind_reserved_names, is_reserved_name};
use crate::ring::PartitionId;
use crate::storage::index::partition::Partition;
use bytes::Bytes;
use std::ops::Range;

/// A position that survives changes of both sides. It passes the rows, and then the keys of each partition.
#[derive(Debug)]
pub(super) struct FieldWalk {
    /// True until it has passed the rows.
    is_in_rows: bool,
    /// The partitions that it has yet to finish.
    partitions: Range<u16>,
    /// The last row or key that it has passed there.
    after: Option<Vec<u8>>,
}

impl FieldWalk {
    pub fn new(scope: Range<u16>) -> FieldWalk {
        FieldWalk { is_in_rows: true, partitions: scope, after: None }
    }

    pub fn has_ended(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Adds the next stale keys, until the end or until the budget is spent. Requires: the partitions are loaded.
    pub fn advance(&mut self, table: &Table, prefix: &[u8], all: &[Partition], budget: &mut usize, stale: &mut Vec<StaleKey>) {
        if self.is_in_rows {
            self.pass_rows(table, prefix, all, budget, stale);
        }
        while !self.is_in_rows && !self.has_ended() && *budget > 0 {
            self.pass_keys(table, prefix, all, budget, stale);
        }
    }

    fn pass_rows(&mut self, table: &Table, prefix: &[u8], all: &[Partition], budget: &mut usize, stale: &mut Vec<StaleKey>) {
        let start = self.after.as_ref().map_or(0, |after| table.rows.rank(None, &|mut row| row.slice() <= &after[..]));
        for row in table.rows.records(start..table.keys()).map(Row::read) {
            let key = [prefix, row.suffix].concat();
            let is_gone = all[usize::from(row.partition.0)].trie().get(&key).is_none();
            if !spend(budget, is_gone.then(|| (row.partition, key.into())), stale) {
                self.after = Some(row.suffix.to_vec());
                return;
            }
        }
        (self.is_in_rows, self.after) = (false, None);
    }

    fn pass_keys(&mut self, table: &Table, prefix: &[u8], all: &[Partition], budget: &mut usize, stale: &mut Vec<StaleKey>) {
        let partition = PartitionId(self.partitions.start);
        let mut keys = all[usize::from(partition.0)].trie().scan(prefix, self.after.as_deref());
        while let Some((key, slot)) = keys.next_key() {
            if is_reserved_name(key) && !is_reserved_name(prefix) {
                self.after = Some(behind_reserved_names());
                return;
            }

            let is_stale = table.hash_of(&key[prefix.len()..]) != slot.hash;
            if !spend(budget, is_stale.then(|| (partition, Bytes::copy_from_slice(key))), stale) {
                self.after = Some(key.to_vec());
                return;
            }
        }
        self.partitions.start += 1;
        self.after = None;
    }
}

/// Pays for comparing a key, and for reading it if it is stale. Returns true if some of the budget is left.
fn spend(budget: &mut usize, key: Option<StaleKey>, stale: &mut Vec<StaleKey>) -> bool {
    *budget = budget.saturating_sub(if key.is_some() { READ_COST } else { 1 });
    stale.extend(key);
    *budget > 0
}
