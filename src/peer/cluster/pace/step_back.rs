//! Decides when a slow peer hands its roles to the next owners, and when it takes them back. `stages` does the handover.

use super::Circumstances;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{PARTNER_FAILS_AFTER_MS, PARTNERS_STEADY_MS, RELAPSE_WITHIN_MS, RETURN_AFTER_MS_MAX, RETURN_AFTER_MS_MIN};
use crate::membership::{Route, Slowness};
use crate::message::heartbeat::Stage;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Health};
use std::cmp::Reverse;

/// With fewer owners, a majority includes every one, and so waits for a slow peer whatever its role.
const OWNERS_MIN: usize = 3;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(in crate::peer) struct StepBacks {
    /// Since the start of the process.
    pub count: u64,
    /// The latest cause, which outlasts the slow readings until the peer returns.
    cause: Option<Slowness>,
    /// True if the number of replicas allows stepping back.
    is_possible: bool,
    /// The last time at which a partner had failed, or was in another stage than Serving.
    unsteady_ms: u64,
    /// Since when every reading has found a partner impaired.
    impaired_since_ms: Option<u64>,
    /// How long the peer stays back after it was last slow.
    hold_ms: u64,
    /// When it last returned because it had recovered.
    recovered_ms: Option<u64>,
}

/// The worst condition among the partners.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::peer) enum PartnerCondition {
    Serving,
    /// It is silent or stalled, or lacks a link to another member. That may pass at once.
    Impaired,
    /// It is down, or in another stage.
    Absent,
}

impl StepBacks {
    fn is_impairment_lasting(&self, now_ms: u64) -> bool {
        mutant!(HiccupEndsStepBack, return self.impaired_since_ms.is_some());
        self.impaired_since_ms.is_some_and(|since_ms| now_ms >= since_ms + PARTNER_FAILS_AFTER_MS)
    }
}

impl Cluster {
    /// Why this peer has stepped back, if it has.
    #[inline]
    pub fn slowness(&self) -> Option<Slowness> {
        self.step_backs.cause.filter(|_| self.stages.own().has_stepped_back())
    }

    /// Finds the partners in a new configuration.
    pub(in crate::peer::cluster) fn update_partners(&mut self) {
        let Some(topology) = &self.topology else { return };
        let routes = topology.routes().iter().map(Route::owners).filter(|owners| owners.contains(&self.me));
        let has_spare_owners = unless_mutant!(NeededOwnerStepsBack, routes.clone().all(|owners| owners.len() >= OWNERS_MIN), true);

        self.pace.set_partners(routes.flatten().copied().filter(|owner| *owner != self.me));
        self.step_backs.is_possible = has_spare_owners && self.pace.partners().next().is_some();
    }

    /// Takes a reading of this peer's pace. `partners` is from [`Health::partner_condition`].
    pub fn review_pace(&mut self, partners: PartnerCondition, now_ms: u64) {
        if self.pace.partners().next().is_none() {
            self.pace = Default::default();
            return;
        }

        let has_stepped_back = self.stages.own().has_stepped_back();
        let has_partner_stepped_back = self.pace.partners().any(|partner| self.stages.of(partner).has_stepped_back());
        self.pace.take_reading(Circumstances { has_stepped_back, has_partner_stepped_back }, now_ms);

        let state = &mut self.step_backs;
        state.cause = self.pace.slowness().or(state.cause);
        state.impaired_since_ms = (partners == PartnerCondition::Impaired).then(|| state.impaired_since_ms.unwrap_or(now_ms));
        if partners == PartnerCondition::Absent || state.is_impairment_lasting(now_ms) {
            state.unsteady_ms = now_ms;
        }
    }

    /// Moves this peer to a stage that [`Health::next_stage`] has returned.
    pub fn enter_stage(&mut self, stage: Stage, now_ms: u64) {
        match stage {
            Stage::SteppingBack => self.step_back(now_ms),
            Stage::Starting => self.step_forward(now_ms),
            _ => self.stages.advance_own(stage),
        }
    }

    fn step_back(&mut self, now_ms: u64) {
        let state = &mut self.step_backs;
        state.count += 1;
        match state.recovered_ms.take() {
            Some(recovered_ms) if now_ms < recovered_ms + RELAPSE_WITHIN_MS => {
                state.hold_ms = (2 * state.hold_ms).min(RETURN_AFTER_MS_MAX);
                mutant!(RelapseForgotten, state.hold_ms = RETURN_AFTER_MS_MIN);
            }
            Some(_) => state.hold_ms = RETURN_AFTER_MS_MIN,
            // A return for a partner's sake says nothing about this peer.
            None => state.hold_ms = state.hold_ms.max(RETURN_AFTER_MS_MIN),
        }

        let cause = state.cause.map(Slowness::name);
        tracing::warn!(cause, "this peer is much slower than the other owners, and steps back");
        self.stages.advance_own(Stage::SteppingBack);
    }

    fn step_forward(&mut self, now_ms: u64) {
        let has_recovered = self.has_recovered(now_ms);
        tracing::info!(has_recovered, "this peer takes its roles back");
        self.step_backs.recovered_ms = has_recovered.then_some(now_ms);
        if !has_recovered {
            self.step_backs.unsteady_ms = now_ms;
        }
        self.stages.begin_cycle();
    }

    fn has_recovered(&self, now_ms: u64) -> bool {
        mutant!(NeverRecovers, return false);
        self.pace.slowness().is_none() && now_ms >= self.pace.slow_ms() + self.step_backs.hold_ms
    }
}

impl Health<'_> {
    pub fn partner_condition(self) -> PartnerCondition {
        let condition_of = |partner| {
            let is_connected = unless_mutant!(StaysBackBesideCut, self.reaches_as_many(partner), true);
            if !self.cluster.is_live(partner) || self.cluster.stages.of(partner) != Stage::Serving {
                PartnerCondition::Absent
            } else if is_connected && self.meets(partner, Criterion::Serving) {
                PartnerCondition::Serving
            } else {
                PartnerCondition::Impaired
            }
        };
        self.cluster.pace.partners().map(condition_of).max().unwrap_or(PartnerCondition::Serving)
    }

    pub(in crate::peer::cluster) fn are_partners_serving(self) -> bool {
        self.partner_condition() == PartnerCondition::Serving
    }

    pub(in crate::peer::cluster) fn should_step_back(self) -> bool {
        let Cluster { pace, step_backs, .. } = self.cluster;
        let mut can_be_spared = self.now.monotonic_ms >= step_backs.unsteady_ms + PARTNERS_STEADY_MS && self.are_partners_serving();
        mutant!(StepsBackBesideFailure, can_be_spared |= self.cluster.stages.own() == Stage::Serving);
        pace.slowness().is_some() && step_backs.is_possible && can_be_spared
    }

    /// Requires: this peer has stepped back, or has begun to.
    pub(in crate::peer::cluster) fn should_return(self) -> bool {
        let cluster = self.cluster;
        // A partner that stops is in a later stage. Of two that step back at once, the one with the lower id may stay.
        let place_of = |member| (cluster.stages.of(member), Reverse(member));
        let is_ahead = |partner| {
            mutant!(BothStayBack, return cluster.stages.of(partner) >= Stage::Stopping);
            mutant!(
                StaysBackBesideStop,
                return cluster.stages.of(partner).has_stepped_back() && place_of(partner) > place_of(cluster.me())
            );
            place_of(partner) > place_of(cluster.me())
        };
        let has_one_failed = cluster.pace.partners().any(|partner| !cluster.is_live(partner))
            || cluster.step_backs.is_impairment_lasting(self.now.monotonic_ms);

        let is_needed = unless_mutant!(StaysBackBesideFailure, has_one_failed, false) || cluster.pace.partners().any(is_ahead);
        is_needed || !cluster.step_backs.is_possible || cluster.has_recovered(self.now.monotonic_ms)
    }
}
