//! Serial oracle for the TTLs of hash fields: a field keeps its expiry time, lasts until then, and then stays gone.
//!
//! Each field has one client, which sends one request at a time, so its state is known. Times are Unix milliseconds.

use std::ops::RangeInclusive;

/// The state of a field, as HPEXPIRETIME shows it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Lifetime {
    /// The field does not exist.
    #[default]
    Gone,
    /// The field has no TTL.
    Permanent,
    /// The field expires at this time.
    Until(u64),
}

/// The effect of a command on a field. TTLs are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// Writes the field without a TTL, as HSET does.
    Set,
    /// Writes the field with this TTL.
    SetExpiring(u64),
    /// Creates the field, or keeps its TTL, as HINCRBY does.
    Update,
    /// Gives an existing field this TTL.
    Expire(u64),
    /// Removes the TTL of an existing field.
    Persist,
    /// Deletes the field.
    Delete,
}

impl Lifetime {
    /// Checks the state in which a command has found this field. The command's clock was within `clocks`.
    pub fn check_found(self, found: Lifetime, clocks: &RangeInclusive<u64>) -> Result<(), String> {
        match (self, found) {
            (Lifetime::Until(end), Lifetime::Gone) if end <= *clocks.end() => Ok(()),
            (Lifetime::Until(end), Lifetime::Gone) => Err(format!("has expired early, by {} ms or more", end - clocks.end())),
            (Lifetime::Gone, Lifetime::Permanent | Lifetime::Until(_)) => Err(format!("is back as {found:?}")),
            _ if found != self => Err(format!("has changed from {self:?} to {found:?}")),
            (Lifetime::Until(end), _) if end < *clocks.start() => Err(format!("is {} ms past its expiry", clocks.start() - end)),
            _ => Ok(()),
        }
    }

    /// Checks the state in which a command has left this field.
    pub fn check_change(self, change: Change, left: Lifetime, clocks: &RangeInclusive<u64>) -> Result<(), String> {
        let is_right = match (change, self) {
            (Change::Delete, _) | (Change::Expire(_) | Change::Persist, Lifetime::Gone) => left == Lifetime::Gone,
            (Change::Set | Change::Persist, _) | (Change::Update, Lifetime::Gone) => left == Lifetime::Permanent,
            (Change::Update, _) => left == self,
            (Change::SetExpiring(ttl) | Change::Expire(ttl), _) => {
                matches!(left, Lifetime::Until(end) if clocks.contains(&end.saturating_sub(ttl)))
            }
        };
        if is_right { Ok(()) } else { Err(format!("has gone from {self:?} to {left:?} by {change:?}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::Lifetime::{Gone, Permanent, Until};
    use super::*;

    const CLOCKS: RangeInclusive<u64> = 100..=110;

    #[test]
    fn a_field_ends_on_time_and_for_good() {
        for (known, found) in [(Until(110), Gone), (Until(100), Until(100)), (Permanent, Permanent), (Gone, Gone)] {
            assert_eq!(known.check_found(found, &CLOCKS), Ok(()));
        }
        for (known, found, expected) in [
            (Until(111), Gone, "early"),
            (Until(99), Until(99), "past its expiry"),
            (Gone, Until(105), "is back"),
            (Until(500), Permanent, "has changed"),
            (Permanent, Gone, "has changed"),
        ] {
            let result = known.check_found(found, &CLOCKS);
            assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{expected}: {result:?}");
        }
    }

    #[test]
    fn each_change_has_one_result() {
        for (known, change, right, wrong) in [
            (Until(500), Change::Set, Permanent, Until(500)),
            (Until(500), Change::Update, Until(500), Permanent),
            (Gone, Change::SetExpiring(50), Until(160), Until(161)),
            (Gone, Change::Expire(50), Gone, Until(160)),
            (Until(500), Change::Persist, Permanent, Gone),
            (Permanent, Change::Delete, Gone, Permanent),
        ] {
            assert_eq!(known.check_change(change, right, &CLOCKS), Ok(()));
            assert!(known.check_change(change, wrong, &CLOCKS).is_err(), "{change:?}");
        }
    }
}
