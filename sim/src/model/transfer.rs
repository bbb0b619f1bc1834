//! One partition and one write during a change, with the real phases and [`Route`]s. The peer's rules are restated here.
//!
//! Consensus is a single step, and each peer learns its outcome at any later time. Requests reach replicas one at a time, in any
//! order, repeatedly or never. Responses count at once and peers finish an epoch as soon as they may: both are the worst case,
//! because waiting only holds the barrier back. A pull from one source is atomic. The owners of a layout are its first N members.

use super::{Case, Counts, Failure, Id, PEERS_MAX, Scenario, Set, initial, layout, search, summary};
use henge::message::{MemberId, MemberInfo};
use henge::unstable::membership::{Command, Phase, RingConfig, Route};
use stateright::{Model, Property};

pub(super) fn cases() -> Vec<Case> {
    let change = |old, target, replicas| Plan { old, target, replicas, has_late_messages: true, ..Plan::default() };
    let large = |old, target, replicas| Plan { has_late_messages: false, ..change(old, target, replicas) };
    vec![
        change("A", "B", 1).cancel().quick("move"),
        change("AC", "BC", 1).hints().cancel().quick("move-hints"),
        change("ABC", "B", 1).hints().cancel().quick("hints-on-leaver-and-future-owner"),
        change("A", "ABC", 3).cancel().quick("grow"),
        change("ABC", "A", 3).cancel().quick("shrink"),
        change("ABC", "ABD", 3).thorough("replace"),
        change("AB", "CD", 2).quick("disjoint"),
        change("AB", "AC", 2).wipe().quick("pair-wipe"),
        change("ABC", "AB", 3).evict("C").quick("evict-leaver"),
        change("ABC", "ABC", 1).then_replicas(3).cancel().quick("raise-n"),
        change("ABC", "ABC", 3).then_replicas(1).cancel().quick("lower-n"),
        change("ABC", "ABC", 1).then_replicas(2).hints().cancel().thorough("raise-n-hints"),
        change("ABC", "ABC", 2).then_replicas(1).hints().cancel().thorough("lower-n-hints"),
        change("ABC", "ABC", 2).then_replicas(3).evict("A").thorough("raise-n-evict"),
        change("ABC", "ABC", 3).then_replicas(2).evict("A").thorough("lower-n-evict"),
        change("ABC", "ABC", 2).then_replicas(3).wipe().thorough("raise-n-wipe"),
        change("ABC", "ABC", 3).then_replicas(2).wipe().thorough("lower-n-wipe"),
        change("AB", "BC", 1).then_replicas(2).cancel().thorough("raise-n-move"),
        change("ABC", "BC", 3).then_replicas(1).cancel().thorough("lower-n-move"),
        large("ABCD", "ABCD", 3).then_replicas(4).thorough("raise-n-even"),
        large("ABCD", "ABCD", 4).then_replicas(3).thorough("lower-n-even"),
        large("ABC", "ABD", 3).cancel().thorough("replace-cancel"),
        large("ABCD", "ABD", 3).hints().write_only().thorough("replace-hints"),
        large("ABC", "ABD", 3).evict("A").thorough("replace-evict"),
        large("ABC", "ABD", 3).wipe().write_only().thorough("replace-wipe"),
        large("ABD", "ACD", 2).hints().cancel().write_only().thorough("pair-hints-cancel"),
        large("ABD", "ACD", 2).hints().evict("B").write_only().thorough("pair-hints-evict"),
        large("ABD", "ACD", 2).hints().wipe().write_only().thorough("pair-hints-wipe"),
    ]
}

#[derive(Clone, Copy, Default)]
struct Plan {
    old: &'static str,
    target: &'static str,
    replicas: u8,
    /// The N of the target layout, if it differs.
    target_replicas: Option<u8>,
    has_hints: bool,
    may_cancel: bool,
    may_wipe: bool,
    /// Leaves out reads, and the pulls that only make a replica complete.
    is_write_only: bool,
    /// Whether the write may arrive after it has ended. That only adds copies, so the largest cases leave it out.
    has_late_messages: bool,
    /// The peers of which one may be evicted, and keeps running without learning of it.
    evictable: Set,
}

impl Plan {
    fn then_replicas(self, replicas: u8) -> Plan {
        Plan { target_replicas: Some(replicas), ..self }
    }

    fn command(&self) -> Command {
        match self.target_replicas {
            Some(replicas) => Command::Replicate(layout(self.target), replicas),
            None => Command::Reshape(layout(self.target)),
        }
    }

    fn hints(self) -> Plan {
        Plan { has_hints: true, ..self }
    }

    fn cancel(self) -> Plan {
        Plan { may_cancel: true, ..self }
    }

    fn write_only(self) -> Plan {
        Plan { is_write_only: true, ..self }
    }

    fn wipe(self) -> Plan {
        Plan { may_wipe: true, ..self }
    }

    fn evict(self, letters: &str) -> Plan {
        Plan { evictable: Set::named(letters), ..self }
    }
}

impl Scenario for Plan {
    fn search(&self) -> Result<Counts, Failure> {
        let mut model = Transfer { plan: *self, peers: Set::named(self.old).or(Set::named(self.target)), views: Vec::new() };
        model.add_view(initial(self.old), *self);
        search(model, Transfer::describe)
    }
}

/// An index into [`Transfer::views`].
type ViewId = u16;

/// A reachable configuration, with its route evaluated.
struct View {
    config: RingConfig,
    participants: Set,
    owners: Set,
    joint_owners: Option<Set>,
    writers: Set,
    holders: Set,
    fallbacks: Set,
    sources: [Set; PEERS_MAX],
    /// The successor after the barrier.
    advanced: Option<ViewId>,
    /// The successors by an operator's command.
    commanded: Vec<ViewId>,
    /// The commands that remain possible.
    remaining: (bool, Set),
}

struct Transfer {
    plan: Plan,
    peers: Set,
    views: Vec<View>,
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct Peer {
    view: ViewId,
    has_value: bool,
    is_complete: bool,
    is_finished: bool,
    /// The sources pulled in this epoch.
    pulled: Set,
    /// While incomplete: the owners pulled, and those of them that were complete.
    repaired: (Set, Set),
    /// The targets of its hints.
    hints: Set,
    /// The hint targets whose acknowledgement is in flight.
    hint_acks: Set,
}

#[derive(Clone, Copy, PartialEq, Hash)]
struct Request {
    coordinator: Id,
    view: ViewId,
    responses: Set,
}

#[derive(Clone, PartialEq, Hash, Default)]
struct State {
    /// The chosen configurations that some participant has yet to learn, oldest first.
    unlearned: Vec<ViewId>,
    newest: ViewId,
    peers: [Peer; PEERS_MAX],
    /// The write until it is acknowledged, and then any number of reads in turn.
    request: Option<Request>,
    /// The write's recipients. Its messages may arrive after it has ended.
    sent: Option<Set>,
    /// The peers that have counted for the write. Each counts once.
    counted: Set,
    is_acked: bool,
    is_sloppy: bool,
    is_wiped: bool,
    has_stale_read: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Command(ViewId),
    Advance,
    Learn(Id, ViewId),
    StartWrite(Id),
    Store(Id),
    StoreHint { at: Id, target: Id },
    StartRead(Id),
    RespondNotFound(Id),
    TimeOut,
    Pull { at: Id, source: Id },
    DeliverHint { at: Id, target: Id },
    SettleHint { at: Id, target: Id },
    Wipe { at: Id, source: Id },
}

impl Transfer {
    fn add_view(&mut self, config: RingConfig, plan: Plan) -> ViewId {
        let remaining = (plan.may_cancel, plan.evictable);
        if let Some(known) = self.views.iter().position(|view| view.config == config && view.remaining == remaining) {
            return known as ViewId;
        }
        let owners = |members: &[MemberInfo], replicas: Option<u8>| {
            members.iter().take(replicas.unwrap_or(plan.replicas).into()).map(|member| member.member).collect()
        };
        let target_replicas = config.transition.as_ref().map_or(config.replicas, |transition| transition.replicas);
        let route = Route::new(config.phase(), owners(&config.members, config.replicas), owners(config.target(), target_replicas));
        let (index, participants) = (self.views.len(), Set::of(config.participants()));
        let is_fallback =
            |member: &MemberId| !(route.involves(*member) || config.is_joining(*member) || config.is_leaving(*member));
        self.views.push(View {
            config: config.clone(),
            participants,
            owners: Set::of(route.owners().iter().copied()),
            joint_owners: route.joint_owners().map(|owners| Set::of(owners.iter().copied())),
            writers: Set::of(route.writers()).and(participants),
            holders: Set::of(config.participants().filter(|member| route.is_holder(*member))),
            fallbacks: Set::of(config.participants().filter(is_fallback)),
            sources: std::array::from_fn(|id| Set::of(route.sources(Id(id as u8).member(), &config.evicted))),
            advanced: None,
            commanded: Vec::new(),
            remaining,
        });
        let evict = |id: Id| (Command::Remove([id.member()].into()), plan.evict(""));
        let mut commands: Vec<_> = plan.evictable.iter().map(evict).collect();
        commands.extend((index == 0).then(|| (plan.command(), plan)));
        commands.extend(plan.may_cancel.then_some((Command::Cancel, Plan { may_cancel: false, ..plan })));
        self.views[index].commanded =
            commands.iter().filter_map(|(command, plan)| Some(self.add_view(config.after(command).ok()?, *plan))).collect();
        self.views[index].advanced = config.advanced().map(|next| self.add_view(next, plan));
        index as ViewId
    }

    fn view(&self, view: ViewId) -> &View {
        &self.views[usize::from(view)]
    }

    fn view_of(&self, state: &State, id: Id) -> &View {
        self.view(state.peers[id.index()].view)
    }

    fn are_linked(&self, state: &State, one: Id, other: Id) -> bool {
        self.view_of(state, one).participants.has(other) && self.view_of(state, other).participants.has(one)
    }

    fn reaches_replica(&self, state: &State, from: Id, to: Id) -> bool {
        self.are_linked(state, from, to) && self.view_of(state, to).holders.has(to)
    }

    /// The actions that bring the change closer to its end. None can be repeated forever.
    fn background_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let newest = self.view(state.newest);
        if newest.advanced.is_some() && newest.participants.iter().all(|id| state.peers[id.index()].is_finished) {
            actions.push(Action::Advance);
        }
        actions.extend(state.request.map(|_| Action::TimeOut));
        for at in newest.participants.iter() {
            let (peer, view) = (&state.peers[at.index()], self.view_of(state, at));
            let newer = state.unlearned.iter().filter(|newer| self.view(**newer).config.epoch > view.config.epoch);
            actions.extend(newer.map(|newer| Action::Learn(at, *newer)));
            for other in self.peers.without(at).iter() {
                let is_source = !peer.is_finished && view.sources[at.index()].has(other) && !peer.pulled.has(other);
                let repairs = !peer.is_complete && view.holders.has(at) && view.owners.has(other) && !peer.repaired.0.has(other);
                if (is_source || (repairs && !self.plan.is_write_only)) && self.reaches_replica(state, at, other) {
                    actions.push(Action::Pull { at, source: other });
                }
            }
            for target in peer.hints.iter() {
                if peer.hint_acks.has(target) || !view.writers.has(target) {
                    actions.push(Action::SettleHint { at, target });
                }
                // A hint sent in an earlier epoch may arrive when its target is no longer a writer.
                if !peer.hint_acks.has(target) && self.reaches_replica(state, at, target) {
                    actions.push(Action::DeliverHint { at, target });
                }
            }
        }
    }

    fn request_actions(&self, state: &State, at: Id, actions: &mut Vec<Action>) {
        let (peer, view) = (&state.peers[at.index()], self.view_of(state, at));
        let Some(recipients) = state.sent else {
            return actions.extend(view.owners.has(at).then_some(Action::StartWrite(at)));
        };
        if self.plan.has_late_messages || state.request.is_some_and(|write| self.are_linked(state, write.coordinator, at)) {
            actions.extend((recipients.has(at) && view.holders.has(at)).then_some(Action::Store(at)));
            if self.plan.has_hints && view.fallbacks.has(at) && !recipients.has(at) && peer.hints == Set::EMPTY {
                actions.extend(recipients.iter().map(|target| Action::StoreHint { at, target }));
            }
        }
        if state.is_acked && !state.is_sloppy && !state.is_wiped && !self.plan.is_write_only {
            // A response with the value makes the read correct, and its end is equivalent to a timeout.
            let counts_as_absent = view.writers.has(at) && peer.is_complete && !peer.has_value;
            let is_asked = |read: Request| self.view(read.view).owners.has(at) && self.are_linked(state, read.coordinator, at);
            actions.extend(match state.request {
                None => view.owners.has(at).then_some(Action::StartRead(at)),
                Some(read) => (counts_as_absent && is_asked(read)).then_some(Action::RespondNotFound(at)),
            });
        }
    }

    fn count_ack(&self, state: &mut State, from: Id, owner: Id) {
        let counts =
            |write: &Request| !state.is_acked && !state.counted.has(from) && self.are_linked(state, write.coordinator, from);
        let Some(write) = state.request.filter(counts) else { return };
        let (view, responses) = (self.view(write.view), write.responses.with(owner));
        state.counted = state.counted.with(from);
        state.is_sloppy |= from != owner;
        state.is_acked =
            responses.has_majority_of(view.owners) && view.joint_owners.is_none_or(|set| responses.has_majority_of(set));
        state.request = (!state.is_acked).then_some(Request { responses, ..write });
    }

    /// Applies the rules that need no message, and clears what no longer matters so that equivalent states are equal.
    fn settle(&self, state: &mut State) {
        let participants = self.view(state.newest).participants;
        let oldest = participants.iter().map(|id| self.view_of(state, id).config.epoch).min();
        state.unlearned.retain(|view| Some(self.view(*view).config.epoch) > oldest);
        if state.request.is_none() {
            (state.counted, state.is_sloppy) = (Set::EMPTY, state.is_sloppy && state.is_acked);
            state.sent = state.sent.map(|recipients| if self.plan.has_late_messages { recipients } else { Set::EMPTY });
        }
        for id in participants.iter() {
            let (view, peer) = (self.view_of(state, id), &mut state.peers[id.index()]);
            peer.is_complete |= self.plan.is_write_only
                || peer.repaired.1.and(view.owners).len() >= view.owners.len().div_ceil(2)
                || peer.repaired.0.covers(view.owners.and(view.participants).without(id));
            if peer.is_complete || !view.holders.has(id) {
                peer.repaired = Default::default();
            }
            if !view.holders.has(id) {
                (peer.has_value, peer.is_complete) = (false, false);
            }
            let has_old_request = state.request.is_some_and(|request| request.coordinator == id && request.view != peer.view);
            let must_hand_off = view.config.phase() == Some(Phase::Announce) && !view.fallbacks.has(id) && peer.hints != Set::EMPTY;
            let has_pulled = peer.pulled.covers(view.sources[id.index()]);
            if peer.is_finished || (state.unlearned.is_empty() && has_pulled && !has_old_request && !must_hand_off) {
                (peer.is_finished, peer.pulled) = (true, Set::EMPTY);
            }
        }
    }

    fn has_ended(&self, state: &State) -> bool {
        self.view(state.newest).config.phase().is_none() && state.unlearned.is_empty()
    }

    fn keeps_write(&self, state: &State) -> bool {
        let mut peers = self.view(state.newest).participants.iter().map(|id| &state.peers[id.index()]);
        !state.is_acked || peers.any(|peer| peer.has_value || peer.hints != Set::EMPTY)
    }

    fn can_progress(&self, state: &State) -> bool {
        if state.request.is_some() || !state.unlearned.is_empty() || self.has_ended(state) {
            return true;
        }
        let mut actions = Vec::new();
        self.background_actions(state, &mut actions);
        !actions.is_empty()
    }

    fn describe(&self, _: &State, action: &Action, next: &State) -> String {
        let step = format!("{action:?}{}", if next.is_acked { " (acked)" } else { "" });
        self.peers.iter().fold(format!("{step:42}"), |line, id| {
            let peer = &next.peers[id.index()];
            let hints = if peer.hints == Set::EMPTY { String::new() } else { format!("+hint:{:?}", peer.hints) };
            format!("{line} {id:?}={}{}{hints}", summary(&self.view(peer.view).config), if peer.has_value { "+value" } else { "" })
        })
    }
}

impl Model for Transfer {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        self.view(0).owners.iter().for_each(|id| state.peers[id.index()].is_complete = true);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let newest = self.view(state.newest);
        self.background_actions(state, actions);
        actions.extend(newest.commanded.iter().copied().map(Action::Command));
        self.peers.iter().for_each(|at| self.request_actions(state, at, actions));
        if self.plan.may_wipe && !state.is_wiped {
            for at in newest.participants.iter() {
                let sources = newest.participants.without(at).iter().filter(|source| self.are_linked(state, at, *source));
                actions.extend(sources.map(|source| Action::Wipe { at, source }));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let request = |at: Id| Some(Request { coordinator: at, view: state.peers[at.index()].view, responses: Set::EMPTY });
        match action {
            Action::Advance => return self.next_state(state, Action::Command(self.view(state.newest).advanced?)),
            Action::Command(view) => {
                next.newest = view;
                next.unlearned.push(view);
                next.peers.iter_mut().for_each(|peer| peer.is_finished = false);
                // Pulls of an ended epoch are not repeated.
                for id in self.peers.iter() {
                    next.peers[id.index()].pulled = self.view_of(state, id).sources[id.index()];
                }
            }
            Action::Learn(at, view) => next.peers[at.index()] = Peer { view, pulled: Set::EMPTY, ..state.peers[at.index()] },
            Action::StartWrite(at) => (next.request, next.sent) = (request(at), Some(self.view_of(state, at).writers)),
            Action::Store(at) => {
                next.peers[at.index()].has_value = true;
                self.count_ack(&mut next, at, at);
            }
            Action::StoreHint { at, target } => {
                next.peers[at.index()].hints = Set::EMPTY.with(target);
                self.count_ack(&mut next, at, target);
            }
            Action::StartRead(at) => next.request = request(at),
            Action::RespondNotFound(at) => {
                let read = next.request.as_mut()?;
                read.responses = read.responses.with(at);
                next.has_stale_read = read.responses.has_majority_of(self.view(read.view).owners);
            }
            Action::TimeOut => next.request = None,
            Action::Pull { at, source } => {
                let (peer, remote) = (&mut next.peers[at.index()], &state.peers[source.index()]);
                peer.has_value |= remote.has_value;
                peer.pulled = peer.pulled.with(source).and(self.view(peer.view).sources[at.index()]);
                let (all, complete) = peer.repaired;
                peer.repaired = (all.with(source), if remote.is_complete { complete.with(source) } else { complete });
            }
            Action::DeliverHint { at, target } => {
                next.peers[target.index()].has_value = true;
                next.peers[at.index()].hint_acks = state.peers[at.index()].hint_acks.with(target);
            }
            Action::SettleHint { at, target } => {
                let (peer, writers) = (&mut next.peers[at.index()], self.view_of(state, at).writers);
                peer.hints = peer.hints.without(target).or(if writers.has(target) { Set::EMPTY } else { writers });
                peer.hint_acks = peer.hint_acks.without(target);
            }
            Action::Wipe { at, source } => {
                // The others may still count a report from before the wipe.
                let (view, is_finished) = (state.peers[source.index()].view, state.peers[at.index()].is_finished);
                next.peers[at.index()] = Peer { view, is_finished, ..Peer::default() };
                next.request = state.request.filter(|request| request.coordinator != at);
                next.is_wiped = true;
            }
        }
        self.settle(&mut next);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("a strict read sees an acknowledged strict write", |_, state| !state.has_stale_read),
            Property::always("no acknowledged write is lost", Transfer::keeps_write),
            Property::always("the change is never stuck", Transfer::can_progress),
            Property::<Self>::sometimes("a request spans two epochs", |model, state| {
                (state.is_acked || model.plan.is_write_only)
                    && state.request.is_some_and(|request| request.view != state.peers[request.coordinator.index()].view)
            }),
            Property::<Self>::sometimes("the target layout is reached", |model, state| {
                let (view, plan) = (model.view(state.newest), model.plan);
                let is_target = view.participants == Set::named(plan.target) && view.config.replicas == plan.target_replicas;
                state.is_acked && model.has_ended(state) && is_target
            }),
            Property::<Self>::sometimes("a change ends after every fault of the case", |model, state| {
                (state.is_acked, state.is_sloppy, state.is_wiped) == (true, model.plan.has_hints, model.plan.may_wipe)
                    && state.newest != 0
                    && model.view(state.newest).remaining == (false, Set::EMPTY)
                    && model.has_ended(state)
            }),
        ]
    }
}
