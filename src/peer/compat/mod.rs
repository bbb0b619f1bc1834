//! Released names and entry points, kept for source compatibility.

mod step;
#[cfg(test)]
mod tests;

pub(super) use step::Untaken;
pub use step::{Input, Output, RingOutput, TransactionOutput};

use super::{HandshakeVerdict, LookupHints, NodeIdentity, Now, Peer};
use crate::message::Lsn;
use crate::ring::{Founder, MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::vclock::Generation;

#[doc(hidden)]
#[deprecated = "renamed to `NodeIdentity`"]
pub type Introduction = NodeIdentity;

#[doc(hidden)]
#[deprecated = "renamed to `HandshakeVerdict`"]
pub use super::HandshakeVerdict as Verdict;

#[doc(hidden)]
#[deprecated = "renamed to `LookupHints`"]
pub type Found = LookupHints;

impl Peer {
    #[doc(hidden)]
    #[deprecated = "renamed to `identity`"]
    pub fn introduction(&self) -> NodeIdentity {
        self.identity()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `validate_handshake`"]
    pub fn judge(&self, other: &NodeIdentity) -> HandshakeVerdict {
        self.validate_handshake(other)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `check_identity`"]
    pub fn check_introduction(&self, other: &NodeIdentity) -> Result<(), String> {
        self.check_identity(other)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `stale_copy_reason`"]
    pub fn old_copy(&self, other: &NodeIdentity) -> Option<String> {
        self.stale_copy_reason(other)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `newest_generation`"]
    pub fn newest_start(&self, member: MemberId) -> Option<Generation> {
        self.newest_generation(member)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `accept_handshake`"]
    pub fn welcome(&mut self, other: &NodeIdentity) {
        self.accept_handshake(other)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `addresses_of`"]
    pub fn places_of(&self, member: MemberId) -> Vec<&str> {
        self.addresses_of(member)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `known_addresses`"]
    pub fn places(&self) -> Vec<&str> {
        self.known_addresses()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `clock_skew_warning`"]
    pub fn clock_trouble(&self) -> Option<String> {
        self.clock_skew_warning()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `members`"]
    pub fn founders(&self) -> &[Founder] {
        self.members()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `durable_lsn`"]
    pub fn released(&self) -> Lsn {
        self.durable_lsn()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_memory_overhead`"]
    pub fn takes_beside(&mut self, bytes: usize) {
        self.set_memory_overhead(bytes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_resident_memory`"]
    pub fn takes_in_all(&mut self, resident: usize) {
        self.set_resident_memory(resident)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `drop_partition`"]
    pub fn begin_anew(&mut self, partition: PartitionId) -> Lsn {
        self.drop_partition(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_anti_entropy_interval`"]
    pub fn set_comparing(&mut self, round_ms: Option<u64>) {
        self.set_anti_entropy_interval(round_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_pulling`"]
    pub fn is_learning(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.is_pulling(partition, partner)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `handle`"]
    pub fn take(&mut self, now: Now, input: &mut Input, found: &[LookupHint], outbox: &mut Vec<Output>) {
        self.handle(now, input, found, outbox)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `flush`"]
    pub fn settle(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.flush(now, outbox)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `prefetch`"]
    pub fn look_ahead<'a>(&'a self, inputs: impl Iterator<Item = &'a Input> + Clone) -> LookupHints {
        self.prefetch(inputs)
    }
}

impl LookupHints {
    #[doc(hidden)]
    #[deprecated = "renamed to `next_for`"]
    pub fn next_of(&mut self, input: &Input) -> &[LookupHint] {
        self.next_for(input)
    }
}
