//! Reading and logging consensus registers.

use super::Store;
use crate::consensus::Register;
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::log::record::Record;

impl Store {
    /// A partition's consensus register; blank by default. It stays in memory while the partition is unloaded, and survives
    /// [`Store::reset_partition`].
    pub fn register(&self, partition: PartitionId) -> &Register {
        self.index.registers().get(partition)
    }

    /// Replaces a partition's register, which is durable once the returned LSN is. Requests no sync, and logs nothing if the
    /// register is unchanged. The first change moves the data directory to format 3.
    ///
    /// # Panics
    /// If the partition does not exist, or the register exceeds the log's record size limit.
    pub fn set_register(&mut self, partition: PartitionId, register: Register) -> Lsn {
        assert!(self.index.has(partition), "a register belongs to an existing partition");
        if register != *self.register(partition) {
            let (position, _) = self.append(&Record::register(partition, &register.encode()));
            self.index.registers_mut().insert(partition, register, position);
            self.flush.enable_idle_marks();
        }
        self.index.registers().changed_at(partition)
    }

    /// Changes a register through [`Store::set_register`].
    pub(crate) fn update_register<T>(&mut self, partition: PartitionId, change: impl FnOnce(&mut Register) -> T) -> T {
        let mut register = self.register(partition).clone();
        let result = change(&mut register);
        self.set_register(partition, register);
        result
    }
}

#[cfg(test)]
mod tests;
