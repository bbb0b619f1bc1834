//! The parts of a store that compaction and scrubbing borrow for one call.

use super::repair::Repair;
use super::space::DiskSpace;
use crate::storage::cache::Cache;
use crate::storage::checkpoint::schedule::Checkpoints;
use crate::storage::index::Index;
use crate::storage::log::flush::FlushPolicy;
use crate::storage::log::writer::Log;
use crate::storage::meta::identity::IdentityState;

pub(in crate::storage) struct Cx<'a> {
    pub log: &'a mut Log,
    pub flush: &'a mut FlushPolicy,
    pub index: &'a mut Index,
    pub cache: &'a mut Cache,
    pub checkpoints: &'a mut Checkpoints,
    pub repair: &'a mut Repair,
    pub space: &'a DiskSpace,
    pub identity: &'a mut IdentityState,
}

impl Cx<'_> {
    /// True while the disk has too little space for new writes.
    pub fn is_full(&self) -> bool {
        self.space.is_full(self.log)
    }
}
