//! The partitions' consensus registers.
//!
//! They belong to the store-wide tables, not to their partitions. A vote therefore never loads a partition or rewrites its
//! checkpoint file, and it survives the loss of that file.

use crate::consensus::{Delta, Register};
use crate::message::Lsn;
use crate::ring::PartitionId;

/// The newest register of each partition.
#[derive(Debug, Default)]
pub(in crate::storage) struct Registers {
    /// Indexed by partition. A register that is blank again stays, because corruption repair must supersede its older records.
    logged: Vec<Option<(Register, Lsn)>>,
}

impl Registers {
    pub fn get(&self, partition: PartitionId) -> &Register {
        static BLANK: Register = Register::BLANK;
        self.slot(partition).map_or(&BLANK, |(register, _)| register)
    }

    /// `None` if the register has never been logged.
    pub fn get_mut(&mut self, partition: PartitionId) -> Option<&mut Register> {
        self.logged.get_mut(usize::from(partition.0))?.as_mut().map(|(register, _)| register)
    }

    /// The LSN of the register's last change in this generation, or 0 if there is none.
    #[inline]
    pub fn changed_at(&self, partition: PartitionId) -> Lsn {
        self.slot(partition).map_or(Lsn(0), |(_, position)| *position)
    }

    #[inline]
    fn slot(&self, partition: PartitionId) -> Option<&(Register, Lsn)> {
        self.logged.get(usize::from(partition.0))?.as_ref()
    }

    /// Replaces a register. `position` is 0 for a recovered one, which is already durable.
    pub fn insert(&mut self, partition: PartitionId, register: Register, position: Lsn) {
        let at = usize::from(partition.0);
        if at >= self.logged.len() {
            self.logged.resize(at + 1, None);
        }
        self.logged[at] = Some((register, position));
    }

    /// The logged registers, in partition order.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &Register)> {
        self.logged.iter().enumerate().filter_map(|(at, slot)| Some((PartitionId(at as u16), &slot.as_ref()?.0)))
    }

    /// Approximate memory used by the table and the unsettled batches.
    pub fn memory_bytes(&self) -> usize {
        let deltas = self.iter().flat_map(|(_, register)| register.unsettled());
        let unsettled: usize = deltas.map(|delta| size_of::<Delta>() + delta.key.len() + delta.entry.len()).sum();
        size_of_val(self.logged.as_slice()) + unsettled
    }
}
