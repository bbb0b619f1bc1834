//! Deprecated aliases of renamed items.

use super::*;
use crate::coordinator::Effects;
use crate::message::{ExchangeMessage, FencePromise};
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::{Actor, DotSet, Generation};
use std::collections::BTreeSet;

#[doc(hidden)]
#[deprecated = "renamed to `GapSealer`"]
pub type Closing = GapSealer;

#[doc(hidden)]
#[deprecated = "renamed to `ClockGap`"]
pub type Gap = ClockGap;

#[doc(hidden)]
#[deprecated = "renamed to `PullMetrics`"]
pub type Figures = PullMetrics;

#[doc(hidden)]
#[deprecated = "renamed to `PullAction`"]
pub use super::PullAction as Next;

#[doc(hidden)]
#[deprecated = "renamed to `PulledItem`"]
pub use super::PulledItem as Taking;

#[doc(hidden)]
#[deprecated = "renamed to `PullResult`"]
pub use super::PullResult as Ended;

#[doc(hidden)]
#[deprecated = "renamed to `PartnerStatus`"]
pub type Pairing = PartnerStatus;

#[doc(hidden)]
#[deprecated = "renamed to `PullScheduler`"]
pub type Rounds = PullScheduler;

#[doc(hidden)]
#[deprecated = "renamed to `PullResponder`"]
pub type Serving = PullResponder;

#[doc(hidden)]
#[deprecated = "renamed to `OrphanDetector`"]
pub type Strangers = OrphanDetector;

impl PullScheduler {
    #[doc(hidden)]
    #[deprecated = "renamed to `request`"]
    pub fn want(&mut self, partition: PartitionId, partner: MemberId) -> u64 {
        self.request(partition, partner)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `in_sync`"]
    pub fn in_step(&self) -> (u32, u32) {
        self.in_sync()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `request_all_from`"]
    pub fn want_all_with(&mut self, partner: MemberId) {
        self.request_all_from(partner)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_requested`"]
    pub fn is_wanted(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.is_requested(partition, partner)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_durable`"]
    pub fn settle(&mut self, now_ms: u64, partition: PartitionId, partner: MemberId, started_ticket: u64) {
        self.on_durable(now_ms, partition, partner, started_ticket)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `partner_statuses`"]
    pub fn pairings(&self) -> Vec<PartnerStatus> {
        self.partner_statuses()
    }
}

impl GapSealer {
    #[doc(hidden)]
    #[deprecated = "renamed to `on_cluster_change`"]
    pub fn look_soon(&mut self, now_ms: u64) {
        self.on_cluster_change(now_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `schedule_check`"]
    pub fn look_again(&mut self, now_ms: u64) {
        self.schedule_check(now_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `may_seal`"]
    pub fn may_care(&self, now_ms: u64, rank: usize) -> bool {
        self.may_seal(now_ms, rank)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `schedule_check_for_rank`"]
    pub fn look_for_rank(&mut self, rank: usize) {
        self.schedule_check_for_rank(rank)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `send_fence_requests`"]
    pub fn ask(&mut self, now_ms: u64, effects: &mut Effects) {
        self.send_fence_requests(now_ms, effects)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_fence_ack`"]
    pub fn on_promise(&mut self, now_ms: u64, from: MemberId, ack: &FencePromise) -> Vec<PartitionId> {
        self.on_fence_ack(now_ms, from, ack)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `take_sealed`"]
    pub fn take_closed(&mut self, now_ms: u64, finished: &dyn Fn(PartitionId, MemberId) -> u64) -> Vec<(PartitionId, DotSet)> {
        self.take_sealed(now_ms, finished)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `cancel_partition`"]
    pub fn give_up(&mut self, partition: PartitionId) {
        self.cancel_partition(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `sealed_count`"]
    pub fn closed(&self) -> u64 {
        self.sealed_count()
    }
}

impl Pull {
    #[doc(hidden)]
    #[deprecated = "renamed to `generation`"]
    pub fn start(&self) -> Generation {
        self.generation()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `metrics`"]
    pub fn figures(&self) -> PullMetrics {
        self.metrics()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_pending_request`"]
    pub fn is_asking(&self) -> bool {
        self.has_pending_request()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `resend_if_due`"]
    pub fn ask_again(&mut self, now_ms: u64) -> PullAction {
        self.resend_if_due(now_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_response`"]
    pub fn on_answer(&mut self, response: ExchangeMessage, store: &mut Store) -> Result<Vec<PulledItem>, String> {
        self.on_response(response, store)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_applied`"]
    pub fn on_taken(&mut self, item: &PulledItem, store: &mut Store) {
        self.on_applied(item, store)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_apply_failed`"]
    pub fn on_refused(&mut self, reason: String) {
        self.on_apply_failed(reason)
    }
}

impl OrphanDetector {
    #[doc(hidden)]
    #[deprecated = "renamed to `track`"]
    pub fn look_into(&mut self, unknown: &BTreeSet<Actor>, others: &BTreeSet<MemberId>) -> Vec<(MemberId, Actor)> {
        self.track(unknown, others)
    }
}
