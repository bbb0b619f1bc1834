//! One peer's part in agreeing on configurations and in the barrier between phases.
//!
//! The caller stores [`Agent::state`] whenever it has changed, and sends messages only once it is durable. Messages may be lost,
//! repeated and reordered, but those from an actor whose link has been replaced must be dropped.
//!
//! A peer that has lost its disk has forgotten its votes, so they do not count. Every proposer votes for its own request before
//! sending it. The votes of all other participants therefore cover the forgotten ones, and the peer counts again once it has merged
//! them.

use super::paxos::{Acceptor, Ballot, Round, Step};
use super::{Phase, RingConfig};
use crate::base::msgpack;
use crate::broken::{mutant, unless_mutant};
use crate::ring::MemberId;
use crate::vclock::Actor;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The durable state of an [`Agent`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RingState {
    config: RingConfig,
    /// Votes on the configuration that follows `config`.
    votes: Acceptor<RingConfig>,
    /// The store for which `votes` is complete. A rebuilt store has another actor.
    voter: Option<Actor>,
    /// The store that has finished this epoch's work.
    finished_by: Option<Actor>,
}

impl RingState {
    /// The state of a peer that has never voted as `voter` or, with `None`, that may have forgotten its votes.
    pub fn new(config: RingConfig, voter: Option<Actor>) -> RingState {
        RingState { config, votes: Acceptor::default(), voter, finished_by: None }
    }

    /// The newest known configuration.
    pub fn config(&self) -> &RingConfig {
        &self.config
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        msgpack::encode(self)
    }

    /// The inverse of [`RingState::encode`].
    pub fn decode(bytes: &[u8]) -> Option<RingState> {
        msgpack::decode(bytes).ok()
    }
}

/// A message between agents.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Control {
    /// The sender's state. Also the response to `Probe`, `Prepare` and `Accept`.
    Status(Status),
    /// Like `Status`, and asks for the recipient's.
    Probe(Status),
    /// Paxos phase 1, for the configuration that follows this epoch.
    Prepare(u64, Ballot),
    /// Paxos phase 2, for the configuration that follows this epoch.
    Accept(u64, Ballot, RingConfig),
    /// A chosen configuration.
    Chosen(RingConfig),
}

impl Control {
    /// The configuration that the message carries, which the recipient must validate.
    pub fn config(&self) -> Option<&RingConfig> {
        match self {
            Control::Status(status) | Control::Probe(status) => status.votes.value(),
            Control::Accept(_, _, config) | Control::Chosen(config) => Some(config),
            Control::Prepare(..) => None,
        }
    }
}

/// A participant's durable state, as reported to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The store that this is addressed to. A report from before it was rebuilt may lack votes that it needs.
    pub recipient: Actor,
    /// The sender's epoch.
    pub epoch: u64,
    /// True once it has finished the work of that epoch.
    pub is_finished: bool,
    /// See [`Agent::is_current`].
    pub is_current: bool,
    /// False if it may have forgotten votes.
    pub can_vote: bool,
    /// The member's votes on the next configuration.
    pub votes: Acceptor<RingConfig>,
    /// Advisory; it may be outdated.
    pub progress: Progress,
}

/// The pulls of one participant in the current phase.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// Finished and durable.
    pub done: u32,
    /// Required.
    pub total: u32,
    /// True if it is serving clients, to whom all participants' pulls then yield.
    pub has_clients: bool,
}

/// A linked peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Link {
    actor: Actor,
    /// The member's most advanced report over this link.
    status: Option<Status>,
}

/// The membership state machine of one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Agent {
    me: MemberId,
    actor: Actor,
    state: RingState,
    is_current: bool,
    progress: Progress,
    links: BTreeMap<MemberId, Link>,
    round: Option<Round<RingConfig>>,
    /// In a forced recovery, the members that must all vote for `round`, instead of a majority.
    survivors: Option<BTreeSet<MemberId>>,
    outbox: Vec<(MemberId, Control)>,
}

impl Agent {
    /// Starts from the stored state, without links.
    pub fn new(me: MemberId, actor: Actor, mut state: RingState) -> Agent {
        mutant!(AmnesiacVotes, state.voter = Some(actor));
        let is_current = state.voter == Some(actor);
        let progress = Progress::default();
        let mut agent = Agent {
            me,
            actor,
            state,
            is_current,
            progress,
            links: BTreeMap::new(),
            round: None,
            survivors: None,
            outbox: Vec::new(),
        };
        agent.recover_votes();
        agent
    }

    /// The state to store.
    pub fn state(&self) -> &RingState {
        &self.state
    }

    /// The newest known configuration.
    pub fn config(&self) -> &RingConfig {
        &self.state.config
    }

    /// Takes the messages to send once [`Agent::state`] is durable.
    pub fn take_messages(&mut self) -> Vec<(MemberId, Control)> {
        std::mem::take(&mut self.outbox)
    }

    /// False while a rebuilt store may have an outdated configuration, until a majority of the other participants confirm it. The
    /// peer must then neither coordinate requests nor drop replicas.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// A participant's report for the current epoch, if it is linked or is this peer.
    pub fn status_of(&self, member: MemberId) -> Option<Status> {
        if member == self.me { Some(self.status(self.actor)) } else { self.report(member).cloned() }
    }

    /// True if every participant is known to have stored the current configuration.
    pub fn is_known_to_all(&self) -> bool {
        self.others().all(|member| self.report(member).is_some())
    }

    /// True once this peer has finished the work of the current epoch.
    pub fn is_finished(&self) -> bool {
        self.state.finished_by == Some(self.actor)
    }

    /// Registers a link.
    pub fn on_link_up(&mut self, member: MemberId, actor: Actor) {
        self.links.insert(member, Link { actor, status: None });
        self.send_status(member, Control::Probe);
    }

    /// Forgets a link and the reports received over it.
    pub fn on_link_down(&mut self, member: MemberId) {
        self.links.remove(&member);
    }

    /// Handles a message. The configurations in it must be valid.
    pub fn on_message(&mut self, from: MemberId, message: Control) {
        if !self.config().is_participant(from) || !self.config().is_participant(self.me) {
            return;
        }
        match message {
            Control::Chosen(config) => return self.adopt(config),
            Control::Status(status) => return self.on_status(from, status),
            Control::Probe(status) => self.on_status(from, status),
            Control::Prepare(epoch, _) | Control::Accept(epoch, ..) if epoch != self.config().epoch => {}
            Control::Prepare(_, ballot) => self.state.votes.promise(ballot),
            Control::Accept(_, ballot, config) => self.state.votes.accept(ballot, config),
        }
        self.send_status(from, Control::Status);
    }

    /// Moves to a chosen configuration, if it is newer. A peer that has been removed stays removed.
    pub fn adopt(&mut self, config: RingConfig) {
        if config.epoch > self.config().epoch && self.config().is_participant(self.me) {
            self.state = RingState::new(config, self.state.voter);
            (self.round, self.survivors, self.progress) = (None, None, Progress { done: 0, total: 0, ..self.progress });
            self.recover_votes();
            self.broadcast_status();
        }
    }

    /// True if any participant was serving clients at its last report.
    pub fn has_clients(&self) -> bool {
        self.progress.has_clients
            || self.links.values().filter_map(|link| link.status.as_ref()).any(|status| status.progress.has_clients)
    }

    /// Sets the progress that later reports show.
    pub fn set_progress(&mut self, progress: Progress) {
        self.progress = progress;
    }

    /// Reports that the phase's work and all requests of earlier epochs have ended. Has no effect until all participants have the
    /// configuration: if this peer then loses its disk, none of them can give it an older one.
    pub fn finish(&mut self) {
        let may_report = unless_mutant!(ReportsEarly, self.is_known_to_all(), true);
        if may_report && !self.is_finished() {
            self.state.finished_by = Some(self.actor);
            self.broadcast_status();
        }
    }

    /// The configuration that a voter should propose unprompted: the next phase once all have finished this one, or a value that
    /// another proposer left undecided, which must not take effect by surprise much later.
    pub fn due_proposal(&self) -> Option<RingConfig> {
        let is_finished = |member| self.report(member).is_some_and(|status| status.is_finished);
        let have_all_finished =
            unless_mutant!(BarrierSkipped, self.is_finished() && self.others().all(is_finished), self.is_finished());
        let due = self.state.votes.value().cloned().or_else(|| have_all_finished.then(|| self.config().advanced())?);
        due.filter(|_| self.config().voters().contains(&self.me))
    }

    /// True if enough voters are linked to choose a configuration.
    pub fn has_quorum(&self) -> bool {
        let voters = self.config().voters();
        voters.iter().filter(|voter| self.status_of(**voter).is_some_and(|status| status.can_vote)).count() > voters.len() / 2
    }

    /// The highest Paxos round seen in this epoch, or 0.
    pub fn rounds_seen(&self) -> u64 {
        self.state.votes.promised().map_or(0, |ballot| ballot.round)
    }

    /// True while this peer's round has neither ended nor been preempted.
    pub fn is_proposing(&self) -> bool {
        self.round.as_ref().is_some_and(|round| Some(round.ballot()) == self.state.votes.promised())
    }

    /// Starts a round for the next configuration. With `is_forced`, all of its participants and all linked joiners must agree
    /// instead of a majority.
    ///
    /// Has no effect on a new joiner without [`Agent::has_quorum`]. A voter could otherwise vote for it, lose its disk, and recover
    /// in the previous epoch, whose participants know nothing of that vote.
    pub fn propose(&mut self, config: RingConfig, is_forced: bool) {
        let is_new = self.config().phase() == Some(Phase::Announce) && self.config().is_joining(self.me);
        if is_new && !is_forced && !self.has_quorum() {
            return;
        }
        let round = self.rounds_seen().saturating_add(1);
        let ballot = Ballot { round, actor: self.actor };
        // A recovery may evict live joiners, and they may be the only peers that know what the lost majority chose.
        let joiners = self.others().filter(|member| self.config().is_joining(*member) && self.links.contains_key(member));
        let survivors = config.participants().chain(joiners).collect();
        self.survivors = is_forced.then_some(survivors);
        self.round = Some(Round::new(ballot, config));
        self.state.votes.promise(ballot);
        self.request_votes();
    }

    /// Abandons this peer's round. A value that was already accepted may still be chosen.
    pub fn withdraw(&mut self) {
        (self.round, self.survivors) = (None, None);
    }

    /// True if [`Agent::retransmit`] has nothing to send and no proposal can be due.
    pub fn is_idle(&self) -> bool {
        !self.is_proposing()
            && self.state.votes.value().is_none()
            && self.config().phase().is_none()
            && self.unsettled().next().is_none()
    }

    /// Repeats whatever may have been lost. Call this periodically unless idle.
    pub fn retransmit(&mut self) {
        self.unsettled().collect::<Vec<_>>().into_iter().for_each(|member| self.send_status(member, Control::Probe));
        if self.is_proposing() {
            self.request_votes();
        }
    }

    /// The linked participants whose reports are missing or expected to change.
    fn unsettled(&self) -> impl Iterator<Item = MemberId> {
        let is_settled = |status: &Status| status.can_vote && (status.is_finished || self.config().phase().is_none());
        self.others().filter(move |member| self.links.contains_key(member) && !self.report(*member).is_some_and(is_settled))
    }

    fn on_status(&mut self, from: MemberId, status: Status) {
        let epoch = self.config().epoch;
        let Some(link) = self.links.get_mut(&from).filter(|_| status.recipient == self.actor) else { return };
        let rank = |status: &Status| (status.epoch, status.is_finished, status.can_vote);
        if link.status.as_ref().is_none_or(|known| rank(known) <= rank(&status)) {
            link.status = Some(status.clone());
        }
        self.is_current = self.is_current || self.is_confirmed();
        if status.epoch < epoch {
            self.send(from, Control::Chosen(self.config().clone()));
        } else if status.epoch == epoch {
            self.recover_votes();
            self.count_vote(from, &status);
        }
    }

    /// True if most other members confirm this peer's configuration. One confirmation is not enough: it may come from a member
    /// that has missed its own eviction, and every phase since.
    fn is_confirmed(&self) -> bool {
        let reports = self.others().filter_map(|member| self.links.get(&member)?.status.as_ref());
        reports.filter(|status| status.is_current && status.epoch <= self.config().epoch).count() > self.others().count() / 2
    }

    fn recover_votes(&mut self) {
        if self.state.voter != Some(self.actor) && self.is_known_to_all() {
            let mut votes = self.state.votes.clone();
            self.others().filter_map(|member| self.report(member)).for_each(|status| votes.merge(&status.votes));
            (self.state.votes, self.state.voter, self.is_current) = (votes, Some(self.actor), true);
            self.broadcast_status();
        }
    }

    /// Sends the round's current request, for which this peer has already voted.
    fn request_votes(&mut self) {
        let Some(round) = &self.round else { return };
        self.broadcast(&match round.accepting() {
            None => Control::Prepare(self.config().epoch, round.ballot()),
            Some(config) => Control::Accept(self.config().epoch, round.ballot(), config.clone()),
        });
        self.count_vote(self.me, &self.status(self.actor));
    }

    fn count_vote(&mut self, from: MemberId, status: &Status) {
        if let Some(ballot) = status.votes.promised().filter(|_| self.round.is_some()) {
            // A higher ballot preempts this round, and the next one must exceed it.
            self.state.votes.promise(ballot);
        }
        let counts = self.is_proposing() && (status.can_vote || self.survivors.is_some());
        let Some(round) = self.round.as_mut().filter(|_| counts) else { return };
        let voters = self.state.config.voters();
        let is_quorum = |votes: &BTreeSet<MemberId>| match &self.survivors {
            Some(survivors) => survivors.is_subset(votes),
            None => voters.intersection(votes).count() > voters.len() / 2,
        };
        match round.on_vote(from, &status.votes, is_quorum) {
            Step::Wait => {}
            Step::Accept(config) => {
                self.state.votes.accept(round.ballot(), config);
                self.request_votes();
            }
            Step::Chosen(config) => {
                self.broadcast(&Control::Chosen(config.clone()));
                self.adopt(config);
            }
        }
    }

    fn others(&self) -> impl Iterator<Item = MemberId> {
        self.config().participants().filter(|member| *member != self.me)
    }

    fn report(&self, member: MemberId) -> Option<&Status> {
        self.links.get(&member)?.status.as_ref().filter(|status| status.epoch == self.config().epoch)
    }

    fn status(&self, recipient: Actor) -> Status {
        Status {
            recipient,
            epoch: self.config().epoch,
            is_finished: self.is_finished(),
            is_current: self.is_current,
            can_vote: self.state.voter == Some(self.actor),
            votes: self.state.votes.clone(),
            progress: self.progress,
        }
    }

    fn send(&mut self, to: MemberId, message: Control) {
        if self.links.contains_key(&to) {
            self.outbox.push((to, message));
        }
    }

    fn send_status(&mut self, to: MemberId, wrap: fn(Status) -> Control) {
        if let Some(link) = self.links.get(&to) {
            self.outbox.push((to, wrap(self.status(link.actor))));
        }
    }

    fn broadcast(&mut self, message: &Control) {
        self.others().collect::<Vec<_>>().into_iter().for_each(|member| self.send(member, message.clone()));
    }

    fn broadcast_status(&mut self) {
        self.others().collect::<Vec<_>>().into_iter().for_each(|member| self.send_status(member, Control::Status));
    }
}
