//! Bounded model checking of ring changes, transactions, large objects, tokens and the order of Redis writes, with `stateright`.
//!
//! `consensus` checks that the real agents agree on configurations and keep the barrier between phases. `transfer` assumes both,
//! and checks that the real phases and routes preserve data. `rounds` checks that the real registers and proposers order
//! transactions. `lock` assumes that, and adds expiry and plain writes. `object` does the same for garbage collection.
//! `tokens` checks the replication of the token table. `ordering` checks that Redis writes under the key lock are linearizable.
//! `rounds` also covers appends and peeks. `reads` assumes those, and checks that the serial port is linearizable.
//! `feed` is too large to search, so it is randomized, and runs as a directed run.
//! Members are named by letters, and sets of them by strings.

mod consensus;
pub(crate) mod feed;
mod lock;
mod object;
mod ordering;
mod reads;
mod rounds;
mod tokens;
mod transfer;

use henge::message::{ClusterId, MemberId, MemberInfo};
use henge::unstable::broken::Rule;
use henge::unstable::membership::{PROTOCOL, RingConfig};
use henge::unstable::ring::Change;
use stateright::{Checker, Expectation, HasDiscoveries, Model};
use std::fmt::{self, Debug};
use std::hash::Hash;

/// A search fails after this many transitions, which bounds its time and memory.
const TRANSITIONS_MAX: usize = 30_000_000;
const PEERS_MAX: usize = 5;

/// Each membership, consensus or token mutant, and a quick case that fails with [`Failure::Counterexample`] when it is enabled.
pub const MUTANTS: &[(Rule, &str)] = &[
    (Rule::SingleWrite, "move"),
    (Rule::SwitchSkipped, "move"),
    (Rule::FinalPullSkipped, "move-hints"),
    (Rule::RetainedOwnerIdle, "shrink"),
    (Rule::ReplicasUnswapped, "raise-n"),
    (Rule::BarrierSkipped, "barrier"),
    (Rule::ReportsEarly, "wipe-at-barrier"),
    (Rule::PromiseIgnored, "compete-unlinked"),
    (Rule::AcceptedIgnored, "compete-unlinked"),
    (Rule::AmnesiacVotes, "wipe-voter"),
    (Rule::StaleBatchAccepted, "txn-compete"),
    (Rule::CopiedVoteCounts, "txn-wipe"),
    (Rule::RecoveringVotes, "txn-wipe"),
    (Rule::RoundInOneLayout, "txn-move"),
    (Rule::BatchUnrecovered, "txn-compete"),
    (Rule::OwnVoteOptional, "txn-crash"),
    (Rule::RevokedTokenReturns, "tokens-faults"),
    (Rule::TokenSyncOneWay, "tokens-faults"),
];

/// All cases, quick and thorough.
pub fn cases() -> Vec<Case> {
    [
        consensus::cases(),
        transfer::cases(),
        rounds::cases(),
        reads::cases(),
        lock::cases(),
        object::cases(),
        tokens::cases(),
        ordering::cases(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// A model with fixed bounds.
pub struct Case {
    /// Unique among the cases.
    pub name: &'static str,
    /// True if it is fast enough for every test run.
    pub is_quick: bool,
    search: Box<dyn Fn() -> Result<Counts, Failure>>,
}

/// The size of a completed search.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// Distinct states.
    pub states: usize,
    /// Transitions, including those to known states.
    pub transitions: usize,
}

/// Why a case failed.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The violated property, and each step that leads there with the resulting state.
    Counterexample(&'static str, Vec<String>),
    /// A situation that the case is meant to cover never arises.
    Vacuous(&'static str),
    /// The search was cut short.
    TooLarge,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Counterexample(property, steps) => write!(f, "violated: {property}\n  {}", steps.join("\n  ")),
            Failure::Vacuous(property) => write!(f, "never reached: {property}"),
            Failure::TooLarge => write!(f, "more than {TRANSITIONS_MAX} transitions: tighten the bounds of the case"),
        }
    }
}

impl Case {
    /// Visits every state within the case's bounds, on one thread. A case that omits a rule ends at the violation that it expects.
    ///
    /// # Errors
    /// If a property does not hold, or the search is incomplete.
    pub fn run(&self) -> Result<Counts, Failure> {
        (self.search)()
    }
}

/// The parameters of a case. The model is built only when the case runs, so that it reflects the mutant enabled then.
trait Scenario: Sized + 'static {
    fn search(&self) -> Result<Counts, Failure>;

    fn quick(self, name: &'static str) -> Case {
        Case { name, is_quick: true, search: Box::new(move || self.search()) }
    }

    fn thorough(self, name: &'static str) -> Case {
        Case { is_quick: false, ..self.quick(name) }
    }
}

/// Searches breadth first, for short counterexamples. `describe` takes a state, an action and the next state.
fn search<M>(model: M, describe: fn(&M, &M::State, &M::Action, &M::State) -> String) -> Result<Counts, Failure>
where
    M: Model<State: Clone + PartialEq + Hash + Send + Sync, Action: Clone + PartialEq> + Send + Sync + 'static,
{
    let has_invariants = model.properties().iter().any(|property| matches!(property.expectation, Expectation::Always));
    let end = if has_invariants { HasDiscoveries::AnyFailures } else { HasDiscoveries::All };
    let checker = model.checker().finish_when(end).target_state_count(TRANSITIONS_MAX).spawn_bfs().join();
    let (model, mut discoveries, mut unreached) = (checker.model(), checker.discoveries(), None);
    for property in model.properties() {
        match (property.expectation, discoveries.remove(property.name)) {
            (Expectation::Always, Some(path)) => {
                let path = path.into_vec();
                let steps = path.windows(2).filter_map(|pair| Some(describe(model, &pair[0].0, pair[0].1.as_ref()?, &pair[1].0)));
                return Err(Failure::Counterexample(property.name, steps.collect()));
            }
            (Expectation::Sometimes, None) => unreached = Some(Failure::Vacuous(property.name)),
            _ => {}
        }
    }
    if checker.state_count() >= TRANSITIONS_MAX {
        return Err(Failure::TooLarge);
    }
    unreached.map_or(Ok(Counts { states: checker.unique_state_count(), transitions: checker.state_count() }), Err)
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Id(u8);

impl Id {
    fn of(member: MemberId) -> Id {
        Id(member.0 as u8)
    }

    fn member(self) -> MemberId {
        MemberId(self.0.into())
    }

    fn index(self) -> usize {
        self.0.into()
    }
}

impl Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", char::from(b'A' + self.0))
    }
}

/// A set of members, as a bit mask.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Set(u8);

impl Set {
    const EMPTY: Set = Set(0);

    fn named(letters: &str) -> Set {
        letters.bytes().map(|letter| Id(letter - b'A')).fold(Set::EMPTY, Set::with)
    }

    fn of(members: impl IntoIterator<Item = MemberId>) -> Set {
        members.into_iter().map(Id::of).fold(Set::EMPTY, Set::with)
    }

    fn has(self, id: Id) -> bool {
        self.0 & (1 << id.0) != 0
    }

    fn with(self, id: Id) -> Set {
        Set(self.0 | (1 << id.0))
    }

    fn without(self, id: Id) -> Set {
        Set(self.0 & !(1 << id.0))
    }

    fn and(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }

    fn or(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    fn covers(self, other: Set) -> bool {
        self.and(other) == other
    }

    fn len(self) -> u32 {
        self.0.count_ones()
    }

    fn has_majority_of(self, other: Set) -> bool {
        self.and(other).len() > other.len() / 2
    }

    fn iter(self) -> impl Iterator<Item = Id> {
        (0..PEERS_MAX as u8).map(Id).filter(move |id| self.has(*id))
    }
}

impl Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|id| id.fmt(f))
    }
}

/// The strings are empty, so that cloning a member does not allocate.
fn layout(letters: &str) -> Vec<MemberInfo> {
    let founder = |member| MemberInfo { member, name: String::new(), address: String::new(), zone: String::new(), weight: 1 };
    Set::named(letters).iter().map(Id::member).map(founder).collect()
}

fn initial(letters: &str) -> RingConfig {
    let cluster = ClusterId::with_protocol(1, PROTOCOL);
    let founders = layout(letters);
    RingConfig::initial(&Change::Formed { cluster, secret: [0; 16], partitions: 1, replicas: 3, placement_rule: 1, founders })
}

/// The epoch, phase and participants.
fn summary(config: &RingConfig) -> String {
    format!("{}/{}/{:?}", config.epoch, config.phase().map_or("stable", |phase| phase.name()), Set::of(config.participants()))
}
