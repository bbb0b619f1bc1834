//! The steps of a command: the grant, the read, one or two rounds of the write, and the release.

use super::redis::{Call, Command, Key, Reply, Ttl, Value, has_serial_order};
use super::versions::{Dots, Entry, Leaf, Plan, Scope, Time, Version, Versions};
use super::{Flaw, Id, MAJORITIES, OWNERS, Race, SERVER, Set};
use std::collections::BTreeSet;

const CALLS_MAX: usize = 3;
const PEERS: usize = 4;
/// The timestamp of the initial versions. Each further one takes half the step of the last, so there is room between any two.
const START: Time = 16;

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
enum Message {
    Grant {
        call: u8,
        clock: Time,
        digest: Dots,
    },
    /// `call` is `None` once the round has ended, and the ack no longer counts.
    Apply {
        call: Option<u8>,
        plan: Plan,
    },
    Release {
        call: u8,
        clock: Time,
    },
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
pub(super) struct Envelope {
    from: u8,
    to: u8,
    message: Message,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Stage {
    AwaitsGrant,
    /// Has the coordinator's own response, and needs another.
    Reads(Entry),
    /// Has read this. A blind write has read nothing.
    Prepares(Entry),
    AwaitsRound,
    Writes(Write),
}

#[derive(Clone, Copy, PartialEq, Hash)]
struct Write {
    plan: Plan,
    reply: Reply,
    acks: Set,
    reported: Dots,
    kind: RoundKind,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum RoundKind {
    First,
    /// The first round of a delete, which has no effect.
    Probe,
    Second,
    Commit,
}

/// A command in progress.
#[derive(Clone, Copy, PartialEq, Hash)]
struct Task {
    holder: Id,
    coordinator: Id,
    has_lock: bool,
    stage: Stage,
}

#[derive(Clone, PartialEq, Hash, Default)]
pub(super) struct State {
    start: Key,
    versions: Versions,
    replicas: [Entry; 3],
    clocks: [Time; PEERS],
    /// Sorted by link, then in the order of sending.
    network: Vec<Envelope>,
    /// The calls that hold the lock according to the server, as a bit mask.
    holders: u8,
    began: u8,
    calls: [Call; CALLS_MAX],
    tasks: [Option<Task>; CALLS_MAX],
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Action {
    Begin { command: Command, holder: Id, coordinator: Id },
    Deliver { envelope: Envelope, is_ack_late: bool },
    Fetch { call: u8, from: Id },
    Prepare { call: u8, time: Time },
    Round { call: u8, read: Set, time: Time },
    Repair { at: Id, source: Id },
}

fn is_transaction(command: Command) -> bool {
    matches!(command, Command::SetNx | Command::AtomicIncr)
}

impl State {
    pub fn new(leaves: &[Leaf], ttl: Ttl, stale: Id) -> State {
        let mut state = State::default();
        for &leaf in leaves {
            let dot = state.versions.issue(Version { leaf, time: START, ttl });
            for owner in OWNERS.iter().filter(|owner| *owner != stale || leaf == Leaf::Amount(1, stale)) {
                state.apply(owner, Entry::new(dot, 0));
            }
            // The versions were written under the lock.
            state.observe(SERVER, START);
        }
        state.start = state.versions.render(state.merge(OWNERS).live()).0;
        state
    }

    /// While no command runs, every majority must show the result of a serial order, and the same one.
    pub fn is_serial(&self) -> bool {
        if !self.is_idle() {
            return true;
        }
        let read = |owners| self.versions.render(self.merge(owners).live()).0;
        let end = read(OWNERS);
        MAJORITIES.into_iter().all(|owners| read(owners) == end) && has_serial_order(self.history(), 0, self.start, end)
    }

    pub fn has_hidden_sibling(&self) -> bool {
        self.is_idle() && MAJORITIES.into_iter().any(|owners| self.versions.render(self.merge(owners).live()).1 != 0)
    }

    pub fn is_finished(&self, calls: usize) -> bool {
        self.history().len() == calls && self.is_idle()
    }

    pub fn has_second_round(&self) -> bool {
        self.runs(RoundKind::Second)
    }

    pub fn summary(&self) -> String {
        let replies: Vec<Option<Reply>> = self.history().iter().map(|call| call.reply).collect();
        format!("{:?} {replies:?}", self.replicas.map(|entry| self.versions.render(entry.live()).0))
    }

    fn history(&self) -> &[Call] {
        &self.calls[..self.began.into()]
    }

    fn is_idle(&self) -> bool {
        self.tasks.iter().all(Option::is_none)
    }

    fn runs(&self, kind: RoundKind) -> bool {
        self.tasks.iter().flatten().any(|task| matches!(task.stage, Stage::Writes(write) if write.kind == kind))
    }

    fn task(&mut self, call: u8) -> &mut Task {
        self.tasks[usize::from(call)].as_mut().expect("the call is in progress")
    }

    fn merge(&self, owners: Set) -> Entry {
        owners.iter().map(|owner| self.replicas[owner.index()]).fold(Entry::default(), Entry::merged)
    }

    fn observe(&mut self, at: Id, time: Time) {
        self.clocks[at.index()] = self.clocks[at.index()].max(time);
    }

    fn apply(&mut self, at: Id, entry: Entry) {
        self.replicas[at.index()] = self.replicas[at.index()].merged(entry);
        self.observe(at, self.versions.newest(entry.live()));
    }

    /// The timestamps that this clock may issue: one in each later gap between those of the versions.
    fn times(&self, clock: Time) -> impl Iterator<Item = Time> {
        let times: BTreeSet<Time> = self.versions.of(Dots::MAX).map(|(_, version)| version.time).chain([0]).collect();
        let step = START >> times.len();
        times.into_iter().filter(move |time| *time >= clock).map(move |time| time + step)
    }
}

impl Race {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn needs_lock(&self, command: Command) -> bool {
        match command {
            Command::Set | Command::SetEx => !self.has(Flaw::SetUnlocked),
            _ => !(is_transaction(command) && self.has(Flaw::TransactionUnlocked)),
        }
    }

    pub(super) fn list_actions(&self, state: &State, actions: &mut Vec<Action>) {
        // The remaining messages only bring each majority closer to the merge of all owners, which is checked too.
        if state.is_finished(self.calls) {
            return;
        }
        if state.history().len() < self.calls {
            self.list_commands(state, actions);
        }
        for at in OWNERS.iter().filter(|_| self.has_repair) {
            actions.extend(OWNERS.without(at).iter().map(|source| Action::Repair { at, source }));
        }
        for (index, &envelope) in state.network.iter().enumerate() {
            if self.is_fifo && state.network[..index].iter().any(|other| (other.from, other.to) == (envelope.from, envelope.to)) {
                continue;
            }
            actions.push(Action::Deliver { envelope, is_ack_late: false });
            // A late ack needs another that can complete the quorum.
            let is_same_round = |other: &&Envelope| other.message == envelope.message;
            if matches!(envelope.message, Message::Apply { call: Some(_), .. })
                && state.network.iter().filter(is_same_round).count() > 1
            {
                actions.push(Action::Deliver { envelope, is_ack_late: true });
            }
        }
        for (call, task) in (0..).zip(state.tasks) {
            let Some(Task { coordinator, stage, .. }) = task else { continue };
            let clock = state.clocks[coordinator.index()];
            match stage {
                Stage::Reads(_) => actions.extend(OWNERS.without(coordinator).iter().map(|from| Action::Fetch { call, from })),
                Stage::Prepares(_) => actions.extend(state.times(clock).map(|time| Action::Prepare { call, time })),
                Stage::AwaitsRound if !state.runs(RoundKind::Commit) => {
                    for read in MAJORITIES.into_iter().filter(|read| read.has(coordinator)) {
                        let clock = clock.max(state.versions.newest(state.merge(read).live()));
                        actions.extend(state.times(clock).map(|time| Action::Round { call, read, time }));
                    }
                }
                _ => {}
            }
        }
    }

    fn list_commands(&self, state: &State, actions: &mut Vec<Action>) {
        let is_shared =
            (0..).zip(state.history()).all(|(index, call)| state.holders & 1 << index == 0 || is_transaction(call.command));
        for &command in self.commands {
            if self.needs_lock(command) && state.holders != 0 && !(is_shared && is_transaction(command)) {
                continue;
            }
            for holder in self.peers.iter() {
                let coordinators = match (OWNERS.has(holder), is_transaction(command)) {
                    (true, false) => Set::EMPTY.with(holder),
                    (false, _) if self.has(Flaw::ForwardedAnywhere) => OWNERS,
                    _ => Set::EMPTY.with(SERVER),
                };
                actions.extend(coordinators.iter().map(|coordinator| Action::Begin { command, holder, coordinator }));
            }
        }
    }

    pub(super) fn step(&self, state: &mut State, action: Action) {
        match action {
            Action::Begin { command, holder, coordinator } => self.begin(state, command, holder, coordinator),
            Action::Deliver { mut envelope, is_ack_late } => {
                state.network.remove(state.network.iter().position(|other| *other == envelope).expect("it is in flight"));
                if is_ack_late && let Message::Apply { call, .. } = &mut envelope.message {
                    *call = None;
                }
                self.receive(state, Id(envelope.to), envelope.message);
            }
            Action::Repair { at, source } => state.apply(at, state.replicas[source.index()]),
            Action::Fetch { call, from } => self.finish_read(state, call, from),
            Action::Prepare { call, time } => self.prepare(state, call, time),
            Action::Round { call, read, time } => self.run_round(state, call, read, time),
        }
    }

    fn send(&self, state: &mut State, from: Id, to: Id, message: Message) {
        if from == to {
            return self.receive(state, to, message);
        }
        let end = state.network.partition_point(|other| (other.from, other.to) <= (from.0, to.0));
        state.network.insert(end, Envelope { from: from.0, to: to.0, message });
    }

    fn receive(&self, state: &mut State, at: Id, message: Message) {
        match message {
            Message::Grant { call, clock, digest } => {
                state.observe(at, clock);
                self.start(state, call, Some(digest));
            }
            Message::Apply { call, plan } => {
                state.apply(at, plan.entry);
                if let Some(call) = call {
                    self.on_ack(state, call, at, state.versions.report(plan, state.replicas[at.index()]));
                }
            }
            Message::Release { call, clock } => {
                state.observe(at, clock);
                state.holders &= !(1 << call);
            }
        }
    }

    fn begin(&self, state: &mut State, command: Command, holder: Id, coordinator: Id) {
        let (call, has_lock) = (state.began, self.needs_lock(command));
        let after = (0..).zip(state.history()).filter(|(_, call)| call.reply.is_some()).map(|(index, _)| 1 << index).sum();
        state.calls[usize::from(call)] = Call { command, argument: 10 * (call + 1), after, reply: None };
        state.tasks[usize::from(call)] = Some(Task { holder, coordinator, has_lock, stage: Stage::AwaitsGrant });
        state.began += 1;
        if !has_lock {
            // A perfect clock, so that only the lack of mutual exclusion can cause an anomaly.
            state.observe(coordinator, state.versions.newest(Dots::MAX));
            return self.start(state, call, None);
        }
        state.holders |= 1 << call;
        let clock = if self.has(Flaw::GrantWithoutClock) { 0 } else { state.clocks[SERVER.index()] };
        self.send(state, SERVER, holder, Message::Grant { call, clock, digest: state.replicas[SERVER.index()].live() });
    }

    fn start(&self, state: &mut State, call: u8, digest: Option<Dots>) {
        let Task { holder, coordinator, .. } = *state.task(call);
        let local = state.replicas[coordinator.index()];
        let is_quorum = holder == coordinator && (holder != SERVER || self.has(Flaw::OwnDigestCounts));
        let is_equal = digest == Some(local.live()) || self.has(Flaw::DigestIgnored);
        state.task(call).stage = match state.calls[usize::from(call)].command {
            Command::Set | Command::SetEx => Stage::Prepares(Entry::default()),
            Command::SetNx | Command::AtomicIncr => Stage::AwaitsRound,
            _ if is_quorum && is_equal => Stage::Prepares(local),
            _ => Stage::Reads(local),
        };
    }

    fn finish_read(&self, state: &mut State, call: u8, from: Id) {
        let Task { coordinator, stage: Stage::Reads(local), .. } = *state.task(call) else { unreachable!("the call reads") };
        let read = local.merged(state.replicas[from.index()]);
        // A patch reads only its members, which repairs nothing. Any whole read repairs, but only these two depend on it.
        let command = state.calls[usize::from(call)].command;
        if command == Command::Expire || (command == Command::Incr && !self.has(Flaw::NoRepair)) {
            state.apply(coordinator, read);
        }
        state.task(call).stage = Stage::Prepares(read);
    }

    /// Takes the reply from the read, and the write from the coordinator's replica.
    fn prepare(&self, state: &mut State, call: u8, time: Time) {
        let Task { coordinator, stage: Stage::Prepares(read), .. } = *state.task(call) else { unreachable!("the call prepares") };
        let (request, view) = (state.calls[usize::from(call)], state.replicas[coordinator.index()]);
        let before = state.versions.render(read.live()).0;
        let (after, reply) = request.run(before);
        let version = |leaf| Some(Version { leaf, time, ttl: after.ttl });
        let has_string = state.versions.select(read.live(), |version| matches!(version.leaf, Leaf::String(_))) != 0;
        let plan = match (request.command, reply) {
            (_, Reply::WrongType) | (Command::Expire | Command::Remove(_), Reply::Integer(0)) => {
                return self.finish(state, call, reply);
            }
            (Command::Incr, _) if has_string => {
                *state.task(call) = Task { coordinator: SERVER, stage: Stage::AwaitsRound, ..*state.task(call) };
                return;
            }
            (Command::Incr, _) => state.versions.increment(view, coordinator, time),
            (Command::Set | Command::SetEx, _) => state.versions.replace(view, version(Leaf::String(request.argument))),
            (Command::Del, _) => state.versions.replace(view, None),
            (Command::Expire, _) => state.versions.expire(view, after.ttl, time),
            (Command::Add(member), _) => state.versions.patch(view, member, version(Leaf::Member(member))),
            (Command::Remove(member), _) => state.versions.patch(view, member, None),
            (Command::SetNx | Command::AtomicIncr, _) => unreachable!("a transaction runs in a round"),
        };
        let kind = if request.command == Command::Del && view.live() != 0 { RoundKind::Probe } else { RoundKind::First };
        self.replicate(state, call, plan, reply, kind);
        if self.has(Flaw::EarlyRelease) {
            self.release(state, call);
        }
    }

    fn run_round(&self, state: &mut State, call: u8, owners: Set, time: Time) {
        let read = state.merge(owners);
        let before = state.versions.render(read.live()).0;
        let (after, reply) = state.calls[usize::from(call)].run(before);
        let entry = match after.value {
            Value::Number(number) if after != before => {
                state.versions.replace(read, Some(Version { leaf: Leaf::String(number), time, ttl: after.ttl })).entry
            }
            _ if owners.iter().any(|owner| state.replicas[owner.index()].live() != read.live()) => read,
            _ => return self.finish(state, call, reply),
        };
        self.replicate(state, call, Plan { entry, scope: Scope::Nothing }, reply, RoundKind::Commit);
    }

    fn replicate(&self, state: &mut State, call: u8, plan: Plan, reply: Reply, kind: RoundKind) {
        let coordinator = state.task(call).coordinator;
        state.task(call).stage = Stage::Writes(Write { plan, reply, acks: Set::EMPTY, reported: 0, kind });
        let plan = if kind == RoundKind::Probe { Plan { entry: Entry::default(), ..plan } } else { plan };
        for owner in OWNERS.iter() {
            self.send(state, coordinator, owner, Message::Apply { call: Some(call), plan });
        }
    }

    fn on_ack(&self, state: &mut State, call: u8, from: Id, reported: Dots) {
        let Stage::Writes(write) = &mut state.task(call).stage else { unreachable!("the call writes") };
        (write.acks, write.reported) = (write.acks.with(from), write.reported | reported);
        let Write { plan, reply, acks, reported, kind } = *write;
        if !acks.has_majority_of(OWNERS) {
            return;
        }
        for envelope in &mut state.network {
            if let Message::Apply { call: awaited, plan } = &mut envelope.message
                && *awaited == Some(call)
            {
                (*awaited, plan.scope) = (None, Scope::Nothing);
            }
        }
        if kind == RoundKind::Probe || (reported != 0 && !self.has(Flaw::NoSecondRound)) {
            let plan = Plan { entry: plan.entry.merged(Entry::new(0, reported)), scope: Scope::Nothing };
            self.replicate(state, call, plan, reply, RoundKind::Second);
        } else {
            self.finish(state, call, reply);
        }
    }

    fn release(&self, state: &mut State, call: u8) {
        let task = state.task(call);
        if std::mem::take(&mut task.has_lock) {
            let holder = task.holder;
            let clock = if self.has(Flaw::ReleaseWithoutClock) { 0 } else { state.clocks[holder.index()] };
            self.send(state, holder, SERVER, Message::Release { call, clock });
        }
    }

    fn finish(&self, state: &mut State, call: u8, reply: Reply) {
        self.release(state, call);
        state.calls[usize::from(call)].reply = Some(reply);
        state.tasks[usize::from(call)] = None;
    }
}
