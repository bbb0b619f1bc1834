//! The table of claims, by the number of their lock ids.

use super::claim::Claim;
use crate::message::OperationId;
use crate::message::lock::LockId;
use crate::peer::request::table::OperationTable;

/// The peer's own ids start here. Those of its frontends are below.
const FIRST_OWN_ID: u64 = 1 << 63;

#[derive(Debug)]
pub(super) struct Claims {
    /// A table for each range of ids, since a table is fast only for consecutive ones.
    tables: [OperationTable<Claim>; 2],
    own_ids: u64,
}

#[inline]
fn range_of(id: &OperationId) -> usize {
    usize::from(id.0 >= FIRST_OWN_ID)
}

impl Claims {
    pub fn new() -> Claims {
        Claims { tables: [OperationTable::new(), OperationTable::new()], own_ids: 0 }
    }

    /// An id for a claim that the peer releases itself.
    pub fn next_own_id(&mut self) -> LockId {
        self.own_ids += 1;
        LockId(FIRST_OWN_ID + self.own_ids)
    }

    #[inline]
    pub fn get(&self, id: &OperationId) -> Option<&Claim> {
        self.tables[range_of(id)].get(id)
    }

    #[inline]
    pub fn get_mut(&mut self, id: &OperationId) -> Option<&mut Claim> {
        self.tables[range_of(id)].get_mut(id)
    }

    #[inline]
    pub fn insert(&mut self, id: OperationId, claim: Claim) {
        self.tables[range_of(&id)].insert(id, claim);
    }

    #[inline]
    pub fn remove(&mut self, id: &OperationId) -> Option<Claim> {
        self.tables[range_of(id)].remove(id)
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.tables.iter().map(OperationTable::len).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (OperationId, &Claim)> {
        self.tables.iter().flat_map(OperationTable::iter)
    }
}
