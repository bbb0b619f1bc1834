//! A document whose expiry is renewed lasts as a whole, and ends as a whole.

use std::collections::BTreeSet;

/// The field with which a session is created.
pub const USER: &str = "user";
const RENEWALS_MAX: usize = 6;

/// How a renewal has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// It was acknowledged.
    Applied,
    /// It found no key.
    Missing,
    /// It failed, and must never take effect.
    Refused,
    /// It may take effect at any later time, at most once.
    Unknown,
}

/// The history of a key that was created with a short TTL.
#[derive(Debug)]
pub struct Session {
    /// True if its renewals outlast the run. Otherwise they have short TTLs too.
    pub is_lasting: bool,
    renewals: Vec<Renewal>,
}

#[derive(Debug)]
struct Renewal {
    ending: Ending,
    /// True if another had been acknowledged when it began.
    follows_applied: bool,
}

impl Session {
    /// A history without renewals.
    pub fn new(is_lasting: bool) -> Session {
        Session { is_lasting, renewals: Vec::new() }
    }

    /// True if it takes no further renewal.
    pub fn is_full(&self) -> bool {
        self.renewals.len() == RENEWALS_MAX
    }

    /// Returns the number of a new renewal. Its outcome is unknown until it ends.
    pub fn begin(&mut self) -> usize {
        self.renewals.push(Renewal { ending: Ending::Unknown, follows_applied: self.has(Ending::Applied) });
        self.renewals.len() - 1
    }

    /// The field that a renewal adds, if any.
    pub fn field(number: usize) -> Option<String> {
        (number % 3 != 2).then(|| number.to_string())
    }

    /// Records an outcome.
    pub fn end(&mut self, number: usize, ending: Ending) {
        self.renewals[number].ending = ending;
    }

    /// Checks the fields of the converged key, once every short TTL has ended on every clock.
    pub fn check(&self, fields: &BTreeSet<String>) -> Result<(), String> {
        let fail = |what: &str| Err(format!("{what}: it has the fields {fields:?} after {:?}", self.renewals));
        if !self.is_lasting || !(self.has(Ending::Applied) || self.has(Ending::Unknown)) {
            return if fields.is_empty() { Ok(()) } else { fail("a session has outlived its TTL") };
        }
        if fields.is_empty() && !self.has(Ending::Applied) {
            return Ok(());
        }

        if !fields.contains(USER) {
            return fail("a renewed session has lost its user");
        }
        for (number, renewal) in self.renewals.iter().enumerate() {
            let has_field = Session::field(number).map(|name| fields.contains(&name));
            match (renewal.ending, has_field) {
                (Ending::Missing, _) if renewal.follows_applied => return fail("a renewed session was not found"),
                (Ending::Applied, Some(false)) => return fail("the field of a renewal is lost"),
                (Ending::Missing | Ending::Refused, Some(true)) => return fail("a failed renewal has taken effect"),
                _ => {}
            }
        }
        Ok(())
    }

    fn has(&self, ending: Ending) -> bool {
        self.renewals.iter().any(|renewal| renewal.ending == ending)
    }
}
