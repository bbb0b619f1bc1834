//! The fields that the frequent frame kinds share, which are encoded by hand. The other kinds use serde (`positional`).

pub(super) use crate::base::msgpack::BodyWriter;
use crate::message::{Attempt, Quorum, Retry, SyncMode};
use crate::ring::MemberId;
use crate::vclock::Dot;

/// Maximum encoded size of a dot: an array marker and two integers. Used only for estimates.
pub(super) const DOT_BYTES: usize = 19;

impl BodyWriter<'_> {
    #[inline]
    pub(super) fn member(&mut self, member: MemberId) {
        self.bytes(&member.0.to_be_bytes());
    }

    #[inline]
    pub(super) fn dots(&mut self, dots: &[Dot]) {
        self.list(dots, |out, dot| {
            out.array(2);
            out.number(dot.actor.0);
            out.number(dot.counter);
        });
    }

    #[inline]
    pub(super) fn quorum(&mut self, quorum: Quorum) {
        self.number(u8::from(quorum));
    }

    #[inline(always)]
    pub(super) fn sync(&mut self, sync: SyncMode) {
        let (number, interval_ms) = sync_to_wire(sync);
        self.array(2);
        self.number(number);
        self.number(interval_ms);
    }

    #[inline]
    pub(super) fn attempt(&mut self, attempt: &Attempt) {
        self.array(2);
        self.member(attempt.member);
        self.number(attempt.generation.0);
    }

    #[inline]
    pub(super) fn retry(&mut self, retry: &Option<Retry>) {
        self.option(retry.as_ref(), |out, retry| {
            out.array(3);
            out.number(retry.session);
            out.number(retry.number);
            out.option(retry.first.as_ref(), BodyWriter::attempt);
        });
    }
}

/// Encodes a sync mode as (mode number, interval in milliseconds).
pub(super) fn sync_to_wire(sync: SyncMode) -> (u8, u32) {
    match sync {
        SyncMode::Always => (0, 0),
        SyncMode::Interval(interval_ms) => (1, interval_ms),
        SyncMode::Never => (2, 0),
    }
}
