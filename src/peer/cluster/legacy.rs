//! Holds back writes and transactions until the cluster requires [`PROTOCOL_MIN`](crate::membership::PROTOCOL_MIN).
//!
//! They create what an older release would misread or drop: lives, attributes, numbered databases, receipts and journal heads.
//! Even a transaction that only reads records a head. All other work copies or decides data that already exists, and goes on:
//! repair, hints, the recovery of registers, rounds without transactions, and so also every phase of a ring change.

use super::Cluster;
use crate::broken::mutant;
use crate::message::{Failure, FailureKind};

impl Cluster {
    #[inline]
    pub fn awaits_upgrade(&self) -> bool {
        self.topology().is_some_and(|topology| topology.config().awaits_upgrade())
    }

    /// Fails if this peer must not start or forward a write or a transaction yet.
    #[inline]
    pub fn check_upgraded(&self) -> Result<(), Failure> {
        mutant!(WritesBeforeUpgrade, return Ok(()));
        if self.awaits_upgrade() { Err(Failure::new(FailureKind::Unavailable, self.describe_upgrade())) } else { Ok(()) }
    }

    /// What the upgrade waits for, and what to do about it.
    #[cold]
    pub fn describe_upgrade(&self) -> String {
        let members = self.members.iter().map(|known| known.member);
        let unlinked = members.filter(|member| *member != self.me && !self.has_link(*member));
        let names = Vec::from_iter(unlinked.map(|member| self.name_of(member))).join(", ");

        let state = format!("{} serves only plain reads until its cluster is upgraded", self.config.name);
        if names.is_empty() {
            return format!("{state}, on which the members are agreeing: try again shortly");
        }
        format!(
            "{state}, which waits for {names}: start every member with henge 0.7.0 or later, or run `henge cluster remove` for \
             one that is lost"
        )
    }
}
