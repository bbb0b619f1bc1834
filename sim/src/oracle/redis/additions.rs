//! No acknowledged INCRBY, SADD or HSET is lost, none counts twice, and no refused one takes effect.

use super::{Outcome, members};
use crate::workload::redis::expiry::KeyType;
use henge::unstable::redis::Response;

/// Increment number `n` adds this to the power of `n`, so each digit of the sum shows how often one was counted.
const BASE: u64 = 4;
/// The sum of this many fits a counter.
const ADDITIONS_MAX: usize = 30;

/// The additions to one key, which starts absent. A [`KeyType::String`] is a counter.
#[derive(Debug)]
pub struct Additions {
    /// The key.
    pub key: String,
    /// Its type.
    pub key_type: KeyType,
    outcomes: Vec<Outcome>,
}

impl Additions {
    /// An empty history.
    pub fn new(key: String, key_type: KeyType) -> Additions {
        Additions { key, key_type, outcomes: Vec::new() }
    }

    /// True if it takes no further addition.
    pub fn is_full(&self) -> bool {
        self.outcomes.len() == ADDITIONS_MAX
    }

    /// Returns the number and the command of a new addition. Its outcome is unknown until it ends.
    pub fn begin(&mut self) -> (usize, String) {
        let (number, key) = (self.outcomes.len(), &self.key);
        self.outcomes.push(Outcome::Unknown);
        let command = match self.key_type {
            KeyType::String => format!("INCRBY {key} {}", BASE.pow(number as u32)),
            KeyType::Hash => format!("HSET {key} {number} {number}"),
            KeyType::Set => format!("SADD {key} {number}"),
        };
        (number, command)
    }

    /// Records a reply.
    pub fn end(&mut self, number: usize, response: Response) {
        self.outcomes[number] = response.into();
    }

    /// Checks a read of the converged key. A lost disk may have held the only record that an amount was compacted, so it may then
    /// count twice.
    pub fn check(&self, response: &Response, is_disk_lost: bool) -> Result<(), String> {
        let counts = self.counts(response).ok_or_else(|| format!("{response:?} has a part that no client added"))?;
        let count_max = if is_disk_lost { u64::MAX } else { 1 };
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
