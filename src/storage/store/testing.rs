//! Access to a store's components for unit tests.

use super::{Checkpoints, Compaction, FlushPolicy, Index, Log, Repair, Store};

impl Store {
    pub(in crate::storage) fn flush(&self) -> &FlushPolicy {
        &self.flush
    }

    pub(in crate::storage) fn log(&self) -> &Log {
        &self.log
    }

    pub(in crate::storage) fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    pub(in crate::storage) fn index(&self) -> &Index {
        &self.index
    }

    pub(in crate::storage) fn repair(&self) -> &Repair {
        &self.repair
    }

    pub(in crate::storage) fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    pub(in crate::storage) fn checkpoints_mut(&mut self) -> &mut Checkpoints {
        &mut self.checkpoints
    }

    pub(in crate::storage) fn compaction(&self) -> &Compaction {
        &self.compaction
    }

    pub(in crate::storage) fn compaction_mut(&mut self) -> &mut Compaction {
        &mut self.compaction
    }
}
