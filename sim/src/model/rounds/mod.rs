//! The transaction rounds of one partition, with the real [`Register`], [`Proposer`] and [`Route`]. The peer's rules are restated.
//!
//! A replica's data is the set of writes that it has applied, and a batch's fencing token is the set of writes up to that batch.
//! Requests reach replicas one at a time, in any order, repeatedly or never. Responses count at once, but their proposer may then
//! pause or give up. Pulls happen as early as they may, when they copy the least. Every read is also judged as a read-only round.

mod appends;
mod journal_cases;
mod peeks;
mod tentative;

use super::{Case, Counts, Failure, Id, Scenario, Set, search};
use appends::{PrefixCommit, head_of};
use henge::unstable::consensus::{Batch, Proposer, Register, Stage, Votes};
use henge::unstable::membership::paxos::{Acceptor, Ballot};
use henge::unstable::membership::{Phase, Route};
use henge::unstable::vclock::Actor;
use peeks::Peek;
use stateright::{Model, Property};
use std::collections::BTreeSet;
use std::sync::Arc;
use tentative::TentativeReply;

/// The phases in which the quorums differ.
const PHASES: [Phase; 5] = [Phase::Prepare, Phase::DualWrite, Phase::Copy, Phase::Switch, Phase::Release];

pub(super) fn cases() -> Vec<Case> {
    [transaction_cases(), journal_cases::with_all_rules(), journal_cases::without_one_rule()].into_iter().flatten().collect()
}

fn transaction_cases() -> Vec<Case> {
    let plan = |prepares, writes| Plan { old: "ABC", target: "ABC", prepares, writes, readers: Set::named("B"), ..Plan::default() };
    let change = |old, target, prepares, writes| Plan { old, target, ..plan(prepares, writes) };
    let (compete, retry, wipe) = (plan("B", "AB"), plan("AB", "A"), plan("B", "A").wipe("C"));
    let (crash, seal) = (plan("A", "AA").crash("A"), Plan { sealer: "B", ..plan("B", "A").crash("A") });
    let moving = change("A", "B", "AB", "AB");
    vec![
        compete.readers("AB").late_settle().quick("txn-compete"),
        retry.quick("txn-retry"),
        crash.quick("txn-crash"),
        Plan { behind: Set::named("B"), ..wipe }.quick("txn-wipe"),
        plan("BB", "A").wipe("C").thorough("txn-wipe-retry"),
        moving.readers("AB").quick("txn-move"),
        change("A", "ABC", "B", "AB").quick("txn-grow"),
        change("ABC", "B", "B", "A").quick("txn-shrink"),
        seal.quick("txn-seal"),
        Plan { is_cold: true, ..plan("AB", "AB").readers("AB") }.thorough("txn-cold-start"),
        Plan { sealer: "B", ..retry.crash("A") }.thorough("txn-seal-compete"),
        plan("AB", "AAB").readers("").thorough("txn-compete-retry"),
        plan("BC", "AC").thorough("txn-three-proposers"),
        Plan { may_delay: true, ..retry }.thorough("txn-late-request"),
        plan("AB", "AB").crash("AB").thorough("txn-compete-crash"),
        compete.wipe("ABC").thorough("txn-wipe-any"),
        plan("B", "A").crash("A").wipe("C").thorough("txn-crash-wipe"),
        change("ABCDE", "ABCDE", "B", "A").thorough("txn-five-owners"),
        change("ABC", "ABD", "B", "A").thorough("txn-replace"),
        Plan { any_holder_proposes: true, ..change("ABC", "BCD", "D", "A").readers("D") }.thorough("txn-replace-proposer"),
        change("ABC", "ABD", "D", "A").readers("D").wipe("ABCD").thorough("txn-replace-wipe"),
        Plan { any_holder_proposes: true, ..moving }.thorough("txn-move-any-proposer"),
        change("AB", "AC", "AC", "A").readers("C").thorough("txn-pair-replace"),
        change("ABC", "ABCDE", "D", "A").readers("D").thorough("txn-raise-n"),
        compete.without(Safeguard::ReadBallot).quick("txn-no-read-ballot"),
        compete.without(Safeguard::ReadQuorum).quick("txn-no-read-quorum"),
        compete.without(Safeguard::CommitQuorum).quick("txn-no-commit-quorum"),
        retry.without(Safeguard::History).quick("txn-no-history"),
        compete.crash("C").without(Safeguard::VoteSync).quick("txn-no-vote-sync"),
        wipe.without(Safeguard::Adoption).quick("txn-no-adoption"),
        wipe.without(Safeguard::FullSurvey).quick("txn-no-full-survey"),
        wipe.without(Safeguard::RecoveryPull).thorough("txn-no-recovery-pull"),
        wipe.without(Safeguard::TallyRestart).thorough("txn-no-tally-restart"),
        moving.without(Safeguard::Adoption).quick("txn-no-transfer"),
        seal.without(Safeguard::SealingRound).quick("txn-no-sealing-round"),
    ]
}

/// A rule of the peer. A case that omits one passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Safeguard {
    ReadBallot,
    ReadQuorum,
    CommitQuorum,
    History,
    VoteSync,
    Adoption,
    FullSurvey,
    RecoveryPull,
    TallyRestart,
    SealingRound,
    RepeatedDeltas,
    PrefixQuorum,
    PrefixRestart,
    CommitBeforeSettle,
    CommitBeforeRead,
    HeadFromBatch,
    HeadUpdate,
    HeadWriteBack,
    RefusalRound,
    AppendReceipts,
    ProposerSync,
    SenderSync,
    SenderIsVoter,
    SenderOwnVote,
    SenderQuorum,
    CurrentProcess,
    PeekQuorum,
    PeekVoters,
    PeekEpoch,
    PeekHighestBallot,
    PeekAtHeads,
}

/// What the writes of a case change.
#[derive(Clone, Copy, PartialEq, Default)]
enum Subject {
    #[default]
    Keys,
    /// A journal whose head is in the registers. Each write takes an append round or an ordinary one.
    Journal,
    /// A journal whose head is in no register yet. Only A has learned that batches may have heads.
    UpgradedJournal,
}

#[derive(Clone, Copy, Default)]
struct Plan {
    subject: Subject,
    old: &'static str,
    target: &'static str,
    /// A member may prepare, or propose a write, once for each occurrence of its letter.
    prepares: &'static str,
    writes: &'static str,
    /// Unless set, A starts as a ready proposer.
    is_cold: bool,
    /// Whether future and former owners propose too, as they do for an abandoned batch.
    any_holder_proposes: bool,
    /// The peers that missed A's first accept, so their first ballot lies between A's current one and its next.
    behind: Set,
    /// The peers that run any number of read-only rounds.
    readers: Set,
    /// Unless set, a commit settles its batch everywhere at once.
    settles_late: bool,
    /// Whether one request may arrive after its stage has ended.
    may_delay: bool,
    /// The peers of which one may lose power.
    crashable: Set,
    /// The peers of which one may lose its disk.
    wipeable: Set,
    /// The member that seals the clock gap left by the crash.
    sealer: &'static str,
    /// The peers that may learn of an epoch late, in addition to the proposers.
    lagging: Set,
    /// The writes that are attempts of one transaction, which appends to the empty journal.
    attempts: Writes,
    /// Whether one peek may get its first response long before the others.
    has_slow_peek: bool,
    omitted: Option<Safeguard>,
}

impl Plan {
    fn late_settle(self) -> Plan {
        Plan { settles_late: true, ..self }
    }

    fn readers(self, letters: &str) -> Plan {
        Plan { readers: Set::named(letters), ..self }
    }

    fn crash(self, letters: &str) -> Plan {
        Plan { crashable: Set::named(letters), ..self }
    }

    fn wipe(self, letters: &str) -> Plan {
        Plan { wipeable: Set::named(letters), ..self }
    }

    fn without(self, safeguard: Safeguard) -> Plan {
        Plan { omitted: Some(safeguard), ..self }
    }
}

impl Scenario for Plan {
    fn search(&self) -> Result<Counts, Failure> {
        let members = |letters| Set::named(letters).iter().map(Id::member).collect();
        let phases = if self.old == self.target { &PHASES[..1] } else { &PHASES };
        let routes = phases.iter().map(|phase| Route::new(Some(*phase), members(self.old), members(self.target))).collect();
        search(Rounds { plan: *self, peers: Set::named(self.old).or(Set::named(self.target)), routes }, Rounds::describe)
    }
}

struct Rounds {
    plan: Plan,
    peers: Set,
    /// Indexed by epoch.
    routes: Vec<Route>,
}

/// A set of writes, as a bit mask. A transaction that is evaluated again makes a new write.
type Writes = u8;

#[derive(Clone, PartialEq, Hash)]
struct Peer {
    epoch: usize,
    data: Writes,
    register: Register,
    /// The register on disk, if that is older.
    synced: Option<Register>,
    /// The members yet to respond, and the merged votes of the others.
    survey: Option<(Set, Acceptor<Batch>)>,
    proposer: Proposer,
    progress: Progress,
    /// The write whose client is waiting, with its original ballot.
    pending: Option<(Ballot, Writes)>,
    /// True while the proposer collects votes for an append round.
    is_appending: bool,
    prefix_commit: Option<PrefixCommit>,
    /// The ballot of its last commit.
    committed: Option<Ballot>,
}

/// The progress of a proposer's current stage.
#[derive(Clone, PartialEq, Hash, Default)]
struct Progress {
    is_sent: bool,
    /// The responses to a read or commit.
    tally: Votes,
    read: Writes,
    /// The writes that were chosen when the read began.
    required: Writes,
    /// The gap that was fenced when the read began.
    gap: Writes,
}

#[derive(Clone, PartialEq, Hash, Default)]
struct State {
    peers: Vec<Arc<Peer>>,
    epoch: usize,
    /// The used letters of the plan's `prepares` and `writes`, as bit masks.
    prepared: u8,
    proposed: Writes,
    chosen: Writes,
    /// The writes whose dots were marked as seen, on the grounds that they will never be chosen.
    discarded: Writes,
    /// The writes of the generation that crashed, until its gap is sealed.
    gap: Writes,
    /// The sender of the late request, as it was then.
    delayed: Option<Arc<Proposer>>,
    may_delay: bool,
    crashable: Set,
    wipeable: Set,
    tentative_replies: Vec<TentativeReply>,
    slow_peek: Option<Peek>,
    /// The entries up to the latest head that a round has returned. Its client fetches them with plain reads.
    fetchable: Writes,
    /// True once one of the plan's `attempts` has been refused. Its sender then runs the commands again.
    is_refused: bool,
    has_fork: bool,
    has_stale_read: bool,
    has_false_success: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Prepare(Id),
    Send(Id),
    Deliver { from: Id, to: Id },
    DeliverUnsynced { from: Id, to: Id },
    Append(Id),
    CommitPrefix { from: Id, to: Id },
    BeginPeek(Id),
    Delay(Id),
    DeliverLate(Id),
    Settle { from: Id, to: Id },
    Survey { at: Id, source: Id },
    Crash(Id),
    Wipe(Id),
    Advance,
    Learn(Id),
}

/// The positions of a member's letter, as a bit mask.
fn positions(letters: &str, id: Id) -> u8 {
    letters.bytes().enumerate().filter(|(_, letter)| letter - b'A' == id.0).map(|(at, _)| 1 << at).sum()
}

fn first_unused(letters: &str, id: Id, used: u8) -> Option<u8> {
    let unused = positions(letters, id) & !used;
    (unused != 0).then(|| 1 << unused.trailing_zeros())
}

impl Peer {
    fn new(id: Id, actor: Actor, epoch: usize) -> Peer {
        let (register, proposer, progress) = (Register::BLANK, Proposer::new(id.member(), actor), Progress::default());
        Peer {
            epoch,
            data: 0,
            register,
            synced: None,
            survey: None,
            proposer,
            progress,
            pending: None,
            is_appending: false,
            prefix_commit: None,
            committed: None,
        }
    }

    fn is_voter(&self) -> bool {
        !self.register.is_recovering()
    }

    /// Handles the request of the sender's current stage.
    fn serve(&mut self, sender: &Proposer) -> Result<(), Ballot> {
        match sender.stage() {
            Stage::Preparing => self.register.prepare(sender.ballot()),
            Stage::Accepting => self.register.accept(sender.ballot(), sender.batch().clone()),
            Stage::Committing => {
                sender.batch().deltas().iter().for_each(|delta| self.data |= delta.key[0]);
                Ok(())
            }
            Stage::Ready | Stage::Idle => self.register.promised().filter(|ballot| *ballot > sender.ballot()).map_or(Ok(()), Err),
        }
    }
}

impl State {
    fn peer(&mut self, id: Id) -> &mut Peer {
        Arc::make_mut(&mut self.peers[id.index()])
    }

    fn pull(&mut self, at: Id, sources: Set) {
        sources.iter().for_each(|source| self.peer(at).data |= self.peers[source.index()].data);
    }

    fn choose(&mut self, ballot: Ballot, batch: &Batch) {
        let chain = batch.fencing_token() as Writes;
        self.has_fork |= chain & !self.chosen != 0 && self.chosen & !chain != 0;
        self.has_fork |= batch.deltas().last().is_some_and(|delta| delta.key[0] | delta.entry[0] != chain);
        let later = self.peers.iter().map(|peer| peer.register.votes()).filter(|votes| votes.accepted_ballot() > Some(ballot));
        self.has_fork |= later.filter_map(Acceptor::value).any(|later| chain & !(later.fencing_token() as Writes) != 0);
        self.has_fork |= head_of(batch).is_some_and(|head| head != chain);
        self.chosen |= chain;
    }

    fn has_one_batch_per_ballot(&self) -> bool {
        let votes = self.peers.iter().map(|peer| peer.register.votes());
        let accepted = votes.filter_map(|votes| Some((votes.accepted_ballot()?, votes.value()?.fencing_token())));
        accepted.clone().all(|one| accepted.clone().all(|other| one.0 != other.0 || one.1 == other.1))
    }
}

impl Rounds {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.plan.omitted != Some(safeguard)
    }

    fn route(&self, state: &State, id: Id) -> &Route {
        &self.routes[state.peers[id.index()].epoch]
    }

    fn owners(&self, state: &State, id: Id) -> Set {
        Set::of(self.route(state, id).owners().iter().copied())
    }

    /// Serves a request and counts the response. A vote that is not synced gets no response yet.
    fn deliver(&self, state: &mut State, from: Id, to: Id, syncs: bool) {
        let (route, sender, may_crash) = (self.route(state, from), state.peers[from.index()].clone(), state.crashable.has(to));
        let (stage, replica) = (sender.proposer.stage(), state.peer(to));
        let is_vote = matches!(stage, Stage::Preparing | Stage::Accepting);
        if is_vote && may_crash {
            let on_disk = replica.synced.take().unwrap_or_else(|| replica.register.clone());
            replica.synced = (!syncs || !self.has(Safeguard::VoteSync)).then_some(on_disk);
        }
        let (response, replica) = (replica.serve(&sender.proposer), state.peers[to.index()].clone());
        if from == to && sender.is_appending && response.is_ok() {
            self.send_tentative_reply(state, from);
        }
        let (is_voter, Peer { proposer, progress, prefix_commit, .. }) = (replica.is_voter(), state.peer(from));
        match (stage, response) {
            (_, Err(promised)) if is_vote || self.has(Safeguard::ReadBallot) => _ = proposer.on_rejected(promised),
            _ if is_vote && may_crash && !syncs => {}
            (Stage::Preparing, _) => proposer.on_promise(to.member(), replica.register.votes(), is_voter, route),
            (Stage::Accepting, _) => proposer.on_accepted(to.member(), proposer.ballot(), is_voter, route),
            (Stage::Committing, _) => {
                *prefix_commit = None;
                progress.tally.insert(to.member(), true);
                if progress.tally.is_quorum(route) || !self.has(Safeguard::CommitQuorum) {
                    self.finish_commit(state, from);
                }
            }
            (Stage::Ready | Stage::Idle, _) => {
                progress.tally.insert(to.member(), is_voter);
                progress.read |= replica.data;
                if progress.tally.is_read_quorum(route) || !self.has(Safeguard::ReadQuorum) {
                    self.finish_read(state, from);
                }
            }
        }
        let next_stage = state.peer(from).proposer.stage();
        if next_stage != stage {
            state.peer(from).progress = Progress::default();
        }
        if (stage, next_stage) == (Stage::Accepting, Stage::Committing) {
            state.choose(sender.proposer.ballot(), sender.proposer.batch());
            if sender.proposer.batch().deltas().is_empty() {
                self.finish_commit(state, from);
            } else if sender.is_appending {
                self.finish_append(state, from);
            }
        }
    }

    fn finish_commit(&self, state: &mut State, at: Id) {
        state.fetchable |= head_of(state.peers[at.index()].proposer.batch()).unwrap_or(0);
        let peer = state.peer(at);
        let ballot = peer.proposer.ballot();
        peer.committed = self.plan.settles_late.then_some(ballot);
        peer.proposer.on_committed();
        if !self.plan.settles_late {
            self.peers.iter().for_each(|id| state.peer(id).register.settle(ballot));
        }
        let peer = state.peer(at);
        let Some((original, write)) = peer.pending.take() else { return };
        match if self.has(Safeguard::History) { peer.proposer.batch().includes(original) } else { Some(original == ballot) } {
            Some(true) => state.has_false_success |= state.chosen & write == 0,
            Some(false) => state.discarded |= write,
            None => {}
        }
    }

    fn finish_read(&self, state: &mut State, at: Id) {
        let Progress { read, required, gap, .. } = std::mem::take(&mut state.peer(at).progress);
        state.has_stale_read |= required & !read != 0;
        if gap != 0 {
            self.seal(state, at);
        }
        self.evaluate(state, at, read);
    }

    fn seal(&self, state: &mut State, at: Id) {
        state.pull(at, self.owners(state, at));
        state.discarded |= std::mem::take(&mut state.gap) & !state.peer(at).data;
    }

    fn start_survey(&self, state: &mut State, at: Id) {
        state.peer(at).survey = Some((self.peers.without(at), Acceptor::NEW));
    }

    fn survey(&self, state: &mut State, at: Id, source: Id) -> Option<()> {
        let ((remaining, mut votes), remote) = (state.peer(at).survey.take()?, state.peer(source));
        remote.synced = None;
        votes.merge(remote.register.votes());
        if remote.proposer.stage() == Stage::Committing && self.has(Safeguard::TallyRestart) {
            remote.progress = Progress::default();
        }
        if self.has(Safeguard::PrefixRestart) {
            remote.prefix_commit = None;
        }
        self.ignore_earlier_process(state, source, at);
        if remaining.len() > 1 && self.has(Safeguard::FullSurvey) {
            state.peer(at).survey = Some((remaining.without(source), votes));
            return Some(());
        }
        if self.has(Safeguard::Adoption) {
            state.peer(at).register.adopt(&votes);
        }
        if state.peer(at).register.is_recovering() && self.has(Safeguard::RecoveryPull) {
            state.pull(at, self.owners(state, at));
        }
        state.peer(at).register.set_recovering(false);
        Some(())
    }

    fn learn(&self, state: &mut State, at: Id) {
        let (sources, peer) = (Set::of(self.routes[state.epoch].sources(at.member(), &BTreeSet::new())), state.peer(at));
        peer.epoch += 1;
        peer.proposer.reset();
        peer.progress = Progress::default();
        if sources != Set::EMPTY || peer.survey.is_some() {
            self.start_survey(state, at);
        }
        state.pull(at, sources);
    }

    fn apply(&self, state: &mut State, action: Action) -> Option<()> {
        match action {
            Action::Prepare(at) => {
                state.prepared |= first_unused(self.plan.prepares, at, state.prepared)?;
                let peer = state.peer(at);
                peer.proposer.prepare(&peer.register);
                peer.abandon_appends();
                self.apply(state, Action::Send(at))?;
            }
            Action::Send(at) => {
                let is_read = state.peer(at).proposer.stage() == Stage::Ready;
                let required = if is_read { state.chosen } else { 0 };
                let gap = if is_read && Set::named(self.plan.sealer).has(at) { state.gap } else { 0 };
                state.peer(at).progress = Progress { is_sent: true, required, gap, ..Progress::default() };
                self.deliver(state, at, at, false);
            }
            Action::Deliver { from, to } => self.deliver(state, from, to, true),
            Action::DeliverUnsynced { from, to } => self.deliver(state, from, to, false),
            Action::Append(at) => self.append(state, at)?,
            Action::CommitPrefix { from, to } => state.commit_prefix(from, to)?,
            Action::BeginPeek(at) => self.begin_slow_peek(state, at),
            Action::Delay(from) => (state.delayed, state.may_delay) = (Some(Arc::new(state.peer(from).proposer.clone())), false),
            Action::DeliverLate(to) => state.delayed.take().and_then(|sender| state.peer(to).serve(&sender).ok())?,
            Action::Settle { from, to } => {
                let ballot = state.peers[from.index()].committed?;
                state.peer(to).register.settle(ballot);
            }
            Action::Survey { at, source } => self.survey(state, at, source)?,
            Action::Crash(at) => {
                let peer = state.peer(at);
                let register = peer.synced.take().unwrap_or_else(|| peer.register.clone());
                *peer = Peer { register, data: peer.data, ..Peer::new(at, peer.proposer.ballot().actor, peer.epoch) };
                std::mem::take(&mut state.crashable).iter().for_each(|id| state.peer(id).synced = None);
                if let Some(sealer) = Set::named(self.plan.sealer).iter().next() {
                    state.gap = state.proposed & positions(self.plan.writes, at);
                    if !self.has(Safeguard::SealingRound) {
                        self.seal(state, sealer);
                    }
                }
            }
            Action::Wipe(at) => {
                let peer = state.peer(at);
                *peer = Peer::new(at, Actor(u64::MAX), peer.epoch);
                peer.register.set_recovering(true);
                state.wipeable = Set::EMPTY;
                // The pulls that make the replica complete precede its survey.
                state.pull(at, self.owners(state, at));
                self.start_survey(state, at);
            }
            Action::Advance => {
                state.epoch += 1;
                // In ordinary rounds, only a proposer can do harm by lagging.
                let lagging = Set::named(self.plan.prepares).or(Set::named(self.plan.writes)).or(self.plan.lagging);
                self.peers.iter().filter(|id| !lagging.has(*id)).for_each(|id| self.learn(state, id));
            }
            Action::Learn(at) => self.learn(state, at),
        }
        Some(())
    }

    /// Resets the proposers that have nothing left to do, so that equivalent states are equal.
    fn normalize(&self, state: &mut State) {
        for at in self.peers.iter() {
            let has_work = self.plan.readers.has(at) || first_unused(self.plan.writes, at, state.proposed).is_some();
            if state.peers[at.index()].proposer.stage() == Stage::Ready && !has_work {
                state.peer(at).proposer.reset();
            }
            let proposer = &state.peers[at.index()].proposer;
            let Ballot { round, actor } = proposer.ballot();
            if proposer.stage() == Stage::Idle && round > 0 && first_unused(self.plan.prepares, at, state.prepared).is_none() {
                (state.peer(at).proposer, state.peer(at).pending) = (Proposer::new(at.member(), actor), None);
            }
        }
    }

    fn describe(&self, _: &State, action: &Action, next: &State) -> String {
        self.peers.iter().fold(format!("{:30} chosen={:03b}", format!("{action:?}"), next.chosen), |line, id| {
            let Peer { epoch, proposer, data, .. } = &*next.peers[id.index()];
            format!("{line} {id:?}={epoch}/{:?}@{}/{data:03b}", proposer.stage(), proposer.ballot().round)
        })
    }

    fn invariants() -> [Property<Self>; 8] {
        [
            Property::<Self>::always("each batch builds on all that are chosen under lower ballots", |_, state| !state.has_fork),
            Property::<Self>::always("a round reads every write chosen before it began", |_, state| !state.has_stale_read),
            Property::<Self>::always("an acknowledged write is chosen", |_, state| !state.has_false_success),
            Property::<Self>::always("no retried or sealed write is chosen", |_, state| state.chosen & state.discarded == 0),
            Property::<Self>::always("a ballot has one batch", |_, state| state.has_one_batch_per_ballot()),
            Property::<Self>::always("a transaction runs once, or not at all if it is refused", Rounds::runs_once),
            Property::<Self>::always("a plain read finds every entry that a round has reported", Rounds::are_entries_fetchable),
            Property::<Self>::always("a peek covers every entry acknowledged before it began", Rounds::are_peeks_current),
        ]
    }
}

impl Model for Rounds {
    type State = State;
    type Action = Action;

    /// Future owners start as voters. That is the worst case: they recovered before there was anything to copy.
    fn init_states(&self) -> Vec<State> {
        let peers = self.peers.iter().map(|id| Arc::new(Peer::new(id, Actor(u64::from(id.0) + 1), 0))).collect();
        let (mut state, first) = (State { peers, ..State::default() }, Id(0));
        if !self.plan.is_cold {
            state.peer(first).proposer.prepare(&Register::BLANK);
            for stage in [Stage::Preparing, Stage::Accepting] {
                for to in self.peers.iter().filter(|to| stage == Stage::Preparing || !self.plan.behind.has(*to)) {
                    if state.peer(first).proposer.stage() == stage {
                        self.deliver(&mut state, first, to, true);
                    }
                }
            }
        }
        if self.plan.subject == Subject::Journal {
            self.record_first_head(&mut state, first);
        }
        vec![State { may_delay: self.plan.may_delay, crashable: self.plan.crashable, wipeable: self.plan.wipeable, ..state }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let mut may_advance = state.epoch + 1 < self.routes.len();
        for (at, peer) in self.peers.iter().zip(&state.peers) {
            let (route, owners, stage) = (self.route(state, at), self.owners(state, at), peer.proposer.stage());
            let may_prepare =
                (owners.has(at) || self.plan.any_holder_proposes) && first_unused(self.plan.prepares, at, state.prepared).is_some();
            actions.extend(may_prepare.then_some(Action::Prepare(at)));
            if peer.progress.is_sent || stage == Stage::Committing {
                let recipients = if stage == Stage::Ready { owners.without(at) } else { Set::of(route.writers()) };
                actions.extend(recipients.iter().map(|to| Action::Deliver { from: at, to }));
                actions.extend((state.may_delay && stage != Stage::Ready).then_some(Action::Delay(at)));
            } else if stage != Stage::Idle {
                actions.push(Action::Send(at));
            }
            if self.is_journal() {
                self.journal_actions(state, at, actions);
            }
            if peer.committed.is_some() {
                let unsettled = self.peers.iter().filter(|to| !state.peers[to.index()].register.unsettled().is_empty());
                actions.extend(unsettled.map(|to| Action::Settle { from: at, to }));
            }
            if let Some((remaining, _)) = peer.survey {
                let sources = remaining.iter().filter(|source| state.peers[source.index()].epoch == peer.epoch);
                actions.extend(sources.map(|source| Action::Survey { at, source }));
                may_advance &= route.sources(at.member(), &BTreeSet::new()).next().is_none();
            }
            actions.extend(state.delayed.is_some().then_some(Action::DeliverLate(at)));
            actions.extend((peer.epoch < state.epoch).then_some(Action::Learn(at)));
            may_advance &= peer.epoch == state.epoch;
        }
        actions.extend(state.crashable.iter().map(Action::Crash).chain(state.wipeable.iter().map(Action::Wipe)));
        actions.extend(may_advance.then_some(Action::Advance));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.apply(&mut next, action)?;
        self.learn_from_tentative_replies(&mut next);
        self.advance_appends(&mut next);
        self.normalize(&mut next);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.plan.omitted.is_some() {
            return vec![Property::sometimes("a violation without the safeguard", |model, state| {
                Rounds::invariants().iter().any(|invariant| !(invariant.condition)(model, state))
            })];
        }
        let coverage = [
            Property::<Self>::sometimes("every write is applied after every fault and phase of the case", |model, state| {
                (state.crashable, state.wipeable, state.may_delay, state.gap) == (Set::EMPTY, Set::EMPTY, false, 0)
                    && (state.chosen | model.plan.attempts).count_ones() as usize == model.plan.writes.len()
                    && state.peers.iter().all(|peer| peer.survey.is_none() && peer.epoch + 1 == model.routes.len())
                    && state.peers.iter().any(|peer| peer.data == state.chosen)
            }),
            Property::<Self>::sometimes("a proposer commits a batch that it found accepted", |model, state| {
                let recovers = |peer: &Arc<Peer>| peer.proposer.stage() == Stage::Committing && peer.pending.is_none();
                // A proposer that is behind loses to every replica that has accepted A's write.
                model.plan.behind != Set::EMPTY || state.peers.iter().any(recovers)
            }),
            Property::<Self>::sometimes("a proposer that prepares again discards its write", |model, state| {
                state.discarded != 0 || model.plan.is_cold || !model.plan.prepares.contains('A')
            }),
        ];
        Rounds::invariants().into_iter().chain(coverage).chain(self.journal_coverage()).collect()
    }
}
