//! Deprecated aliases of renamed items.

use super::*;
use crate::message::{MemberRecord, MemberSummary};

#[doc(hidden)]
#[deprecated = "renamed to `GossipConfig`"]
pub use super::GossipConfig as Pace;

#[doc(hidden)]
#[deprecated = "renamed to `ClockReading`"]
pub type Moment = ClockReading;

#[doc(hidden)]
#[deprecated = "renamed to `GossipOutput`"]
pub type Outcome = GossipOutput;

#[doc(hidden)]
#[deprecated = "renamed to `Transition`"]
pub use super::Transition as Change;

impl Swim {
    #[doc(hidden)]
    #[deprecated = "renamed to `clock_skew_warning`"]
    pub fn clock_trouble(&self, now: ClockReading) -> Option<String> {
        self.clock_skew_warning(now)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_clock_in_sync`"]
    pub fn is_clock_right(&self, now: ClockReading) -> bool {
        self.is_clock_in_sync(now)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `restore_record`"]
    pub fn remember(&mut self, now: ClockReading, record: &MemberRecord) {
        self.restore_record(now, record)
    }
}

impl View {
    #[doc(hidden)]
    #[deprecated = "renamed to `summaries`"]
    pub fn standings(&self) -> impl Iterator<Item = MemberSummary> + '_ {
        self.summaries()
    }
}
