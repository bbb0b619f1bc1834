//! Deprecated aliases of renamed items.

use super::*;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::message::{Lsn, OperationId};
use crate::ring::MemberId;
use crate::vclock::{CheckedTime, pack, unpack};
use bytes::Bytes;

#[doc(hidden)]
#[deprecated = "renamed to `Delivery`"]
pub type Payment = Delivery;

impl Handoff {
    #[doc(hidden)]
    #[deprecated = "renamed to `delivery`"]
    pub fn payment(&self, id: OperationId) -> Option<&Delivery> {
        self.delivery(id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_delivered`"]
    pub fn on_paid(&mut self, id: OperationId, from: MemberId) -> Option<Delivery> {
        self.on_delivered(id, from)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `next_cursor`"]
    pub fn turn(&mut self, now_ms: u64, member: MemberId) -> Option<Lsn> {
        self.next_cursor(now_ms, member)
    }
}

#[doc(hidden)]
#[deprecated = "hints keep their expired versions, which a deadline may have extended"]
pub fn without_expired(packed: &Bytes, wall_ms: u64) -> Option<Bytes> {
    let mut entry = unpack(packed).ok()?;
    let mut expired = entry.expired_dots(CheckedTime::of_only_clock(wall_ms.checked_sub(CLOCK_AHEAD_MS_MAX)?));
    let counters = entry.live().iter().filter(|version| version.kind.is_counter()).map(|version| version.dot);
    expired.subtract(&counters.chain(entry.marked_dots()).collect());
    (!entry.supersede(&expired).is_empty()).then(|| pack(&entry))
}
