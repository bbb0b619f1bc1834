//! One key used as a lock, under transactions, expiry and plain writes. The coordinator's rules are restated here.
//!
//! `rounds` shows that rounds are ordered, so here each is one step: it reads any majority and commits on any other. Plain writes
//! reach replicas one at a time. Clocks are arbitrary: each round decides again whether the first holder's lease has expired.

use super::{Case, Counts, Failure, Id, PEERS_MAX, Scenario, Set, search};
use stateright::{Model, Property};

/// A set of versions, as a bit mask.
pub(super) type Versions = u8;

const FIRST: Versions = 1;
const SECOND: Versions = 2;
const PLAIN: Versions = 4;

pub(super) fn cases() -> Vec<Case> {
    let lock = |owners, rival| Lock { owners: Set::named(owners), rival, flaw: None };
    let flawed = |owners, rival, flaw| Lock { flaw: Some(flaw), ..lock(owners, rival) };
    vec![
        lock("ABC", Rival::Expiry).quick("lock-expiry"),
        lock("ABC", Rival::PlainPut).quick("lock-plain-put"),
        lock("ABC", Rival::PlainDelete).quick("lock-plain-delete"),
        lock("ABCDE", Rival::None).thorough("lock-five-owners"),
        flawed("ABC", Rival::Expiry, Flaw::ExpiredKept).quick("lock-no-expiry-delete"),
        flawed("ABC", Rival::PlainPut, Flaw::NoWriteBack).quick("lock-no-write-back"),
        flawed("ABC", Rival::PlainDelete, Flaw::NoProbe).quick("lock-no-probe"),
        flawed("ABCDE", Rival::None, Flaw::MatchingContextsSkipped).quick("lock-no-contexts"),
        flawed("ABC", Rival::PlainDelete, Flaw::UnfinishedDeleteTrusted).quick("lock-unfinished-delete"),
    ]
}

/// Non-transactional changes to the key.
#[derive(Clone, Copy, PartialEq)]
enum Rival {
    None,
    Expiry,
    PlainPut,
    /// The first holder releases the lock with a delete that has no context.
    PlainDelete,
}

/// A case with a flaw passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    ExpiredKept,
    NoWriteBack,
    NoProbe,
    /// A replica whose hash matches the proposer's sends no context.
    MatchingContextsSkipped,
    /// Expects more than is guaranteed: until a plain delete is on a majority, rounds may find the key absent and then present.
    UnfinishedDeleteTrusted,
}

#[derive(Clone, Copy)]
struct Lock {
    owners: Set,
    rival: Rival,
    flaw: Option<Flaw>,
}

impl Scenario for Lock {
    fn search(&self) -> Result<Counts, Failure> {
        search(*self, |_, _, action, next| format!("{action:?} {:?}", next.replicas.map(Entry::live)))
    }
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
pub(super) struct Entry {
    pub seen: Versions,
    pub deleted: Versions,
}

impl Entry {
    pub fn live(self) -> Versions {
        self.seen & !self.deleted
    }

    pub fn merge(&mut self, other: Entry) {
        *self = Entry { seen: self.seen | other.seen, deleted: self.deleted | other.deleted };
    }

    pub fn delete(&mut self, versions: Versions) {
        self.merge(Entry { seen: versions, deleted: versions });
    }
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct State {
    replicas: [Entry; PEERS_MAX],
    /// The key according to the results of the transactions so far.
    reported: Entry,
    /// The versions that have a reason to disappear.
    released: Versions,
    /// The replicas that answered the plain delete's probe, their versions, and the replicas that applied the delete.
    probed: Set,
    collected: Versions,
    deleted_at: Set,
    has_revival: bool,
}

impl State {
    fn has_loss(&self) -> bool {
        self.reported.deleted & !self.released != 0
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Operation {
    Read,
    Acquire,
    Release,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Round {
    operation: Operation,
    proposer: Id,
    read: Set,
    commit: Set,
    expired: Versions,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Round(Round),
    Put(Id),
    Probe(Id),
    Delete(Id),
    Pull { at: Id, source: Id },
}

impl Lock {
    fn run(&self, state: &mut State, round: Round) {
        let local = state.replicas[round.proposer.index()];
        let responses = round.read.iter().map(|id| state.replicas[id.index()]);
        let differs = round.read.iter().any(|id| state.replicas[id.index()].live() != local.live());
        let reads_all = self.flaw != Some(Flaw::MatchingContextsSkipped);
        let mut read = local;
        responses.filter(|entry| reads_all || entry.live() != local.live()).for_each(|entry| read.merge(entry));

        let (visible, mut written) = (read.live() & !round.expired, read);
        let is_deleting = state.probed != Set::EMPTY && !state.deleted_at.has_majority_of(self.owners);
        let undecided = if is_deleting && self.flaw != Some(Flaw::UnfinishedDeleteTrusted) { FIRST } else { 0 };
        state.has_revival |= visible & state.reported.deleted != 0;
        state.reported.merge(Entry { seen: visible, deleted: state.reported.seen & !visible & !undecided });
        state.released |= read.live() & round.expired;
        if self.flaw != Some(Flaw::ExpiredKept) {
            written.delete(read.live() & round.expired);
        }
        match round.operation {
            Operation::Acquire if visible == 0 && state.reported.seen & SECOND == 0 => {
                let version = if state.reported.seen & FIRST == 0 { FIRST } else { SECOND };
                written.merge(Entry { seen: version, deleted: read.seen });
                state.reported.seen |= version;
            }
            Operation::Release if self.rival != Rival::PlainDelete => {
                written.delete(visible);
                state.reported.delete(visible);
                state.released |= visible;
            }
            _ => {}
        }
        if written != read || (differs && self.flaw != Some(Flaw::NoWriteBack)) {
            round.commit.iter().for_each(|id| state.replicas[id.index()].merge(written));
        }
    }
}

impl Model for Lock {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let majorities = || (0..=self.owners.0).map(Set).filter(|set| set.len() == self.owners.len() / 2 + 1);
        let verdicts: &[Versions] = if self.rival == Rival::Expiry { &[0, FIRST] } else { &[0] };
        for at in self.owners.iter() {
            for (read, commit) in majorities().filter(|set| set.has(at)).flat_map(|read| majorities().map(move |set| (read, set))) {
                for operation in [Operation::Read, Operation::Acquire, Operation::Release] {
                    actions.extend(
                        verdicts.iter().map(|&expired| Action::Round(Round { operation, proposer: at, read, commit, expired })),
                    );
                }
            }
            actions.extend(self.owners.without(at).iter().map(|source| Action::Pull { at, source }));
            actions.extend(match self.rival {
                Rival::PlainPut => Some(Action::Put(at)),
                Rival::PlainDelete if state.probed.has_majority_of(self.owners) => Some(Action::Delete(at)),
                Rival::PlainDelete if state.reported.seen != 0 && !state.probed.has(at) => Some(Action::Probe(at)),
                _ => None,
            });
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = *state;
        match action {
            Action::Round(round) => self.run(&mut next, round),
            Action::Put(at) => next.replicas[at.index()].seen |= PLAIN,
            Action::Probe(at) => {
                (next.probed, next.released) = (state.probed.with(at), FIRST);
                next.collected |= state.replicas[at.index()].live();
                if self.flaw == Some(Flaw::NoProbe) && state.probed == Set::EMPTY {
                    next.replicas[at.index()].delete(next.collected);
                }
            }
            Action::Delete(at) => {
                next.replicas[at.index()].delete(state.collected);
                next.deleted_at = state.deleted_at.with(at);
            }
            Action::Pull { at, source } => next.replicas[at.index()].merge(state.replicas[source.index()]),
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        match self.flaw {
            Some(Flaw::NoProbe | Flaw::NoWriteBack) => {
                vec![Property::<Self>::sometimes("a lost version", |_, state| state.has_loss())]
            }
            Some(_) => vec![Property::<Self>::sometimes("a revived version", |_, state| state.has_revival)],
            None => vec![
                Property::<Self>::always("a reported version stays until it is released", |_, state| !state.has_loss()),
                Property::<Self>::always("a version reported as gone never returns", |_, state| !state.has_revival),
                Property::<Self>::sometimes("the lock changes hands", |model, state| {
                    (state.reported.live(), state.reported.deleted & PLAIN != 0) == (SECOND, model.rival == Rival::PlainPut)
                }),
            ],
        }
    }
}
