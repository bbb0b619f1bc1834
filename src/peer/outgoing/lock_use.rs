//! The use that a forwarded call makes of its keys' locks, and its encoding.
//!
//! The messages that forward a call have no field for it. So a lock message precedes the call on the link, and announces its use
//! under its operation id.

use crate::broken::mutant;
use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::message::OperationId;
use crate::message::lock::{Delegation, LockMessage};
use crate::ring::MemberId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Debug)]
pub(in crate::peer) enum LockUse {
    /// The sender holds the lock, and the recipient coordinates in its place. `digest` is the lock server's, from its grant.
    Held { digest: Option<(MemberId, u64)> },
    /// The recipient takes the lock.
    Acquire,
}

/// The uses of the forwarded calls that have yet to arrive.
#[derive(Default, Debug)]
pub(in crate::peer) struct Announcements {
    uses: BTreeMap<(MemberId, OperationId), LockUse>,
    early: BTreeSet<(MemberId, OperationId)>,
}

impl LockUse {
    pub fn encode(&self, operation: OperationId, message: &mut LockMessage) {
        match *self {
            LockUse::Held { digest } => {
                mutant!(DelegationWithoutClock, message.time = Default::default());
                message.delegations.push(Delegation { operation, digest });
            }
            LockUse::Acquire => message.handovers.push(operation),
        }
    }
}

impl Announcements {
    pub fn decode(&mut self, from: MemberId, message: &LockMessage) {
        // Only the announcements of dropped calls can pile up. A call that loses its own merely runs without a lock.
        if self.uses.len() + self.early.len() >= REQUESTS_IN_FLIGHT_MAX {
            *self = Announcements::default();
        }

        for &Delegation { operation, digest } in &message.delegations {
            self.uses.insert((from, operation), LockUse::Held { digest });
        }
        for &operation in &message.handovers {
            self.uses.insert((from, operation), LockUse::Acquire);
        }
        self.early.extend(message.preconditions.iter().map(|precondition| (from, precondition.operation)));
    }

    /// True for a transaction that an older peer has sent before it had its locks. If it is declined, that peer waits for them.
    pub fn take_early(&mut self, from: MemberId, operation: OperationId) -> bool {
        self.early.remove(&(from, operation))
    }

    pub fn take(&mut self, from: MemberId, operation: OperationId) -> Option<LockUse> {
        self.uses.remove(&(from, operation))
    }

    /// Drops those of a link that has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.uses.retain(|(from, _), _| *from != member);
        self.early.retain(|(from, _)| *from != member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::lock::{LockId, LockName, Precondition};

    #[test]
    fn each_use_is_decoded_once_and_only_for_its_sender() {
        let uses = [LockUse::Held { digest: Some((MemberId(3), 4)) }, LockUse::Acquire];
        let mut message = LockMessage::default();
        for (number, lock) in (1..).zip(&uses) {
            lock.encode(OperationId(number), &mut message);
        }

        message.preconditions.push(Precondition { id: LockId(5), name: LockName(6), operation: OperationId(7) });

        let mut announcements = Announcements::default();
        announcements.decode(MemberId(1), &message);
        assert_eq!([2, 1, 1].map(|sender| announcements.take_early(MemberId(sender), OperationId(7))), [false, true, false]);
        for (number, lock) in (1..).zip(uses) {
            let taken = [2, 1, 1].map(|sender| announcements.take(MemberId(sender), OperationId(number)));
            assert_eq!(taken, [None, Some(lock), None]);
        }
    }
}
