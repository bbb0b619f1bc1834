//! The move of a key's lock server from the first owner of one layout to that of the next. The phases are restated here.
//!
//! Two peers run one command each, and learn of a phase at any time after it begins. A replica and a clock are each reduced to the
//! number of the newest write that they include. A write reaches only its quorum, and a new owner pulls as early as it may.

use super::{Case, Counts, Failure, Id, Scenario, Set, search};
use stateright::{Model, Property};

const PEERS: usize = 4;

pub(super) fn cases() -> Vec<Case> {
    let change = |old, target| Handover { old, target, flaw: None };
    let flawed = |old, target, flaw| Handover { flaw: Some(flaw), ..change(old, target) };
    vec![
        change("ABC", "DBC").quick("order-move-to-new-owner"),
        change("ABC", "BCD").quick("order-move-to-old-owner"),
        change("ABC", "BAC").quick("order-move-same-owners"),
        flawed("ABC", "BAC", Flaw::OneLayout).quick("order-move-no-joint-lock"),
        flawed("ABC", "DBC", Flaw::NoBarrier).quick("order-move-no-barrier"),
        flawed("ABC", "DBC", Flaw::WaitersIgnored).quick("order-move-no-waiters"),
        flawed("ABC", "DBC", Flaw::ServingLayoutFirst).quick("order-move-no-lock-order"),
        flawed("ABC", "DBC", Flaw::AnyDigest).quick("order-move-no-digest-owner"),
        flawed("ABC", "BCD", Flaw::ClockTrusted).quick("order-move-stale-clock"),
    ]
}

/// A case with a flaw passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    /// Only the first owner of the layout that serves reads is locked.
    OneLayout,
    NoBarrier,
    /// A command holds up the next phase only once it has a lock.
    WaitersIgnored,
    /// The servers are not locked in the order of their ids.
    ServingLayoutFirst,
    /// The digest of a server counts even if its layout does not serve reads.
    AnyDigest,
    /// Expects more than is guaranteed: an owner in both layouts pulls nothing, so it may become the server without having observed
    /// the last write's timestamp. The order of the next blind write then depends on the wall clocks.
    ClockTrusted,
}

#[derive(Clone, Copy, PartialEq, PartialOrd, Hash, Debug, Default)]
enum Phase {
    /// Or any earlier phase.
    #[default]
    Prepare,
    DualWrite,
    Copy,
    Switch,
    /// Or any later phase.
    Release,
}

impl Phase {
    fn next(self) -> Option<Phase> {
        [Phase::DualWrite, Phase::Copy, Phase::Switch, Phase::Release].into_iter().find(|phase| *phase > self)
    }
}

/// The layouts are in preference order.
#[derive(Clone, Copy)]
struct Handover {
    old: &'static str,
    target: &'static str,
    flaw: Option<Flaw>,
}

#[derive(Clone, Copy, PartialEq, Hash)]
struct Command {
    began_in: Phase,
    locked: Set,
    has_written: bool,
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct Client {
    /// The phase that its peer knows.
    phase: Phase,
    command: Option<Command>,
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct State {
    phase: Phase,
    clients: [Client; 2],
    replicas: [u8; PEERS],
    clocks: [u8; PEERS],
    writes: u8,
    has_stale_read: bool,
    has_stale_clock: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Advance,
    Learn(usize),
    Begin(usize),
    Lock(usize, Id),
    /// The holder reads its own replica and that of `other`, and writes.
    Write {
        client: usize,
        holder: Id,
        other: Id,
        quorum: Set,
    },
    Release(usize),
}

impl Scenario for Handover {
    fn search(&self) -> Result<Counts, Failure> {
        search(*self, |_, _, action, next| format!("{action:?} {:?} {:?}", next.phase, next.replicas))
    }
}

impl Handover {
    /// The layouts that need a write quorum. The one that serves reads is first.
    fn layouts(&self, phase: Phase) -> [&'static str; 2] {
        match phase {
            Phase::Prepare => [self.old, self.old],
            Phase::DualWrite | Phase::Copy => [self.old, self.target],
            Phase::Switch => [self.target, self.old],
            Phase::Release => [self.target, self.target],
        }
    }

    /// The server that the command must lock next.
    fn next_server(&self, command: Command) -> Option<Id> {
        let mut servers = self.layouts(command.began_in).map(|layout| Id(layout.as_bytes()[0] - b'A'));
        match self.flaw {
            Some(Flaw::OneLayout) => servers[1] = servers[0],
            Some(Flaw::ServingLayoutFirst) => {}
            _ => servers.sort_by_key(|server| server.0),
        }
        servers.into_iter().find(|server| !command.locked.has(*server))
    }

    fn holds_up_phase(&self, state: &State, client: Client) -> bool {
        let counts = |command: Command| match self.flaw {
            Some(Flaw::NoBarrier) => false,
            Some(Flaw::WaitersIgnored) => command.locked != Set::EMPTY,
            _ => true,
        };
        client.phase < state.phase || client.command.is_some_and(|command| command.began_in < state.phase && counts(command))
    }

    fn list_writes(&self, client: usize, phase: Phase, command: Command, actions: &mut Vec<Action>) {
        let [serving, joint] = self.layouts(phase).map(Set::named);
        let quorums = (0..1 << PEERS).map(Set).filter(|set| set.has_majority_of(serving) && set.has_majority_of(joint));
        let readable = if self.flaw == Some(Flaw::AnyDigest) { serving.or(command.locked) } else { serving };
        for quorum in quorums.filter(|quorum| serving.or(joint).covers(*quorum)) {
            for holder in serving.and(quorum).iter() {
                actions.extend(readable.without(holder).iter().map(|other| Action::Write { client, holder, other, quorum }));
            }
        }
    }

    fn has_two_holders(&self, state: &State) -> bool {
        state.clients.iter().all(|client| client.command.is_some_and(|command| self.next_server(command).is_none()))
    }

    fn has_deadlock(&self, state: &State) -> bool {
        let [Some(first), Some(second)] = state.clients.map(|client| client.command) else { return false };
        let waits_for = |waiter, holder: Command| self.next_server(waiter).is_some_and(|server| holder.locked.has(server));
        waits_for(first, second) && waits_for(second, first)
    }
}

impl Model for Handover {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if !state.clients.iter().any(|client| self.holds_up_phase(state, *client)) {
            actions.push(Action::Advance);
        }
        let is_free = |server| state.clients.iter().filter_map(|client| client.command).all(|command| !command.locked.has(server));
        for (index, client) in state.clients.iter().enumerate() {
            actions.extend((client.phase < state.phase).then_some(Action::Learn(index)));
            match client.command.map(|command| (command, self.next_server(command))) {
                None => actions.extend((!client.is_done).then_some(Action::Begin(index))),
                Some((_, Some(server))) => actions.extend(is_free(server).then_some(Action::Lock(index, server))),
                Some((command, None)) if command.has_written => actions.push(Action::Release(index)),
                Some((command, None)) => self.list_writes(index, client.phase, command, actions),
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = *state;
        match action {
            Action::Advance => {
                next.phase = state.phase.next()?;
                let old = Set::named(self.old);
                let newest = old.iter().map(|owner| state.replicas[owner.index()]).max()?;
                for owner in Set::named(self.target).iter().filter(|owner| next.phase == Phase::Copy && !old.has(*owner)) {
                    (next.replicas[owner.index()], next.clocks[owner.index()]) = (newest, newest);
                }
            }
            Action::Learn(client) => next.clients[client].phase = state.phase,
            Action::Begin(client) => {
                let began_in = state.clients[client].phase;
                next.clients[client].command = Some(Command { began_in, locked: Set::EMPTY, has_written: false });
            }
            Action::Lock(client, server) => {
                let command = next.clients[client].command.as_mut()?;
                command.locked = command.locked.with(server);
            }
            Action::Write { client, holder, other, quorum } => {
                let command = next.clients[client].command.as_mut()?;
                command.has_written = true;
                next.has_stale_read |= [holder, other].iter().all(|peer| state.replicas[peer.index()] < state.writes);
                next.has_stale_clock |= command.locked.with(holder).iter().all(|peer| state.clocks[peer.index()] < state.writes);
                next.writes += 1;
                quorum.iter().for_each(|peer| next.replicas[peer.index()] = next.writes);
                // No grant precedes the release, so the servers may as well observe its clock now.
                quorum.or(command.locked).iter().for_each(|peer| next.clocks[peer.index()] = next.writes);
            }
            Action::Release(client) => next.clients[client] = Client { command: None, is_done: true, ..state.clients[client] },
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        match self.flaw {
            Some(Flaw::ServingLayoutFirst) => vec![Property::sometimes("a deadlock", Handover::has_deadlock)],
            Some(Flaw::AnyDigest) => vec![Property::<Self>::sometimes("a stale read", |_, state| state.has_stale_read)],
            Some(Flaw::ClockTrusted) => vec![Property::<Self>::sometimes("a stale clock", |_, state| state.has_stale_clock)],
            Some(_) => vec![Property::sometimes("two holders", Handover::has_two_holders)],
            None => vec![
                Property::<Self>::always("the lock has one holder", |model, state| !model.has_two_holders(state)),
                Property::<Self>::always("there is no deadlock", |model, state| !model.has_deadlock(state)),
                Property::<Self>::always("a holder reads the last write", |_, state| !state.has_stale_read),
                Property::<Self>::always("timestamps rise if the new server is a new owner", |model, state| {
                    !state.has_stale_clock || model.old.contains(&model.target[..1])
                }),
                Property::<Self>::sometimes("both commands and the change end", |_, state| {
                    state.phase == Phase::Release && state.clients.iter().all(|client| client.is_done)
                }),
            ],
        }
    }
}
