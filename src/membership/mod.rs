//! Ring changes: the agreed configuration, the phases of a change, and the consensus that orders them.
//!
//! The cluster agrees on one [`RingConfig`] per epoch, by single-decree Paxos. A change moves through [`Phase`]s, one per epoch. A
//! phase ends when every participant has finished both its work and the requests that it began earlier. Peers are therefore at most
//! one phase apart, and the quorums of adjacent phases intersect. Reads and writes carry no epoch and never wait for consensus.
//!
//! Writing to both layouts behind progress barriers follows Garage; ordering changes by consensus follows Cassandra's CEP-21.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod admin;
mod agent;
mod command;
mod config;
mod legacy;
pub mod paxos;
mod route;
#[cfg(test)]
mod tests;

#[cfg(feature = "server")]
pub(crate) use admin::SharedOptions;
pub use admin::{AdminReply, AdminRequest, MemberReport, PartitionUsage, Proposal, Resources, RingReport, RoundTrips, Snapshot};
pub(crate) use admin::{Impairments, Slowness};
#[cfg(test)]
pub use agent::Status;
pub use agent::{Agent, Control, Progress, RingState};
#[cfg(feature = "server")]
pub(crate) use command::RECOVERY_EPOCHS;
pub use command::{Command, Consent, PlanError};
pub use config::{Phase, RingConfig, Transition};
pub use route::{Route, Topology};

/// The newest protocol version that this build supports.
pub const PROTOCOL: u16 = 10;
/// The oldest protocol that this release speaks.
pub const PROTOCOL_MIN: u16 = 9;
/// The protocol from which entries may name their [whole values](crate::vclock::Whole), and directories have format 9.
const PROTOCOL_WHOLES: u16 = 10;
/// The protocol from which an owner may name a partition's changes in several answers.
const PROTOCOL_BOOKMARKS: u16 = 10;
/// The protocol from which the change feed has snapshots, and proposers have marks.
#[cfg(feature = "server")]
const PROTOCOL_COPIES: u16 = 10;
/// The protocol from which owners list keys by their indexes of fields.
#[cfg(feature = "server")]
const PROTOCOL_QUERIES: u16 = 10;
/// The protocol from which transactions test fields, amend documents, and keep idempotency records.
pub(crate) const PROTOCOL_AMENDMENTS: u16 = 10;

impl RingConfig {
    /// True if no member or directory can still belong to a release that merges whole values by field.
    #[inline]
    pub fn keeps_wholes(&self) -> bool {
        self.protocol >= PROTOCOL_WHOLES
    }

    /// True if every member understands the change feed's bookmarks.
    #[cfg(feature = "server")]
    pub(crate) fn has_bookmarks(&self) -> bool {
        self.protocol >= PROTOCOL_BOOKMARKS
    }

    /// True if every member can take part in a [copy of a partition](crate::ops::PartitionCopy).
    #[cfg(feature = "server")]
    pub(crate) fn has_copies(&self) -> bool {
        self.protocol >= PROTOCOL_COPIES
    }

    /// True if every member can propose the transactions of [`PROTOCOL_AMENDMENTS`].
    #[cfg(feature = "server")]
    pub(crate) fn has_amendments(&self) -> bool {
        self.protocol >= PROTOCOL_AMENDMENTS
    }

    /// True if every member answers queries.
    #[cfg(feature = "server")]
    pub(crate) fn has_queries(&self) -> bool {
        self.protocol >= PROTOCOL_QUERIES
    }
}
