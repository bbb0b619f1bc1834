//! The publication of one large object against garbage collection. The rules of `henge::unstable::object` are restated here.
//!
//! As in `lock`, rounds are ordered, read any majority, and decide again what has expired. Here a chosen batch may also reach the
//! replicas one key at a time. The collector's reads only select candidates, so it may try either of its steps at any moment.

use super::lock::{Entry, Versions};
use super::{Case, Counts, Failure, Scenario, search};
use stateright::{Model, Property};

/// The versions of the control record. `RENEWED` is `OPEN` with a new lease.
const OPEN: Versions = 1;
const RENEWED: Versions = 2;
const PUBLISHED: Versions = 4;
const RETIRED: Versions = 8;
const RECORD: Versions = OPEN | RENEWED | PUBLISHED | RETIRED;
const LEASED: Versions = RECORD & !PUBLISHED;
/// The versions of the user's key. `REISSUED` is the manifest with a TTL.
const MANIFEST: Versions = 16;
const REISSUED: Versions = 32;
const SIBLING: Versions = 64;
const OBJECT: Versions = MANIFEST | REISSUED;
const KEY: Versions = OBJECT | SIBLING;

type Majority = [usize; 2];
const MAJORITIES: [Majority; 3] = [[0, 1], [0, 2], [1, 2]];

pub(super) fn cases() -> Vec<Case> {
    use Hazard::{Crash, Delete, Expire, Renewal, Sibling, Timeout};
    let object = |hazards| Object { hazards, flaw: None };
    let flawed = |hazards, flaw| Object { hazards, flaw: Some(flaw) };
    vec![
        object(&[Timeout, Renewal]).quick("object-retry"),
        object(&[Delete, Crash]).quick("object-crash"),
        object(&[Delete, Expire]).quick("object-expire"),
        object(&[Delete, Sibling]).quick("object-sibling"),
        object(&[Timeout, Renewal, Delete, Crash]).thorough("object-retry-crash"),
        object(&[Timeout, Delete, Expire, Sibling, Crash]).thorough("object-all-writes"),
        flawed(&[], Flaw::PublishesInAnyState).quick("object-late-publish"),
        flawed(&[Timeout], Flaw::AbortsInAnyState).quick("object-late-abort"),
        flawed(&[Timeout], Flaw::RetryTrusted).quick("object-no-abort"),
        flawed(&[], Flaw::RetiresOnOneReplica).quick("object-local-retire"),
        flawed(&[Delete], Flaw::DeleteNotWrittenBack).quick("object-no-write-back"),
        flawed(&[], Flaw::AbsenceOnlyRead).quick("object-absence-read"),
        flawed(&[Sibling], Flaw::SiblingHides).quick("object-hidden-sibling"),
        flawed(&[Delete, Expire], Flaw::PlainExpire).quick("object-plain-expire"),
        flawed(&[Crash], Flaw::BatchAbandoned).quick("object-half-commit"),
    ]
}

/// Optional events besides publication, abort, collection, anti-entropy and the end of leases.
#[derive(Clone, Copy, PartialEq)]
enum Hazard {
    /// An attempt to publish gets no response, and may run at any later time.
    Timeout,
    Renewal,
    /// A plain delete or overwrite reaches any subset of the replicas.
    Delete,
    Expire,
    Sibling,
    /// A proposer stops partway through its commit.
    Crash,
}

/// A case with a flaw passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    PublishesInAnyState,
    AbortsInAnyState,
    /// The failure of a repeated publication is reported as definite.
    RetryTrusted,
    RetiresOnOneReplica,
    DeleteNotWrittenBack,
    /// The round that finds no record writes nothing.
    AbsenceOnlyRead,
    SiblingHides,
    PlainExpire,
    /// The next proposer does not finish the commit.
    BatchAbandoned,
}

#[derive(Clone, Copy)]
struct Object {
    hazards: &'static [Hazard],
    flaw: Option<Flaw>,
}

impl Scenario for Object {
    fn search(&self) -> Result<Counts, Failure> {
        search(*self, |_, _, action, next| format!("{action:?} {:?}", next.replicas.map(Entry::live)))
    }
}

/// The state of the uploader.
#[derive(Clone, Copy, PartialEq, Hash, Default)]
enum Verdict {
    #[default]
    Pending,
    Stored,
    Failed,
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct State {
    /// Both keys of each replica. Sorted, since the replicas are interchangeable.
    replicas: [Entry; 3],
    /// Chosen, but not yet committed.
    batch: Option<Entry>,
    issued: Versions,
    verdict: Verdict,
    has_timed_out: bool,
    /// The chunks are deleted once the batch is committed.
    is_collected: bool,
}

impl State {
    fn read(&self, [first, second]: Majority) -> Entry {
        let mut entry = self.replicas[first];
        entry.merge(self.replicas[second]);
        entry
    }

    /// A write of a version that supersedes others. Each version is written at most once.
    fn issue(&mut self, version: Versions, superseded: Versions) -> Option<Entry> {
        (self.issued & version == 0).then(|| {
            self.issued |= version;
            Entry { seen: version | superseded, deleted: superseded }
        })
    }

    fn report(&mut self, verdict: Verdict) {
        if self.verdict == Verdict::Pending {
            self.verdict = verdict;
        }
    }

    fn has_dangling_manifest(&self) -> bool {
        self.is_collected && self.batch.is_none() && MAJORITIES.iter().any(|read| self.read(*read).live() & OBJECT != 0)
    }

    fn has_wrong_verdict(&self) -> bool {
        self.verdict == if self.issued & MANIFEST == 0 { Verdict::Stored } else { Verdict::Failed }
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Operation {
    Publish,
    PublishUnanswered,
    Abort,
    Renew,
    Expire,
    Retire,
    Collect,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Round {
        operation: Operation,
        read: Majority,
        expired: Versions,
    },
    Apply {
        at: usize,
        key: Versions,
    },
    Commit(Majority),
    Abandon,
    TimeOut,
    /// A plain delete, or the purge of an expired version.
    Delete {
        at: usize,
        versions: Versions,
    },
    PutSibling(usize),
    PlainExpire(Majority),
    Pull {
        at: usize,
        source: usize,
        key: Versions,
    },
}

fn part(entry: Entry, key: Versions) -> Entry {
    Entry { seen: entry.seen & key, deleted: entry.deleted & key }
}

impl Object {
    fn allows(&self, hazard: Hazard) -> bool {
        self.hazards.contains(&hazard)
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn run(&self, state: &mut State, operation: Operation, majority: Majority, expired: Versions) -> Option<()> {
        let keys: &[Versions] = match operation {
            Operation::Publish | Operation::PublishUnanswered | Operation::Retire => &[RECORD, KEY],
            Operation::Abort | Operation::Renew | Operation::Collect => &[RECORD],
            Operation::Expire => &[KEY],
        };
        let (read, [local, remote]) = (state.read(majority), majority.map(|at| state.replicas[at].live()));
        let mut batch = Entry::default();
        for key in keys {
            batch.delete(read.live() & expired & key);
            if (local ^ remote) & key != 0 {
                batch.merge(part(read, *key));
            }
        }
        let (visible, records) = (read.live() & !expired, read.seen & RECORD);
        let is_open = visible & (OPEN | RENEWED) != 0;
        let is_named = match self.flaw {
            Some(Flaw::RetiresOnOneReplica) => local & remote & OBJECT != 0,
            Some(Flaw::SiblingHides) if visible & SIBLING != 0 => false,
            _ => visible & OBJECT != 0,
        };
        match operation {
            Operation::Publish | Operation::PublishUnanswered if is_open || self.has(Flaw::PublishesInAnyState) => {
                batch.merge(state.issue(PUBLISHED | MANIFEST, records)?);
                if operation == Operation::Publish {
                    state.report(Verdict::Stored);
                }
            }
            Operation::Publish if !state.has_timed_out || self.has(Flaw::RetryTrusted) => state.report(Verdict::Failed),
            Operation::Abort if is_open || (visible & RECORD != 0 && self.has(Flaw::AbortsInAnyState)) => {
                batch.delete(records);
                state.report(Verdict::Failed);
            }
            Operation::Abort if visible & RECORD != 0 => state.report(Verdict::Stored),
            Operation::Renew if is_open => batch.merge(state.issue(RENEWED, OPEN)?),
            Operation::Expire if visible & MANIFEST != 0 => batch.merge(state.issue(REISSUED, MANIFEST)?),
            Operation::Retire if visible & PUBLISHED != 0 && !is_named => {
                batch.merge(state.issue(RETIRED, records)?);
                batch.delete(if self.has(Flaw::DeleteNotWrittenBack) { 0 } else { read.deleted & KEY });
            }
            Operation::Collect if visible & RECORD == 0 => {
                batch.delete(if self.has(Flaw::AbsenceOnlyRead) { 0 } else { records });
                state.is_collected = true;
            }
            _ => {}
        }
        state.batch = (batch != Entry::default()).then_some(batch);
        Some(())
    }

    fn rounds(&self, state: &State, actions: &mut Vec<Action>) {
        let operations = [
            (Operation::Publish, state.verdict == Verdict::Pending),
            (Operation::PublishUnanswered, state.has_timed_out),
            (Operation::Abort, state.verdict != Verdict::Stored),
            (Operation::Renew, self.allows(Hazard::Renewal)),
            (Operation::Expire, self.allows(Hazard::Expire)),
            (Operation::Retire, true),
            (Operation::Collect, true),
        ];
        for read in MAJORITIES {
            let live = state.read(read).live();
            for expired in [0, LEASED, REISSUED].into_iter().filter(|expired| *expired == 0 || expired & live != 0) {
                let enabled = operations.iter().filter(|(_, is_enabled)| *is_enabled);
                actions.extend(enabled.map(|&(operation, _)| Action::Round { operation, read, expired }));
            }
            actions.extend((self.has(Flaw::PlainExpire) && live & MANIFEST != 0).then_some(Action::PlainExpire(read)));
        }
    }
}

impl Model for Object {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let open = Entry { seen: OPEN, deleted: 0 };
        vec![State { replicas: [Entry::default(), open, open], issued: OPEN, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.batch.is_some() {
            actions.extend(MAJORITIES.map(Action::Commit));
            if !self.allows(Hazard::Crash) {
                return;
            }
            actions.extend((0..3).flat_map(|at| [RECORD, KEY].map(|key| Action::Apply { at, key })));
            actions.extend((self.has(Flaw::BatchAbandoned) && !state.is_collected).then_some(Action::Abandon));
        } else {
            self.rounds(state, actions);
        }
        actions.extend((self.allows(Hazard::Timeout) && state.verdict == Verdict::Pending).then_some(Action::TimeOut));
        for (at, replica) in state.replicas.iter().enumerate() {
            let deletable = if self.allows(Hazard::Delete) { state.issued } else { 0 };
            let deletes = [replica.live() & LEASED, deletable & MANIFEST, deletable & REISSUED];
            actions.extend(deletes.map(|versions| Action::Delete { at, versions }));
            actions.extend(self.allows(Hazard::Sibling).then_some(Action::PutSibling(at)));
            actions
                .extend([1, 2].iter().flat_map(|step| [RECORD, KEY].map(|key| Action::Pull { at, source: (at + step) % 3, key })));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = *state;
        match action {
            Action::Round { operation, read, expired } => self.run(&mut next, operation, read, expired)?,
            Action::Apply { at, key } => next.replicas[at].merge(part(state.batch?, key)),
            Action::Commit(majority) => {
                let batch = next.batch.take()?;
                majority.into_iter().for_each(|at| next.replicas[at].merge(batch));
            }
            Action::Abandon => next.batch = None,
            Action::TimeOut => next.has_timed_out = true,
            Action::Delete { at, versions } => next.replicas[at].delete(versions),
            Action::PutSibling(at) => next.replicas[at].seen |= SIBLING,
            Action::PlainExpire([at, _]) => {
                let write = next.issue(REISSUED, MANIFEST)?;
                next.replicas[at].merge(write);
            }
            Action::Pull { at, source, key } => next.replicas[at].merge(part(state.replicas[source], key)),
        }
        (next != *state).then(|| {
            next.replicas.sort_unstable_by_key(|entry| (entry.seen, entry.deleted));
            next
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        match self.flaw {
            Some(Flaw::RetryTrusted) => vec![Property::<Self>::sometimes("a wrong verdict", |_, state| state.has_wrong_verdict())],
            Some(_) => vec![Property::<Self>::sometimes("a manifest without chunks", |_, state| state.has_dangling_manifest())],
            None => vec![
                Property::<Self>::always("no majority shows a collected object", |_, state| !state.has_dangling_manifest()),
                Property::<Self>::always("a definite verdict is true", |_, state| !state.has_wrong_verdict()),
                Property::<Self>::sometimes("garbage is collected", |model, state| {
                    state.is_collected
                        && state.verdict == if model.allows(Hazard::Delete) { Verdict::Stored } else { Verdict::Failed }
                }),
            ],
        }
    }
}
