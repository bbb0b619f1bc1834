//! Finds the requests from which on a history of plain commands is no longer promised an order.
//!
//! A peer only counts the commands that it has run unordered, on any key and for any peer. So a rise of that count disturbs every
//! request that may be among them.

use crate::oracle::Violation;
use crate::oracle::redis::atomic::History;
use crate::world::World;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(super) struct Disturbances {
    /// Each peer's last count, with the incarnation that had it.
    counts: BTreeMap<usize, (u64, u64)>,
    running: Vec<RecordedCall>,
    /// Requests that have ended, but whose release of their lock, which counts them, may still be in their peer's inbox.
    releasing: Vec<RecordedCall>,
}

/// A request in a history, and the peer that took it.
pub(super) struct RecordedCall {
    pub history: Rc<RefCell<History>>,
    pub id: usize,
    pub node: usize,
    /// The count of lost disks when the history began.
    pub disks_lost: u64,
}

impl RecordedCall {
    fn disturb(&self) {
        self.history.borrow_mut().disturb(self.id);
    }
}

impl World {
    pub(super) fn on_redis_call_start(&mut self, call: RecordedCall) {
        self.redis.disturbances.running.push(call);
    }

    pub(super) fn on_redis_call_end(&mut self, call: RecordedCall) {
        // A lost disk may have held one of a majority's copies, and a write never replaces one with a later timestamp.
        let has_lost_disk = self.disks_lost > call.disks_lost || self.disk_rolled_back;
        if has_lost_disk || self.clocks_jumped {
            call.disturb();
        }

        let Disturbances { running, releasing, .. } = &mut self.redis.disturbances;
        running.retain(|other| other.id != call.id || !Rc::ptr_eq(&other.history, &call.history));
        if !self.nodes[call.node].inbox.is_empty() {
            releasing.push(call);
        }
    }

    /// Redis oracle: in a healthy cluster, no peer counts a command as unordered. Under faults, records which may have been.
    pub(in crate::world) fn check_commands_are_ordered(&mut self, n: usize) {
        let node = &self.nodes[n];
        let Some(peer) = &node.peer else { return };
        let count = peer.unordered_commands();
        if self.plan.is_fault_free() && count > 0 {
            self.violations.push(Violation::new("redis", format!("{} ran a command unordered in a healthy cluster", node.name)));
        }

        let Disturbances { counts, running, releasing } = &mut self.redis.disturbances;
        let (incarnation, earlier_count) = counts.insert(n, (node.incarnation, count)).unwrap_or((node.incarnation, 0));
        let has_restarted = incarnation != node.incarnation;
        let has_risen = count > if has_restarted { 0 } else { earlier_count };
        if has_risen {
            running.drain(..).for_each(|call| call.disturb());
        }

        // A process that has died has lost its inbox.
        if has_risen || has_restarted {
            releasing.iter().filter(|call| call.node == n).for_each(RecordedCall::disturb);
        }
        if node.inbox.is_empty() {
            releasing.retain(|call| call.node != n);
        }
    }
}
