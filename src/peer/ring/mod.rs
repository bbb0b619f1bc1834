//! Runs the membership agent: stores its state, holds its messages until that is durable, and times its proposals.

mod proposal;
#[cfg(test)]
mod tests;

pub(super) use proposal::{Obstacle, Unwritable};

use super::{Effect, Now, Origin, PeerMessage, Response};
use crate::membership::{AdminReply, Agent, RingState};
use crate::message::Lsn;
use crate::storage::Store;
use proposal::PendingCommand;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use std::collections::VecDeque;

/// How often a peer checks whether it has finished a phase.
const POLL_MS: u64 = 50;
/// Interval between retransmissions, which also refresh the other members' progress.
const RETRANSMIT_MS: u64 = 500;

/// Messages beyond this many are dropped while the disk is stalled. Retransmission makes up for them.
const HELD_MAX: usize = 8 * crate::limits::MEMBERS_MAX;

/// The membership agent and its timers and effects.
#[derive(Debug)]
pub(super) struct RingControl {
    /// `None` until the peer belongs to a cluster.
    agent: Option<Agent>,
    /// The state that a restart would begin with, once `stored_at` is durable.
    stored: Option<RingState>,
    stored_at: Lsn,
    /// Effects, each with the LSN that must be durable first.
    held: VecDeque<(Lsn, Effect)>,
    /// The LSN at which a new configuration is durable. The driver is told only then, because it closes links over which held
    /// messages may still have to leave.
    new_config_at: Option<Lsn>,
    have_members_changed: bool,
    command: Option<PendingCommand>,
    /// Timers, in monotonic milliseconds.
    poll_ms: Option<u64>,
    propose_ms: Option<u64>,
    retransmit_ms: u64,
    rng: ChaCha8Rng,
}

impl RingControl {
    pub fn new(seed: u64) -> RingControl {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // Requests and gossip use streams 0 and 1 of the same seed.
        rng.set_stream(2);

        RingControl {
            agent: None,
            stored: None,
            stored_at: Lsn(0),
            held: VecDeque::new(),
            new_config_at: None,
            have_members_changed: false,
            command: None,
            poll_ms: None,
            propose_ms: None,
            retransmit_ms: 0,
            rng,
        }
    }

    /// Starts the agent if the store belongs to a cluster, which is durable at `stored_at`.
    pub fn start(&mut self, now: Now, store: &Store, stored_at: Lsn) {
        let Some(state) = store.ring_state_or_initial() else { return };

        self.agent = Some(Agent::new(store.member(), store.actor(), state.clone()));
        self.stored = Some(state);
        self.stored_at = stored_at;
        self.poll_ms = Some(now.monotonic_ms);
    }

    pub fn agent(&self) -> Option<&Agent> {
        self.agent.as_ref()
    }

    /// The agent, for an event. Its effects are collected at the end of the batch.
    pub fn agent_mut(&mut self, now: Now) -> Option<&mut Agent> {
        self.poll_ms = self.agent.is_some().then_some(now.monotonic_ms);
        self.agent.as_mut()
    }

    /// When the agent next needs attention (monotonic milliseconds).
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.poll_ms
    }

    /// Ends a poll: logs the agent's state if it has changed, and holds its messages until that state is durable.
    pub fn persist(&mut self, now: Now, store: &mut Store, has_other_work: bool) {
        let Some(agent) = &mut self.agent else { return };
        if now.monotonic_ms >= self.retransmit_ms {
            self.retransmit_ms = now.monotonic_ms + RETRANSMIT_MS;
            agent.retransmit();
        }

        let is_new_epoch = self.stored.as_ref().is_some_and(|stored| stored.config().epoch != agent.config().epoch);
        if self.stored.as_ref() != Some(agent.state()) {
            self.stored = Some(agent.state().clone());
            self.stored_at = store.set_ring_state(agent.state());
        }

        // A vote must be durable before it is sent, or this peer could contradict it after a restart.
        let room = HELD_MAX.saturating_sub(self.held.len());
        for (to, message) in agent.take_messages().into_iter().take(room) {
            let message = PeerMessage::Control(Box::new(message));
            self.held.push_back((self.stored_at, Effect::Send { to: [to].into(), message, after: Lsn(0) }));
        }

        let is_removed = !agent.config().is_participant(store.member());
        let is_busy = has_other_work || self.command.is_some() || !agent.is_idle();
        self.poll_ms = (is_busy && !is_removed).then_some(now.monotonic_ms + POLL_MS);

        self.settle_command(now);
        if is_new_epoch {
            self.new_config_at = Some(self.stored_at);
            self.propose_ms = None;
            if is_removed {
                self.held.push_back((self.stored_at, Effect::Removed));
            }
        }
    }

    /// Queues a reply behind the stored state. Nothing relies on a report, so that is sent even if the disk is stalled.
    pub fn reply(&mut self, to: Origin, reply: AdminReply) {
        let is_report =
            matches!(reply, AdminReply::Report(_) | AdminReply::RoundTrips(_) | AdminReply::Time(..) | AdminReply::JournalTail(..));
        let effect = Effect::Respond { to, response: Response::Admin(Box::new(reply)), after: Lsn(0) };
        if is_report {
            self.held.push_front((Lsn(0), effect));
        } else {
            self.held.push_back((self.stored_at, effect));
        }
    }

    /// Notifies the driver, at the end of this batch, that the member list has changed.
    pub fn announce_members(&mut self) {
        self.have_members_changed = true;
    }

    /// True, once, when a new configuration has become durable. Its members are then announced.
    #[inline]
    pub fn take_durable_config(&mut self, durable: Lsn) -> bool {
        let is_durable = self.new_config_at.take_if(|lsn| *lsn <= durable).is_some();
        self.have_members_changed |= is_durable;
        is_durable
    }

    /// Ends a batch with the effects whose state is durable. The member list comes last, so that a member learns of its removal
    /// before its link closes.
    #[inline]
    pub fn release(&mut self, durable: Lsn, outbox: &mut Vec<Effect>) {
        while let Some((_, effect)) = self.held.pop_front_if(|(lsn, _)| *lsn <= durable) {
            outbox.push(effect);
        }
        if std::mem::take(&mut self.have_members_changed) {
            outbox.push(Effect::MembersChanged);
        }
    }
}
