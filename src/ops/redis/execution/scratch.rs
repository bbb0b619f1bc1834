//! The memory that one request of a serial database takes while it runs, for its reply and for the elements that it copies.
//!
//! A short element takes several times its packed size once it is decoded, so a command on a collection that fits can need more than
//! the whole peer. Such a command claims that memory first. A claim that can never fit refuses the request. Another large one undoes
//! it, and it runs again once its connection has reserved the memory, which also makes the record cache give way.

use super::database::Database;
use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::{ErrorCode, ErrorReply};
use crate::ops::redis::response::Response;
use bytes::Bytes;

/// A request may claim this much without a reservation. Requests run one at a time, and the record cache always leaves more.
const UNRESERVED_BYTES_MAX: usize = 16 << 20;

/// However full its peer is, a request may read or write the longest string. That memory exists already, and needs no claim.
pub(crate) const STRING_BYTES_MIN: usize = RESP_COMMAND_BYTES_MAX + (1 << 20);

/// The memory of one string or number in a reply, besides its text.
pub(crate) const REPLY_ELEMENT_BYTES: usize = size_of::<Response>();

/// All sizes are in bytes.
pub(crate) struct Scratch {
    bytes_max: usize,
    /// The part of `bytes_max` that the request may use now.
    granted: usize,
    /// The replies of the earlier commands of a block.
    kept: usize,
    /// Those, and the claims of the running command, apart from the strings that `spare` has covered.
    claimed: usize,
    /// The unused allowance for stored strings beyond `bytes_max`. It is zero unless the peer is nearly full.
    spare: usize,
    shortfall: Option<Shortfall>,
}

/// Why a request must be undone.
#[derive(Clone, Copy)]
enum Shortfall {
    /// It needs a reservation of this size.
    Unreserved(usize),
    TooLarge,
}

/// The memory of members with values of type `V`, on their way from a collection through a vector and a map to a reply.
pub(crate) const fn copied_bytes<V>(members: usize) -> usize {
    members.saturating_mul(3 * size_of::<(Bytes, V)>())
}

impl Scratch {
    /// `reserved` is `None` for a request that cannot make a reservation.
    pub fn new(bytes_max: usize, reserved: Option<usize>) -> Scratch {
        let granted = reserved.map_or(bytes_max, |reserved| reserved.max(UNRESERVED_BYTES_MAX).min(bytes_max));
        Scratch { bytes_max, granted, kept: 0, claimed: 0, spare: STRING_BYTES_MIN.saturating_sub(bytes_max), shortfall: None }
    }

    pub fn unlimited() -> Scratch {
        Scratch::new(usize::MAX, None)
    }

    /// Frees the claims of the previous command.
    pub(super) fn begin_command(&mut self) {
        self.spare = STRING_BYTES_MIN.saturating_sub(self.bytes_max);
        self.claimed = self.beyond_spare(self.kept);
    }

    /// Takes as many of these bytes as possible from `spare`, and returns the rest.
    fn beyond_spare(&mut self, bytes: usize) -> usize {
        let covered = bytes.min(self.spare);
        self.spare -= covered;
        bytes - covered
    }

    /// Takes memory until the command ends. After an error the request is undone, whatever its command or script then does.
    pub fn claim(&mut self, bytes: usize) -> Result<(), Response> {
        self.require(bytes)?;
        self.claimed += bytes;
        Ok(())
    }

    /// Like [`Scratch::claim`], for stored strings that a reply shares.
    pub fn claim_strings(&mut self, bytes: usize) -> Result<(), Response> {
        let rest = self.beyond_spare(bytes);
        self.claim(rest)
    }

    /// Fails like [`Scratch::claim`], but takes nothing.
    pub fn require(&mut self, bytes: usize) -> Result<(), Response> {
        let total = self.claimed.saturating_add(bytes);
        if total <= self.granted {
            return Ok(());
        }

        // A command that claims its memory in steps would otherwise run once for each.
        let wanted = total.saturating_mul(2).min(self.bytes_max);
        self.shortfall.get_or_insert(if total > self.bytes_max { Shortfall::TooLarge } else { Shortfall::Unreserved(wanted) });
        Err(Response::Error(self.refusal()))
    }

    /// Collects items whose number is not known in advance, and claims the memory of each.
    pub fn collect<T>(&mut self, items: impl Iterator<Item = T>, bytes_of: fn(&T) -> usize) -> Result<Vec<T>, Response> {
        // The vector is copied whenever it doubles.
        items.map(|item| self.claim(size_of::<T>() + bytes_of(&item)).map(|()| item)).collect()
    }

    /// Fails if a claim has, or unless memory that exists already fits beside the replies so far. That needs no reservation.
    #[inline]
    pub fn check(&self, bytes: usize) -> Result<(), ErrorReply> {
        let fits = self.kept.saturating_add(bytes) <= self.bytes_max.max(STRING_BYTES_MIN);
        if fits && self.shortfall.is_none() { Ok(()) } else { Err(self.refusal()) }
    }

    /// Like [`Scratch::check`], for a reply that stays until the request ends.
    pub fn keep(&mut self, bytes: usize) -> Result<(), ErrorReply> {
        self.check(bytes)?;
        self.kept += bytes;
        Ok(())
    }

    /// The most that a claim could take now.
    pub fn available(&self) -> usize {
        self.granted.saturating_sub(self.claimed)
    }

    /// The reservation with which the request is to run again, if it has lacked one.
    pub fn wanted_reservation(&self) -> Option<usize> {
        if let Some(Shortfall::Unreserved(bytes)) = self.shortfall { Some(bytes) } else { None }
    }

    #[cold]
    fn refusal(&self) -> ErrorReply {
        let message = format!(
            "the request needs more than the {} MiB of memory that are free: ask for less at a time, or raise --memory",
            self.bytes_max >> 20
        );
        ErrorReply { code: ErrorCode::OutOfMemory, message: message.into(), needs_serial_address: false }
    }
}

/// At the sharded port, the limits of a value bound the memory of a command.
impl<B: RedisBackend> Database<B> {
    /// See [`Scratch::claim`].
    pub(crate) fn claim(&self, bytes: usize) -> Result<(), Response> {
        self.workspace().map_or(Ok(()), |mut workspace| workspace.scratch.claim(bytes))
    }

    /// See [`Scratch::require`].
    pub(crate) fn require_scratch(&self, bytes: usize) -> Result<(), Response> {
        self.workspace().map_or(Ok(()), |mut workspace| workspace.scratch.require(bytes))
    }

    /// See [`Scratch::available`].
    pub(crate) fn available_scratch(&self) -> usize {
        self.workspace().map_or(usize::MAX, |workspace| workspace.scratch.available())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_claim_is_granted_or_waits_for_a_reservation_or_is_refused() {
        for (reserved_mib, claim_mib, fits, wanted_mib) in [
            (Some(0), 16, true, None),
            (Some(0), 17, false, Some(34)),
            (Some(34), 17, true, None),
            (Some(34), 60, false, Some(100)),
            (Some(200), 101, false, None),
            (None, 100, true, None),
        ] {
            let mut scratch = Scratch::new(100 * MIB, reserved_mib.map(|mib| mib * MIB));
            assert_eq!(scratch.claim(claim_mib * MIB).is_ok(), fits);
            assert_eq!(scratch.check(0).is_ok(), fits);
            assert_eq!(scratch.wanted_reservation(), wanted_mib.map(|mib| mib * MIB));
        }
    }

    #[test]
    fn a_full_peer_returns_the_longest_string_but_decodes_only_what_is_free() {
        let mut scratch = Scratch::new(2 * MIB, None);
        scratch.check(RESP_COMMAND_BYTES_MAX).unwrap();
        assert!(scratch.claim(3 * MIB).is_err());
    }

    #[test]
    fn at_a_full_peer_the_strings_of_a_block_leave_room_for_its_claims() {
        let mut scratch = Scratch::new(2 * MIB, None);
        scratch.keep(7 * MIB).unwrap();
        scratch.begin_command();
        scratch.claim_strings(7 * MIB).unwrap();
        scratch.claim(MIB).unwrap();
        assert!(scratch.claim_strings(7 * MIB).is_err());
    }

    #[test]
    fn only_the_replies_of_earlier_commands_count_against_a_later_one() {
        let mut scratch = Scratch::new(100 * MIB, None);
        scratch.claim(90 * MIB).unwrap();
        scratch.keep(30 * MIB).unwrap();
        scratch.begin_command();
        assert_eq!(scratch.available(), 70 * MIB);
        assert!(scratch.keep(71 * MIB).is_err());
    }
}
