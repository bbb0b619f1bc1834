//! The reads of one sequencer, beside its rounds and another peer's appends. The sequencer's rules are restated.
//!
//! It assumes what `rounds` checks: appends are ordered, and a peek returns a head at or after every entry from before it left.
//! That head may never be chosen. A write takes effect when its entry is chosen, since another peer may show it at once.

use super::{Case, Counts, Failure, Scenario, search};
use stateright::{Model, Property};

/// A set of keys, as a bit mask.
type Keys = u8;
/// A set of commands, as a bit mask of their indexes. A journal entry is the set of its writes.
type Commands = u8;

const X: Keys = 1;
const Y: Keys = 2;
/// An entry that an owner has accepted, and that is never chosen.
const LOST_ENTRY: Commands = 1 << 7;

pub(super) fn cases() -> Vec<Case> {
    use Command::{Read, Scan, Write};
    let plan = |connections, rival| Plan { connections, rival, omitted: None };
    let beside = plan(&[&[Read(X)], &[Write(Y)]], &[X]);
    let pipeline = plan(&[&[Read(X), Read(Y)], &[Write(X)]], &[Y]);
    let mixed = plan(&[&[Read(X), Write(X), Read(X)]], &[X]);
    let scan = plan(&[&[Scan], &[Read(X)]], &[X, Y]);
    vec![
        beside.quick("read-beside-append"),
        pipeline.quick("read-pipeline"),
        mixed.quick("read-own-writes"),
        scan.quick("read-scan"),
        plan(&[&[Read(X), Read(Y)], &[Write(X), Write(X | Y)]], &[Y, X]).thorough("read-flush"),
        plan(&[&[Read(X | Y), Write(Y), Read(X)], &[Write(X)], &[Scan]], &[X]).thorough("read-three-connections"),
        scan.without(Safeguard::UnsentPeek).quick("read-no-unsent-peek"),
        scan.without(Safeguard::HeldHead).quick("read-no-held-head"),
        scan.without(Safeguard::OnlyEarlierPeeks).quick("read-no-peek-order"),
        scan.without(Safeguard::RoundPeek).quick("read-no-round-peek"),
        beside.without(Safeguard::Digest).quick("read-no-digest"),
        pipeline.without(Safeguard::ChangedKeys).quick("read-no-changed-keys"),
        pipeline.without(Safeguard::CommittedCopy).quick("read-no-committed-copy"),
        pipeline.without(Safeguard::ReadAfterRead).quick("read-no-read-after-read"),
        mixed.without(Safeguard::ReadAfterWrite).quick("read-no-read-after-write"),
        mixed.without(Safeguard::WriteAfterRead).quick("read-no-write-after-read"),
    ]
}

/// A rule of the sequencer. A case that omits one passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Safeguard {
    UnsentPeek,
    HeldHead,
    OnlyEarlierPeeks,
    RoundPeek,
    Digest,
    ChangedKeys,
    CommittedCopy,
    ReadAfterRead,
    ReadAfterWrite,
    WriteAfterRead,
}

#[derive(Clone, Copy)]
enum Command {
    Read(Keys),
    /// A read whose keys are not known in advance, so that it runs in a round.
    Scan,
    Write(Keys),
}

#[derive(Clone, Copy)]
struct Plan {
    /// The pipeline of each connection to this peer.
    connections: &'static [&'static [Command]],
    /// The keys that each append of the other peer changes.
    rival: &'static [Keys],
    omitted: Option<Safeguard>,
}

impl Plan {
    fn without(self, safeguard: Safeguard) -> Plan {
        Plan { omitted: Some(safeguard), ..self }
    }
}

impl Scenario for Plan {
    fn search(&self) -> Result<Counts, Failure> {
        let mut model = Reads { commands: Vec::new(), connections: Vec::new(), rival: 0, omitted: self.omitted };
        for pipeline in self.connections {
            let connection = model.add(pipeline.iter().copied());
            model.connections.push(connection);
        }
        model.rival = model.add(self.rival.iter().copied().map(Command::Write));
        search(model, |_, _, action, next| format!("{:30} journal={:?} copy={}", format!("{action:?}"), next.journal, next.copy))
    }
}

struct Reads {
    commands: Vec<Command>,
    connections: Vec<Commands>,
    rival: Commands,
    omitted: Option<Safeguard>,
}

/// Every entry follows a chosen one, so the last entry stands for the digest.
#[derive(Clone, Copy, PartialEq, Hash, Debug)]
struct Head {
    position: usize,
    entry: Commands,
}

#[derive(Clone, PartialEq, Hash)]
struct Peek {
    reads: Commands,
    is_awaited: bool,
    state: PeekState,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum PeekState {
    Unsent,
    /// The position of the journal when the peek left.
    InFlight(usize),
    Unreached(Head),
    Reached,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Progress {
    Unsent,
    /// The position of the journal when the command arrived.
    Open(usize),
    /// The instants that explain the reply, as a bit mask. Instant `2n` is the time at position `n`, and `2n - 1` its append.
    Answered(u16),
}

#[derive(Clone, PartialEq, Hash, Default)]
struct State {
    /// The chosen entries.
    journal: Vec<Commands>,
    /// The position of the sequencer's copy.
    copy: usize,
    progress: Vec<Progress>,
    /// The commands of the running round.
    queue: Commands,
    /// The commands of the next round.
    deferred: Commands,
    /// The head after the sequencer's append in flight.
    append: Option<Head>,
    peeks: Vec<Peek>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Arrive(usize),
    SendPeek(usize),
    ReturnPeek(usize, Head),
    BeginRound,
    ChooseAppend,
    EndAppend,
    RivalAppend(usize),
    Notice,
    CatchUp,
}

fn indexes(commands: Commands) -> impl Iterator<Item = usize> {
    (0..Commands::BITS as usize).filter(move |index| commands & (1 << index) != 0)
}

impl State {
    fn head_at(&self, position: usize) -> Head {
        Head { position, entry: self.journal[..position].last().copied().unwrap_or(0) }
    }

    fn writes_until(&self, position: usize) -> Commands {
        self.journal[..position].iter().fold(0, |writes, entry| writes | entry)
    }

    fn defer_reads(&mut self, reads: Commands) {
        for peek in &mut self.peeks {
            self.deferred |= peek.reads & reads;
            peek.reads &= !reads;
        }
    }

    /// The heads that a peek may return if it left at this position.
    fn heads_since(&self, start: usize) -> impl Iterator<Item = Head> {
        let chosen = (start..=self.journal.len()).map(|position| self.head_at(position));
        let lost = (start..=self.journal.len()).map(|base| Head { position: base + 1, entry: LOST_ENTRY });
        chosen.chain(lost).chain(self.append.filter(|head| head.position > start))
    }
}

impl Reads {
    fn add(&mut self, commands: impl Iterator<Item = Command>) -> Commands {
        let first = self.commands.len();
        self.commands.extend(commands);
        (1 << self.commands.len()) - (1 << first)
    }

    fn has(&self, safeguard: Safeguard) -> bool {
        self.omitted != Some(safeguard)
    }

    fn connection_of(&self, index: usize) -> Commands {
        self.connections.iter().copied().find(|connection| connection & (1 << index) != 0).expect("the command is this peer's")
    }

    fn writes_to(&self, keys: Keys) -> Commands {
        let is_write = |index: &usize| matches!(self.commands[*index], Command::Write(written) if written & keys != 0);
        (0..self.commands.len()).filter(is_write).map(|index| 1 << index).sum()
    }

    /// The writes that change the reply of a read.
    fn visible_to(&self, read: usize) -> Commands {
        match self.commands[read] {
            Command::Read(keys) => self.writes_to(keys),
            _ => self.writes_to(X | Y),
        }
    }

    fn unsent_peek<'a>(&self, state: &'a mut State) -> &'a mut Peek {
        if !state.peeks.last().is_some_and(|peek| peek.state == PeekState::Unsent || !self.has(Safeguard::UnsentPeek)) {
            state.peeks.push(Peek { reads: 0, is_awaited: false, state: PeekState::Unsent });
        }
        state.peeks.last_mut().expect("there is a last peek")
    }

    fn admit(&self, state: &mut State, index: usize) {
        state.progress[index] = Progress::Open(state.journal.len());
        let connection = self.connection_of(index);
        let is_in_rounds = (state.queue | state.deferred) & connection != 0 && self.has(Safeguard::ReadAfterWrite);
        if matches!(self.commands[index], Command::Read(_)) && !is_in_rounds {
            self.unsent_peek(state).reads |= 1 << index;
            return;
        }

        if self.has(Safeguard::WriteAfterRead) {
            state.defer_reads(connection);
        }
        state.deferred |= 1 << index;
    }

    /// Answers a read from a dataset that has these writes.
    fn answer(&self, state: &mut State, read: usize, writes: Commands) {
        let Progress::Open(start) = state.progress[read] else { unreachable!("a command is answered once") };
        let explains = |position: &usize| (state.writes_until(*position) ^ writes) & self.visible_to(read) == 0;
        let instants = (start..=state.journal.len()).filter(explains).map(|position| 1 << (2 * position)).sum();
        state.progress[read] = Progress::Answered(instants);
    }

    fn begin_round(&self, state: &mut State) {
        state.queue = std::mem::take(&mut state.deferred);
        let entry = state.queue & self.writes_to(X | Y);
        if entry != 0 {
            state.append = Some(Head { position: state.copy + 1, entry });
        } else if self.has(Safeguard::RoundPeek) {
            self.unsent_peek(state).is_awaited = true;
        } else {
            self.answer_queue(state);
        }
    }

    /// Ends a round without writes.
    fn answer_queue(&self, state: &mut State) {
        let writes = state.writes_until(state.copy);
        for read in indexes(std::mem::take(&mut state.queue)) {
            self.answer(state, read, writes);
        }
    }

    fn mark_reached_peeks(&self, state: &mut State) {
        for index in 0..state.peeks.len() {
            let PeekState::Unreached(head) = state.peeks[index].state else { continue };
            let has_held_head = head.position <= state.copy && state.head_at(head.position) == head;
            if has_held_head || !self.has(Safeguard::HeldHead) {
                let end = if self.has(Safeguard::OnlyEarlierPeeks) { index + 1 } else { state.peeks.len() };
                state.peeks[..end].iter_mut().for_each(|peek| peek.state = PeekState::Reached);
            }
        }
    }

    fn answer_reads(&self, state: &mut State) {
        let copy = state.writes_until(state.copy);
        let mut waiting = 0;

        for index in 0..state.peeks.len() {
            let uncertain = match (state.peeks[index].state, state.append) {
                (PeekState::Reached, _) => 0,
                (PeekState::Unreached(head), Some(own)) if head == own => own.entry,
                (PeekState::Unreached(head), Some(own)) if head.position == own.position && !self.has(Safeguard::Digest) => {
                    own.entry
                }
                _ => break,
            };
            let writes = if self.has(Safeguard::CommittedCopy) { copy } else { copy | uncertain };

            for read in indexes(state.peeks[index].reads) {
                let is_affected = uncertain & !writes & self.visible_to(read) != 0 && self.has(Safeguard::ChangedKeys);
                let follows_waiting = waiting & self.connection_of(read) != 0 && self.has(Safeguard::ReadAfterRead);
                if is_affected || follows_waiting {
                    waiting |= 1 << read;
                } else {
                    state.peeks[index].reads &= !(1 << read);
                    self.answer(state, read, writes);
                }
            }
        }

        if state.peeks.iter().any(|peek| peek.is_awaited && peek.state == PeekState::Reached) {
            self.answer_queue(state);
        }
        state.peeks.retain(|peek| peek.state != PeekState::Reached);
    }

    /// True if each connection's replies are explained by instants in the order of its commands.
    fn is_linearizable(&self, state: &State) -> bool {
        self.connections.iter().all(|connection| {
            let mut earliest = 0;
            for index in indexes(*connection) {
                let Progress::Answered(instants) = state.progress[index] else { continue };
                if instants >> earliest == 0 {
                    return false;
                }
                earliest += (instants >> earliest).trailing_zeros();
            }
            true
        })
    }
}

impl Model for Reads {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { progress: vec![Progress::Unsent; self.commands.len()], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for connection in &self.connections {
            actions.extend(indexes(*connection).find(|index| state.progress[*index] == Progress::Unsent).map(Action::Arrive));
        }
        actions.extend(indexes(self.rival & !state.writes_until(state.journal.len())).next().map(Action::RivalAppend));

        for (index, peek) in state.peeks.iter().enumerate() {
            match peek.state {
                PeekState::Unsent => actions.push(Action::SendPeek(index)),
                PeekState::InFlight(start) => actions.extend(state.heads_since(start).map(|head| Action::ReturnPeek(index, head))),
                PeekState::Unreached(_) | PeekState::Reached => {}
            }
        }

        match state.append {
            Some(head) if head.position > state.journal.len() => actions.push(Action::ChooseAppend),
            Some(_) => actions.push(Action::EndAppend),
            None if state.copy < state.journal.len() => actions.extend([Action::Notice, Action::CatchUp]),
            None => actions.push(Action::CatchUp),
        }
        if state.queue == 0 && state.deferred != 0 {
            actions.push(Action::BeginRound);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Arrive(index) => self.admit(&mut next, index),
            Action::SendPeek(index) => next.peeks[index].state = PeekState::InFlight(state.journal.len()),
            Action::ReturnPeek(index, head) => next.peeks[index].state = PeekState::Unreached(head),
            Action::BeginRound => self.begin_round(&mut next),
            Action::ChooseAppend => next.journal.push(state.append?.entry),
            Action::EndAppend => {
                let head = next.append.take()?;
                let batch = std::mem::take(&mut next.queue);
                if state.head_at(head.position) == head {
                    next.copy = head.position;
                    indexes(batch).for_each(|index| next.progress[index] = Progress::Answered(1 << (2 * head.position - 1)));
                } else {
                    next.deferred |= batch;
                }
            }
            Action::RivalAppend(index) => next.journal.push(1 << index),
            Action::Notice => next.copy += 1,
            Action::CatchUp => {
                next.defer_reads(Commands::MAX);
                next.peeks.clear();
                next.copy = state.journal.len();
                self.answer_queue(&mut next);
            }
        }

        self.mark_reached_peeks(&mut next);
        self.answer_reads(&mut next);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.omitted.is_some() {
            return vec![Property::<Self>::sometimes("a violation without the safeguard", |model, state| {
                !model.is_linearizable(state)
            })];
        }
        vec![
            Property::<Self>::always("replies are linearizable, in the order of each connection", Reads::is_linearizable),
            Property::<Self>::sometimes("every command is answered", |model, state| {
                model
                    .connections
                    .iter()
                    .copied()
                    .flat_map(indexes)
                    .all(|index| matches!(state.progress[index], Progress::Answered(_)))
            }),
        ]
    }
}
