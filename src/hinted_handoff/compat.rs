//! Deprecated aliases of renamed items.

use super::*;
use crate::coordinator::released_without_expired;
use crate::message::{Lsn, OperationId};
use crate::ring::MemberId;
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
    released_without_expired(packed, wall_ms)
}
