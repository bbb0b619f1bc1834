//! The use that a forwarded call makes of its keys' locks, and its encoding.
//!
//! The messages that forward a call have no field for it. So a lock message precedes the call on the link, and announces its use
//! under its operation id.

use crate::broken::mutant;
use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::message::OperationId;
use crate::message::lock::{Delegation, LockId, LockMessage, LockName, Precondition};
use crate::ring::MemberId;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug)]
pub(in crate::peer) enum LockUse {
    /// The sender holds the lock, and the recipient coordinates in its place. `digest` is the lock server's, from its grant.
    Held { digest: Option<(MemberId, u64)> },
    /// The recipient takes the lock.
    Acquire,
    /// The sender has requested these locks from the recipient, which declines the call unless they have been granted.
    Require { id: LockId, names: Vec<LockName> },
}

/// The uses of the forwarded calls that have yet to arrive.
#[derive(Default, Debug)]
pub(in crate::peer) struct Announcements(BTreeMap<(MemberId, OperationId), LockUse>);

impl LockUse {
    pub fn encode(&self, operation: OperationId, message: &mut LockMessage) {
        match *self {
            LockUse::Held { digest } => {
                mutant!(DelegationWithoutClock, message.time = Default::default());
                message.delegations.push(Delegation { operation, digest });
            }
            LockUse::Acquire => message.handovers.push(operation),
            LockUse::Require { id, ref names } => {
                message.preconditions.extend(names.iter().map(|&name| Precondition { id, name, operation }));
            }
        }
    }
}

impl Announcements {
    pub fn decode(&mut self, from: MemberId, message: &LockMessage) {
        // Only the announcements of dropped calls can pile up. A call that loses its own merely runs without a lock.
        if self.0.len() >= REQUESTS_IN_FLIGHT_MAX {
            self.0.clear();
        }

        for &Delegation { operation, digest } in &message.delegations {
            self.0.insert((from, operation), LockUse::Held { digest });
        }
        for &operation in &message.handovers {
            self.0.insert((from, operation), LockUse::Acquire);
        }
        for preconditions in message.preconditions.chunk_by(|a, b| a.operation == b.operation) {
            let Precondition { id, operation, .. } = preconditions[0];
            let names = preconditions.iter().map(|precondition| precondition.name).collect();
            self.0.insert((from, operation), LockUse::Require { id, names });
        }
    }

    pub fn take(&mut self, from: MemberId, operation: OperationId) -> Option<LockUse> {
        self.0.remove(&(from, operation))
    }

    /// Drops those of a link that has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.0.retain(|(from, _), _| *from != member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_use_is_decoded_once_and_only_for_its_sender() {
        let uses = [
            LockUse::Held { digest: Some((MemberId(3), 4)) },
            LockUse::Acquire,
            LockUse::Require { id: LockId(5), names: vec![LockName(6), LockName(7)] },
            LockUse::Require { id: LockId(8), names: vec![LockName(6)] },
        ];
        let mut message = LockMessage::default();
        for (number, lock) in (1..).zip(&uses) {
            lock.encode(OperationId(number), &mut message);
        }

        let mut announcements = Announcements::default();
        announcements.decode(MemberId(1), &message);
        for (number, lock) in (1..).zip(uses) {
            let taken = [2, 1, 1].map(|sender| announcements.take(MemberId(sender), OperationId(number)));
            assert_eq!(taken, [None, Some(lock), None]);
        }
    }
}
