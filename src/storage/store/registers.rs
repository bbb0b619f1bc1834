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
    /// register is unchanged.
    ///
    /// # Panics
    /// If the partition does not exist, or the register exceeds the log's record size limit.
    pub fn set_register(&mut self, partition: PartitionId, register: Register) -> Lsn {
        assert!(self.index.has(partition), "a register belongs to an existing partition");
        if register != *self.register(partition) {
            self.log_register(partition, register);
        }
        self.index.registers().changed_at(partition)
    }

    /// Like [`Store::set_register`], but changes the register without copying its batch.
    pub(crate) fn update_register<T>(&mut self, partition: PartitionId, change: impl FnOnce(&mut Register) -> T) -> T {
        assert!(self.index.has(partition), "a register belongs to an existing partition");
        let mut blank = Register::BLANK;
        let register = self.index.registers_mut().get_mut(partition).unwrap_or(&mut blank);

        let before = register.revision();
        let result = change(register);
        if register.revision() != before {
            let register = std::mem::take(register);
            self.log_register(partition, register);
        }
        result
    }

    fn log_register(&mut self, partition: PartitionId, register: Register) {
        let (position, _) = self.append(&Record::Register { partition, register: &register.encode() });
        self.index.registers_mut().insert(partition, register, position);
        self.flush.enable_idle_marks();
    }
}

#[cfg(test)]
mod tests;
