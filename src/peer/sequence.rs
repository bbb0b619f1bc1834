//! The two sequences that grow with uptime: operation ids and dots.
//!
//! Operation ids have 64 bits and do not run out. A dot has 32 bits per partition and generation, fixed by the wire and storage
//! formats, so a peer restarts itself gracefully before a partition exhausts them.

use super::Effect;
use super::cluster::Cluster;
use crate::limits::{DOTS_LEFT_FORCED_RESTART, DOTS_LEFT_RESTART};
use crate::message::OperationId;
use crate::storage::Store;
use crate::vclock::Generation;

#[derive(Debug)]
pub(super) struct Sequences {
    last_operation: u64,
    /// A restart is due when a partition has fewer dots left than this.
    restart_below: u32,
    restart_requested: bool,
}

impl Sequences {
    pub(super) fn new(generation: Generation, seed: u64) -> Sequences {
        // A late response to the previous process must not match an operation of this one. Reversing the bits puts the ranges of
        // nearby generations far apart, and the clear top bit leaves every range room for 2^63 ids.
        let last_operation = u64::from(generation.0.reverse_bits() >> 1) << 32;
        // Evenly loaded peers use dots at the same rate. The jitter keeps them from restarting together.
        let jitter = (seed % u64::from(DOTS_LEFT_RESTART / 2)) as u32;
        Sequences { last_operation, restart_below: DOTS_LEFT_RESTART - jitter, restart_requested: false }
    }

    pub fn upcoming_operation(&self) -> OperationId {
        OperationId(self.last_operation + 1)
    }

    pub(super) fn next_operation_id(&mut self) -> OperationId {
        self.last_operation += 1;
        OperationId(self.last_operation)
    }

    /// Asks the driver for a restart when dots run low. While enough are left, it waits until no other member is down.
    pub(super) fn restart_if_low_on_dots(&mut self, cluster: &Cluster, store: &Store, outbox: &mut Vec<Effect>) {
        let threshold = if cluster.are_all_live() { self.restart_below } else { DOTS_LEFT_FORCED_RESTART };
        if store.dots_left() < threshold && !self.restart_requested {
            self.restart_requested = true;
            let reason = "a partition has used more than half of the 2^32 version ids of this generation".to_string();
            outbox.push(Effect::Restart { reason });
        }
    }

    /// Skips ahead until `remaining` operation ids remain before the next multiple of 2^32.
    pub fn skip_operations(&mut self, remaining: u32) {
        let last = &mut self.last_operation;
        *last = (*last).max((*last | u64::from(u32::MAX)) - u64::from(remaining));
    }
}
