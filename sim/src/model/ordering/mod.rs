//! Redis writes to one key of three owners, under the advisory lock of its first owner, A. The peer's rules are restated here.
//!
//! There are no faults, and clocks are arbitrary: a timestamp may fall anywhere after those that its peer has observed. Writes,
//! grants and releases are messages. A command begins when it is granted, which is the worst case for the real-time order and
//! covers every order of the queue. A response counts at once or too late. `rounds` shows that rounds are ordered, so a transaction
//! here is a majority read and a majority write that overlap with no other round.
//!
//! `handover` checks the move of the lock server in a ring change.

mod handover;
mod protocol;
mod redis;
mod versions;

use super::{Case, Counts, Failure, Id, Scenario, Set, search};
use protocol::{Action, State};
use redis::Command;
use stateright::{Model, Property};
use versions::Leaf;

const SERVER: Id = Id(0);
const OWNERS: Set = Set(0b111);
const MAJORITIES: [Set; 3] = [Set(0b011), Set(0b101), Set(0b110)];

pub(super) fn cases() -> Vec<Case> {
    use Command::{Add, AtomicIncr, Del, Expire, Incr, Remove, Set as Put, SetEx, SetNx};
    const ALL: &[Command] = &[Put, SetEx, Del, Incr, Expire, Add(0), Add(1), Remove(0), SetNx, AtomicIncr];
    let all = &[Start::Missing, Start::String, Start::Counter, Start::Set];
    let pairs = |starts, commands| Race { starts, commands, calls: 2, peers: OWNERS, is_fifo: true, has_repair: false, flaw: None };
    let triples = |starts, commands| Race { calls: 3, ..pairs(starts, commands) };
    let flawed = |flaw, starts, commands| Race { flaw: Some(flaw), ..pairs(starts, commands) };
    let with_non_owner = |race| Race { peers: Set::named("ABCD"), ..race };
    let mut cases = vec![
        with_non_owner(pairs(all, ALL)).quick("order-pairs"),
        Race { is_fifo: false, ..with_non_owner(pairs(all, ALL)) }.quick("order-reordered"),
        Race { has_repair: true, ..pairs(all, ALL) }.quick("order-repair"),
        triples(&[Start::Counter], &[Put, Del, Incr, Expire]).quick("order-counter-triples"),
        triples(all, ALL).thorough("order-triples"),
        flawed(Flaw::SetUnlocked, &[Start::Missing], &[Put, Incr]).quick("order-no-set-lock"),
        flawed(Flaw::TransactionUnlocked, &[Start::Missing], &[Incr, SetNx]).quick("order-no-shared-lock"),
        flawed(Flaw::EarlyRelease, &[Start::String], &[Del, Expire]).quick("order-no-ack-wait"),
        flawed(Flaw::GrantWithoutClock, &[Start::Missing], &[Put]).quick("order-no-grant-clock"),
        Race { is_fifo: false, ..flawed(Flaw::ReleaseWithoutClock, &[Start::Missing], &[Put]) }.quick("order-no-release-clock"),
        flawed(Flaw::NoSecondRound, &[Start::String], &[Put, Del]).quick("order-no-second-round"),
        flawed(Flaw::NoRepair, &[Start::Counter], &[Del, Incr]).quick("order-no-repair"),
        flawed(Flaw::DigestIgnored, &[Start::Missing], &[Incr]).quick("order-no-digest"),
        flawed(Flaw::OwnDigestCounts, &[Start::Counter], &[Incr]).quick("order-no-second-owner"),
        with_non_owner(flawed(Flaw::ForwardedAnywhere, &[Start::Missing], &[Put])).quick("order-no-fixed-forward"),
    ];
    cases.extend(handover::cases());
    cases
}

/// A case with a flaw passes only if it finds a violation.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    SetUnlocked,
    TransactionUnlocked,
    /// The lock is released when the write is sent.
    EarlyRelease,
    /// Also the effect of clocks that are more than `CLOCK_AHEAD_MS_MAX` apart.
    GrantWithoutClock,
    /// Harmless while the server applies a holder's write before it handles that holder's release.
    ReleaseWithoutClock,
    NoSecondRound,
    /// The read before an increment leaves the coordinator's replica stale.
    NoRepair,
    /// The holder answers from its replica whatever the digest in the grant.
    DigestIgnored,
    /// The server takes the digest of a grant to itself for a second response.
    OwnDigestCounts,
    /// A non-owner forwards to any owner, whose clock the lock does not reach.
    ForwardedAnywhere,
}

/// The key before the first command. Any one owner has missed the versions that it did not issue.
#[derive(Clone, Copy)]
enum Start {
    Missing,
    /// With a TTL.
    String,
    /// With an amount from each owner.
    Counter,
    /// With one member and a TTL.
    Set,
}

#[derive(Clone, Copy)]
struct Race {
    starts: &'static [Start],
    /// Each call is any of these commands, at any of the `peers`.
    commands: &'static [Command],
    calls: usize,
    peers: Set,
    /// If false, a message may overtake another on its link, as it does a write that waits for the disk.
    is_fifo: bool,
    /// Whether anti-entropy, or the repair after a plain read, may copy one replica to another at any time.
    has_repair: bool,
    flaw: Option<Flaw>,
}

impl Scenario for Race {
    fn search(&self) -> Result<Counts, Failure> {
        search(*self, |_, _, action, next| format!("{action:?} {}", next.summary()))
    }
}

impl Model for Race {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut states = Vec::new();
        for start in self.starts {
            let (leaves, ttl) = match start {
                Start::Missing => (Vec::new(), 0),
                Start::String => (vec![Leaf::String(5)], 1),
                Start::Counter => (OWNERS.iter().map(|owner| Leaf::Amount(1, owner)).collect(), 0),
                Start::Set => (vec![Leaf::Member(0)], 1),
            };
            // B and C are symmetric.
            states.extend([SERVER, Id(1)].map(|stale| State::new(&leaves, ttl, stale)));
        }
        states.dedup();
        states
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.list_actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.step(&mut next, action);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.flaw.is_some() {
            return vec![Property::<Self>::sometimes("an anomaly", |_, state| !state.is_serial())];
        }
        vec![
            Property::<Self>::always("the replies, the value and the TTL are those of one order", |_, state| state.is_serial()),
            Property::<Self>::always("no sibling is hidden", |_, state| !state.has_hidden_sibling()),
            Property::<Self>::sometimes("every call has its reply", |race, state| state.is_finished(race.calls)),
            Property::<Self>::sometimes("a second round", |_, state| state.has_second_round()),
        ]
    }
}
