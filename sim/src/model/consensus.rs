//! The real [`Agent`] under competing proposals, message loss and peer failures.
//!
//! A case is a script of events. They happen in order, each at every possible point of the message exchange. An unrestricted
//! network has too many states, so the search is delay-bounded: messages arrive in the order sent, except for a few that are set
//! aside, each to arrive at any later time or never. Unless busy, peers finish each phase as early as the agent allows.

use super::{Case, Counts, Failure, Id, PEERS_MAX, Scenario, Set, initial, layout, search, summary};
use henge::unstable::membership::{Agent, Command, Control, Phase, RingConfig, RingState};
use henge::unstable::vclock::Actor;
use stateright::{Model, Property};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub(super) fn cases() -> Vec<Case> {
    use Event::*;
    let [a, b, c, d] = [0, 1, 2, 3].map(Id);
    let compete = Script::new("ABC", &[Reshape(a, "AB"), Reshape(c, "BC")]);
    let cancel = Script::new("ABC", &[Advance(a), Cancel(c)]).during("AB", Phase::Copy);
    let restart = Script::new("ABC", &[Split("AB"), Reshape(a, "AB"), Split("BC"), Restart(b), Reshape(c, "BC")]);
    let wipe = Script::new("ABC", &[Split("AB"), Reshape(a, "AB"), Split("BC"), Wipe(b), Reshape(c, "BC"), Quiet, Split("")]);
    let evict = Script::new("ABC", &[Remove(a, "C"), Remove(c, "A")]);
    let recover = Script::new("ABC", &[Advance(c), Kill("C"), Recover(a, "C"), Cancel(b)]).during("AB", Phase::Copy);
    let wipe_at_barrier =
        [&[Advance(b), Split("AB"), Quiet][..], &[Split("BCD"), Wipe(b), Quiet], &[Split("ACD"), Retransmit(a), Quiet, Advance(a)]];
    // C misses its eviction, and offers its outdated configuration to B.
    let wipe_near_evicted = [Split("AB"), Remove(a, "C"), Quiet, Advance(a), Quiet, Split(""), Wipe(b)];
    // A votes for the joiner's proposal, then recovers its votes in the previous epoch, of which the joiner is no participant.
    let joiner_proposes = [
        &[Reshape(a, "ABCD"), Split("AD"), Quiet, Join(d), Quiet, Cancel(d), Quiet][..],
        &[Split("ABC"), Wipe(a), Quiet, Advance(b), Quiet],
        &[Split("AC"), Remove(c, "B"), Split("ABD"), Quiet, Retransmit(d), Quiet, Retransmit(d)],
    ];
    // A has accepted a cancellation, but the lost majority chose the switch, and the joiner knows it.
    let recover_with_joiner = [
        &[Split("AB"), Cancel(a), Split("A"), Quiet, Advance(c), Quiet][..],
        &[Kill("BC"), Split(""), Recover(a, "BC"), Quiet, Retransmit(a)],
    ];
    vec![
        compete.delays(1).quick("compete"),
        Script::new("ABC", &[Cut("AC"), Reshape(a, "AB"), Reshape(c, "BC")]).delays(1).quick("compete-unlinked"),
        cancel.delays(1).quick("advance-or-cancel"),
        restart.delays(1).quick("restart"),
        wipe.delays(0).quick("wipe-voter"),
        evict.delays(1).quick("evict-each-other"),
        recover.delays(1).quick("recover"),
        Script::new("ABC", &[Reshape(a, "AB"), Kill("BC"), Recover(a, "BC"), Advance(a)]).delays(2).quick("recover-alone"),
        Script::new("ABC", &[Busy("C"), Advance(a), Busy(""), Advance(b)]).during("AB", Phase::Copy).delays(1).quick("barrier"),
        Script::new("ABCD", &wipe_at_barrier.concat()).during("ABC", Phase::Prepare).quick("wipe-at-barrier"),
        Script::new("ABC", &wipe_near_evicted).delays(1).quick("wipe-near-evicted"),
        Script::new("ABC", &joiner_proposes.concat()).quick("joiner-proposes"),
        Script::new("ABC", &recover_with_joiner.concat()).during("ABCD", Phase::Copy).quick("recover-with-joiner"),
        Script::new("AB", &[Reshape(a, "A"), Reshape(b, "B")]).delays(u8::MAX).quick("pair-any-order"),
        compete.delays(2).thorough("compete-deep"),
        cancel.delays(2).thorough("advance-or-cancel-deep"),
        recover.delays(2).thorough("recover-deep"),
        Script::new("ABC", &[Reshape(a, "AB"), Reshape(c, "BC"), Wipe(b)]).delays(1).thorough("wipe-acceptor"),
        Script::new("ABC", &[Reshape(a, "AB"), Wipe(a), Reshape(a, "AC")]).delays(1).thorough("wipe-proposer"),
        Script::new("A", &[Advance(a), Wipe(a), Cancel(b)]).during("ABC", Phase::Copy).delays(2).thorough("wipe-only-voter"),
    ]
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Reshape(Id, &'static str),
    Remove(Id, &'static str),
    Recover(Id, &'static str),
    Cancel(Id),
    /// Waits for a due proposal, and proposes it.
    Advance(Id),
    Retransmit(Id),
    Restart(Id),
    /// Restarts with a new actor and any other peer's configuration.
    Wipe(Id),
    /// Starts for the first time, with any other peer's configuration.
    Join(Id),
    /// Stops these peers for good, and drops their messages.
    Kill(&'static str),
    /// Drops messages between these peers and the rest, until the next split.
    Split(&'static str),
    /// Drops messages among these peers.
    Cut(&'static str),
    /// Keeps exactly these peers from finishing further phases.
    Busy(&'static str),
    /// Waits until only delayed messages remain.
    Quiet,
}

#[derive(Clone)]
struct Script {
    members: &'static str,
    /// The target and phase of a change that is already running.
    change: Option<(&'static str, Phase)>,
    events: Vec<Event>,
    /// The most messages that may be set aside in one run.
    delays: u8,
}

impl Script {
    fn new(members: &'static str, events: &[Event]) -> Script {
        Script { members, change: None, events: events.to_vec(), delays: 0 }
    }

    fn during(self, target: &'static str, phase: Phase) -> Script {
        Script { change: Some((target, phase)), ..self }
    }

    fn delays(&self, delays: u8) -> Script {
        Script { delays, ..self.clone() }
    }

    fn describe(&self, state: &State, action: &Action, next: &State) -> String {
        let step = match *action {
            Action::Deliver => state.queue[0].describe(),
            Action::Delay => format!("delay {}", state.queue[0].describe()),
            Action::DeliverLate(index) => format!("late {}", state.delayed[index].describe()),
            Action::Event(_) => format!("{:?}", self.events[state.events_done]),
        };
        next.agents().fold(format!("{step:44}"), |line, (id, agent)| format!("{line} {id:?}={}", summary(agent.config())))
    }
}

impl Scenario for Script {
    fn search(&self) -> Result<Counts, Failure> {
        search(self.clone(), Script::describe)
    }
}

/// A value that states share, hashed only once.
#[derive(Clone, PartialEq)]
struct Shared<T> {
    hash: u64,
    value: Arc<T>,
}

impl<T: Hash> Shared<T> {
    fn new(value: T) -> Shared<T> {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Shared { hash: hasher.finish(), value: Arc::new(value) }
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

#[derive(Clone, PartialEq, Hash)]
struct Packet {
    from: Id,
    to: Id,
    actor: Actor,
    /// `None` is the handshake that opens a link.
    message: Option<Shared<Control>>,
}

impl Packet {
    fn describe(&self) -> String {
        let body = match self.message.as_ref().map(|message| &*message.value) {
            None => "handshake".to_owned(),
            Some(Control::Status(status) | Control::Probe(status)) => format!("status in epoch {}", status.epoch),
            Some(Control::Prepare(_, ballot)) => format!("prepare round {}", ballot.round),
            Some(Control::Accept(_, ballot, config)) => format!("accept round {} {}", ballot.round, summary(config)),
            Some(Control::Chosen(config)) => format!("chosen {}", summary(config)),
            Some(other) => format!("{other:?}"),
        };
        format!("{:?}->{:?} {body}", self.from, self.to)
    }
}

#[derive(Clone, PartialEq, Hash, Default)]
struct State {
    agents: [Option<Shared<Agent>>; PEERS_MAX],
    wipes: [u8; PEERS_MAX],
    links: [Set; PEERS_MAX],
    /// One side of the network partition.
    side: Set,
    cut: Set,
    busy: Set,
    queue: VecDeque<Packet>,
    delayed: Vec<Packet>,
    delays: u8,
    events_done: usize,
    first_epoch: u64,
}

#[derive(Clone, PartialEq, Debug)]
enum Action {
    Deliver,
    Delay,
    DeliverLate(usize),
    /// The next event, with the peer whose configuration it copies, if any.
    Event(Option<Id>),
}

impl State {
    fn agent(&self, id: Id) -> Option<&Agent> {
        self.agents[id.index()].as_ref().map(|agent| &*agent.value)
    }

    fn agents(&self) -> impl Iterator<Item = (Id, &Agent)> {
        (0..PEERS_MAX as u8).map(Id).filter_map(|id| Some((id, self.agent(id)?)))
    }

    fn configs(&self) -> impl Iterator<Item = &RingConfig> {
        self.agents().map(|(_, agent)| agent.config())
    }

    fn actor(&self, id: Id) -> Actor {
        Actor(u64::from(id.0) * 10 + u64::from(self.wipes[id.index()]))
    }

    fn step(&mut self, id: Id, input: impl FnOnce(&mut Agent)) {
        let Some(mut agent) = self.agent(id).cloned() else { return };
        input(&mut agent);
        if agent.config().phase().is_some() && !self.busy.has(id) {
            agent.finish();
        }
        for (to, message) in agent.take_messages() {
            self.queue.push_back(Packet { from: id, to: Id::of(to), actor: self.actor(id), message: Some(Shared::new(message)) });
        }
        self.agents[id.index()] = Some(Shared::new(agent));
    }

    /// The other peers keep their links to the previous process, and its reports, until the handshake.
    fn start(&mut self, id: Id, stored: RingState) {
        let actor = self.actor(id);
        self.agents[id.index()] = Some(Shared::new(Agent::new(id.member(), actor, stored)));
        self.links[id.index()] = Set::EMPTY;
        let others = self.agents().map(|(other, _)| other).fold(Set::EMPTY, Set::with).without(id);
        self.queue.extend(others.iter().map(|to| Packet { from: id, to, actor, message: None }));
    }

    fn is_cut(&self, packet: &Packet) -> bool {
        self.side.has(packet.from) != self.side.has(packet.to) || (self.cut.has(packet.from) && self.cut.has(packet.to))
    }

    fn set_aside(&mut self, packet: Packet) {
        self.delayed.push(packet);
        self.delayed.sort_by_key(|packet| (packet.from.0, packet.to.0, packet.message.as_ref().map(|message| message.hash)));
    }

    fn retain(&mut self, keep: impl Fn(&Packet) -> bool) {
        self.queue.retain(&keep);
        self.delayed.retain(&keep);
    }

    fn deliver(&mut self, packet: Packet) {
        let Packet { from, to, .. } = packet;
        match &packet.message {
            None if self.is_cut(&packet) => self.set_aside(packet),
            None => {
                for (near, far) in [(from, to), (to, from)] {
                    let actor = self.actor(far);
                    self.retain(|old| (old.from, old.to) != (far, near) || old.actor == actor);
                    self.links[near.index()] = self.links[near.index()].with(far);
                    self.step(near, |agent| agent.on_link_up(far.member(), actor));
                }
            }
            Some(_) if self.is_cut(&packet) || !self.links[to.index()].has(from) => {}
            Some(message) => self.step(to, |agent| agent.on_message(from.member(), Control::clone(&message.value))),
        }
    }

    fn command(&mut self, id: Id, command: &Command) -> Option<()> {
        let config = self.agent(id)?.config();
        let next = config.after(command).ok().filter(|_| config.is_participant(id.member()))?;
        self.step(id, |agent| agent.propose(next, matches!(command, Command::Recover(_))));
        Some(())
    }

    /// `None` if the event cannot happen in this state.
    fn apply(&mut self, event: Event, source: Option<Id>) -> Option<()> {
        let members = |letters| Set::named(letters).iter().map(Id::member).collect();
        match event {
            Event::Reshape(id, target) => self.command(id, &Command::Reshape(layout(target)))?,
            Event::Remove(id, lost) => self.command(id, &Command::Remove(members(lost)))?,
            Event::Recover(id, lost) => self.command(id, &Command::Recover(members(lost)))?,
            Event::Cancel(id) => self.command(id, &Command::Cancel)?,
            Event::Advance(id) => {
                let due = self.agent(id)?.due_proposal()?;
                self.step(id, |agent| agent.propose(due, false));
            }
            Event::Retransmit(id) => self.step(id, Agent::retransmit),
            Event::Restart(id) => self.start(id, self.agent(id)?.state().clone()),
            Event::Wipe(id) | Event::Join(id) => {
                let config = Some(self.agent(source?)?.config().clone()).filter(|config| config.is_participant(id.member()))?;
                self.wipes[id.index()] += 1;
                self.start(id, RingState::new(config, None));
            }
            Event::Kill(lost) => {
                for id in Set::named(lost).iter() {
                    self.agents[id.index()] = None;
                    self.retain(|packet| packet.from != id && packet.to != id);
                }
            }
            Event::Split(side) => self.side = Set::named(side),
            Event::Cut(peers) => self.cut = Set::named(peers),
            Event::Busy(peers) => std::mem::replace(&mut self.busy, Set::named(peers)).iter().for_each(|id| self.step(id, |_| {})),
            Event::Quiet => self.queue.is_empty().then_some(())?,
        }
        self.events_done += 1;
        Some(())
    }

    fn has_agreement(&self) -> bool {
        self.configs().all(|one| self.configs().all(|other| one.epoch != other.epoch || one == other))
    }

    fn awaits_busy_peers(&self) -> bool {
        let mut unfinished = self.busy.iter().filter_map(|id| self.agent(id)).filter(|agent| !agent.is_finished());
        unfinished.all(|busy| self.agents().all(|(_, agent)| agent.due_proposal() != busy.config().advanced()))
    }

    fn keeps_barrier(&self) -> bool {
        let Some(newest) = self.configs().max_by_key(|config| config.epoch) else { return true };
        let mut current = self.agents().filter(|(id, agent)| agent.is_current() && newest.is_participant(id.member()));
        current.all(|(_, agent)| is_adjacent(agent.config(), newest))
    }
}

/// The phases and the stable state form a cycle. A rollback may follow any phase that still writes to the old owners.
fn is_adjacent(older: &RingConfig, newer: &RingConfig) -> bool {
    let position = |config: &RingConfig| config.phase().map_or(0, |phase| phase as usize + 1);
    let distance = position(older).abs_diff(position(newer));
    let starts_rollback = newer.transition.as_ref().is_some_and(|change| change.is_rollback && change.phase == Phase::Release);
    distance <= 1 || distance == Phase::ALL.len() || (starts_rollback && older.phase() <= Some(Phase::Switch))
}

impl Model for Script {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut config = initial(self.members);
        if let Some((target, phase)) = self.change {
            config = config.after(&Command::Reshape(layout(target))).expect("the layouts differ");
            while config.phase() < Some(phase) {
                config = config.advanced().expect("a change is running");
            }
        }
        let mut state = State { first_epoch: config.epoch, ..State::default() };
        for id in config.participants().map(Id::of) {
            state.start(id, RingState::new(config.clone(), Some(state.actor(id))));
        }
        while let Some(packet) = state.queue.pop_front() {
            state.deliver(packet);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if let Some(packet) = state.queue.front() {
            actions.push(Action::Deliver);
            actions.extend((state.delays < self.delays && state.agent(packet.to).is_some()).then_some(Action::Delay));
        }
        actions.extend((0..state.delayed.len()).filter(|index| !state.is_cut(&state.delayed[*index])).map(Action::DeliverLate));
        match self.events.get(state.events_done) {
            Some(Event::Wipe(id) | Event::Join(id)) => {
                actions.extend(state.agents().filter(|(source, _)| source != id).map(|(source, _)| Action::Event(Some(source))));
            }
            Some(_) => actions.push(Action::Event(None)),
            None => {}
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Deliver => next.queue.pop_front().map(|packet| next.deliver(packet))?,
            Action::Delay => {
                // Without a bound, counting would only tell equal states apart.
                next.delays += u8::from(self.delays < u8::MAX);
                next.queue.pop_front().map(|packet| next.set_aside(packet))?;
            }
            Action::DeliverLate(index) => {
                let packet = next.delayed.remove(index);
                next.deliver(packet);
            }
            Action::Event(source) => next.apply(self.events[state.events_done], source)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("one configuration per epoch", |_, state| state.has_agreement()),
            Property::<Self>::always("current participants are at most one phase apart", |_, state| state.keeps_barrier()),
            Property::<Self>::always("a phase waits for busy participants", |_, state| state.awaits_busy_peers()),
            Property::<Self>::sometimes("all events happen and a configuration is chosen", |script, state| {
                state.events_done == script.events.len() && state.configs().any(|config| config.epoch > state.first_epoch)
            }),
        ]
    }
}
