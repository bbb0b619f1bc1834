//! The dotted versions of one key: how a write is prepared, which dots a replica reports, and what a read shows.

use super::Id;
use super::redis::{Key, Ttl, Value};

/// A set of dots, as a bit mask. A dot is an index into [`Versions`].
pub(super) type Dots = u16;
/// A hybrid timestamp. Only its order matters.
pub(super) type Time = u8;

/// Three versions at the start, and three commands that each rewrite two members.
const VERSIONS_MAX: usize = 9;

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) struct Entry {
    seen: Dots,
    superseded: Dots,
}

impl Entry {
    pub fn new(written: Dots, superseded: Dots) -> Entry {
        Entry { seen: written | superseded, superseded }
    }

    pub fn live(self) -> Dots {
        self.seen & !self.superseded
    }

    pub fn merged(self, other: Entry) -> Entry {
        Entry { seen: self.seen | other.seen, superseded: self.superseded | other.superseded }
    }
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
pub(super) enum Leaf {
    String(u8),
    /// A counter's amount, and the owner that issued it.
    Amount(u8, Id),
    /// A counter's TTL.
    Term,
    Member(u8),
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
pub(super) struct Version {
    pub leaf: Leaf,
    pub time: Time,
    pub ttl: Ttl,
}

/// The versions that a write without a context replaces, and that replicas therefore report.
#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) enum Scope {
    #[default]
    Nothing,
    Whole,
    /// One member, and any value that is not a set.
    Member(u8),
}

impl Scope {
    fn contains(self, leaf: Leaf) -> bool {
        match (self, leaf) {
            (Scope::Nothing, _) => false,
            (Scope::Member(written), Leaf::Member(member)) => member == written,
            _ => true,
        }
    }
}

/// A prepared write.
#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
pub(super) struct Plan {
    pub entry: Entry,
    pub scope: Scope,
}

/// Every version issued so far.
#[derive(Clone, Copy, PartialEq, Hash, Default)]
pub(super) struct Versions([Option<Version>; VERSIONS_MAX]);

impl Versions {
    pub fn issue(&mut self, version: Version) -> Dots {
        let index = self.0.iter().position(Option::is_none).expect("the bounds of a case leave a dot");
        self.0[index] = Some(version);
        1 << index
    }

    pub fn of(&self, dots: Dots) -> impl Iterator<Item = (Dots, Version)> {
        let issued = self.0.iter().enumerate().map_while(|(index, version)| Some((1 << index, (*version)?)));
        issued.filter(move |(dot, _)| dots & dot != 0)
    }

    pub fn select(&self, dots: Dots, keep: impl Fn(Version) -> bool) -> Dots {
        self.of(dots).filter(|(_, version)| keep(*version)).map(|(dot, _)| dot).sum()
    }

    pub fn newest(&self, dots: Dots) -> Time {
        self.of(dots).map(|(_, version)| version.time).max().unwrap_or(0)
    }

    /// The key under last-writer-wins, and the dots that it hides.
    pub fn render(&self, live: Dots) -> (Key, Dots) {
        let values = self.select(live, |version| version.leaf != Leaf::Term);
        let Some((dot, winner)) = self.of(values).max_by_key(|(_, version)| version.time) else { return (Key::default(), live) };
        let (mut total, mut shown) = (0, 0);
        for (other, version) in self.of(values) {
            match (winner.leaf, version.leaf) {
                (Leaf::Amount(..), Leaf::Amount(amount, _)) => (total, shown) = (total + amount, shown | other),
                (Leaf::Member(_), Leaf::Member(member)) if total & 1 << member == 0 => {
                    (total, shown) = (total | 1 << member, shown | other);
                }
                _ => {}
            }
        }
        let (value, shown, ttl) = match winner.leaf {
            Leaf::String(number) => (Value::Number(number), dot, winner.ttl),
            Leaf::Member(_) => {
                // A member with another TTL than the key's would expire too early or too late.
                (Value::Members(total), self.select(shown, |version| version.ttl == winner.ttl), winner.ttl)
            }
            _ => {
                let (term, ttl) = self.of(live & !values).map(|(dot, term)| (dot, term.ttl)).next().unwrap_or_default();
                (Value::Number(total), shown | term, ttl)
            }
        };
        (Key { value, ttl }, live & !shown)
    }

    /// A put or, without a version, a delete. It supersedes all that the coordinator has seen.
    pub fn replace(&mut self, view: Entry, version: Option<Version>) -> Plan {
        Plan { entry: Entry::new(version.map_or(0, |version| self.issue(version)), view.seen), scope: Scope::Whole }
    }

    /// Adds a member or, without a version, removes it.
    pub fn patch(&mut self, view: Entry, member: u8, version: Option<Version>) -> Plan {
        let scope = Scope::Member(member);
        let superseded = self.select(view.live(), |version| scope.contains(version.leaf));
        Plan { entry: Entry::new(version.map_or(0, |version| self.issue(version)), superseded), scope }
    }

    /// Adds 1, and compacts the coordinator's own amounts.
    pub fn increment(&mut self, view: Entry, coordinator: Id, time: Time) -> Plan {
        let (mut sum, mut own) = (1, 0);
        for (dot, version) in self.of(view.live()) {
            if let Leaf::Amount(amount, actor) = version.leaf
                && actor == coordinator
            {
                (sum, own) = (sum + amount, own | dot);
            }
        }
        let dot = self.issue(Version { leaf: Leaf::Amount(sum, coordinator), time, ttl: 0 });
        Plan { entry: Entry::new(dot, own), scope: Scope::Nothing }
    }

    /// Rewrites the versions with new dots and their original timestamps. Amounts keep their dots, and get a TTL version.
    pub fn expire(&mut self, view: Entry, ttl: Ttl, time: Time) -> Plan {
        let amounts = self.select(view.live(), |version| matches!(version.leaf, Leaf::Amount(..)));
        let (before, superseded) = (*self, view.live() & !amounts);
        let mut written = if amounts == 0 { 0 } else { self.issue(Version { leaf: Leaf::Term, time, ttl }) };
        for (_, version) in before.of(superseded).filter(|(_, version)| version.leaf != Leaf::Term) {
            written |= self.issue(Version { ttl, ..version });
        }
        Plan { entry: Entry::new(written, superseded), scope: Scope::Nothing }
    }

    /// The dots that a replica reports once it has applied the plan: those in scope that are older, or all of them for a delete.
    pub fn report(&self, plan: Plan, replica: Entry) -> Dots {
        let written = plan.entry.live();
        if written & !replica.live() != 0 {
            return 0;
        }
        let before = if written == 0 { Time::MAX } else { self.newest(written) };
        self.select(replica.live() & !written, |version| plan.scope.contains(version.leaf) && version.time < before)
    }
}
