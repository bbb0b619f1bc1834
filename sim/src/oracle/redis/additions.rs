//! No acknowledged increment, member or field is lost, none counts twice, and no refused one takes effect. Reads show
//! all that were acknowledged, and no two increments miss each other, which would give two clients of INCR one number.

use super::{Outcome, members};
use crate::workload::redis::expiry::KeyType;
use henge::unstable::redis::Response;

/// Increment number `n` adds this to the power of `n`, so each digit of the sum shows how often one was counted.
const BASE: u64 = 4;
/// The sum of this many fits a counter.
const ADDITIONS_MAX: usize = 30;

/// The additions to one key, which starts absent. A [`KeyType::String`] is a number.
#[derive(Debug)]
pub struct Additions {
    key_type: KeyType,
    outcomes: Vec<Outcome>,
}

impl Additions {
    /// An empty history.
    pub fn new(key_type: KeyType) -> Additions {
        Additions { key_type, outcomes: Vec::new() }
    }

    /// True if it takes no further addition.
    pub fn is_full(&self) -> bool {
        self.outcomes.len() == ADDITIONS_MAX
    }

    /// Returns the number of a new addition. Its outcome is unknown until it ends.
    pub fn begin(&mut self) -> usize {
        self.outcomes.push(Outcome::Unknown);
        self.outcomes.len() - 1
    }

    /// The amount of an addition to a number.
    pub fn amount(number: usize) -> u64 {
        BASE.pow(number as u32)
    }

    /// The Redis command for an addition.
    pub fn command(&self, key: &str, number: usize) -> String {
        match self.key_type {
            KeyType::String => format!("INCRBY {key} {}", Additions::amount(number)),
            KeyType::Hash => format!("HSET {key} {number} {number}"),
            KeyType::Set => format!("SADD {key} {number}"),
        }
    }

    /// Records an outcome. An acknowledgement is an integer.
    pub fn end(&mut self, number: usize, outcome: Outcome) {
        self.outcomes[number] = outcome;
    }

    /// Checks a read of the converged key. A lost disk may have held the only record that an amount was compacted, so it may then
    /// count twice.
    pub fn check(&self, response: &Response, may_count_twice: bool) -> Result<(), String> {
        let counts = self.counts(response).ok_or_else(|| format!("{response:?} has a part that no client added"))?;
        let count_max = if may_count_twice { u64::MAX } else { 1 };
        for (number, (outcome, count)) in self.outcomes.iter().zip(counts).enumerate() {
            let allowed = match outcome {
                Outcome::Replied(Response::Integer(_)) => 1..=count_max,
                Outcome::Replied(other) => return Err(format!("addition {number} got the reply {other:?}")),
                Outcome::Refused => 0..=0,
                Outcome::Unknown => 0..=count_max,
            };
            if !allowed.contains(&count) {
                return Err(format!("addition {number} ended as {outcome:?}, and counts {count} times in {response:?}"));
            }
        }
        Ok(())
    }

    /// The numbers of the additions that have been acknowledged.
    pub fn acknowledged(&self) -> Vec<usize> {
        (0..self.outcomes.len()).filter(|number| matches!(self.outcomes[*number], Outcome::Replied(_))).collect()
    }

    /// Checks a read that began after these additions were acknowledged.
    pub fn check_current(&self, response: &Response, acknowledged: &[usize]) -> Result<(), String> {
        let counts = self.counts(response).ok_or_else(|| format!("{response:?} has a part that no client added"))?;
        let missed = acknowledged.iter().find(|number| counts[**number] == 0);
        missed.map_or(Ok(()), |number| Err(format!("a read is stale: {response:?} lacks the acknowledged addition {number}")))
    }

    /// Checks that of any two acknowledged increments, exactly one has the other in its reply.
    pub fn check_order(&self) -> Result<(), String> {
        let sum = |number: usize| if let Outcome::Replied(Response::Integer(sum)) = self.outcomes[number] { sum as u64 } else { 0 };
        let has_seen = |number: usize, other: usize| !(sum(number) / Additions::amount(other)).is_multiple_of(BASE);

        let acknowledged = self.acknowledged();
        for (index, a) in acknowledged.iter().copied().enumerate() {
            if let Some(b) = acknowledged[..index].iter().copied().find(|b| has_seen(a, *b) == has_seen(*b, a)) {
                return Err(format!("the increments {b} and {a} have no order: they returned {} and {}", sum(b), sum(a)));
            }
        }
        Ok(())
    }

    /// How often each addition is in a value; `None` if it has anything else.
    fn counts(&self, response: &Response) -> Option<Vec<u64>> {
        let (mut shown, numbers) = (members(response)?, 0..self.outcomes.len() as u32);
        if self.key_type == KeyType::String {
            let sum: u64 = shown.get("").map_or(Some(0), |digits| digits.parse().ok())?;
            return (sum < BASE.pow(numbers.end)).then(|| numbers.map(|number| sum / BASE.pow(number) % BASE).collect());
        }
        let added = numbers.map(|number| self.key_type.member(&number.to_string(), &number.to_string()));
        let counts = added.map(|(name, value)| shown.remove(&name).map_or(Some(0), |shown| (shown == value).then_some(1)));
        counts.collect::<Option<_>>().filter(|_| shown.is_empty())
    }
}

/// Checks that a scan lists keys once and in order: all that existed throughout, and none that no client has used.
pub fn check_scan(listed: &[String], required: &[String], known: &[String]) -> Result<(), String> {
    let is_valid = listed.is_sorted_by(|a, b| a < b)
        && required.iter().all(|key| listed.contains(key))
        && listed.iter().all(|key| known.contains(key));
    if is_valid { Ok(()) } else { Err(format!("a scan listed {listed:?}, but {required:?} existed throughout")) }
}
