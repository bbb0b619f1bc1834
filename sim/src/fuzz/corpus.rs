//! The corpus: seed inputs, and inputs that produced a new outcome.

use super::Outcome;
use super::probe::outcome_class;
use crate::rng::SimRng;
use std::collections::BTreeSet;

/// Capacity of the accepted and rejected pools, each. When one is full, a new input replaces a random non-seed.
const POOL_SIZE_MAX: usize = 512;
/// Bounds memory for a target whose outcome classes depend on the input bytes.
const OUTCOMES_MAX: usize = 1 << 16;
/// Fraction of inputs derived from accepted ones. Mutations of a rejected input mostly fail for the same reason.
const FROM_ACCEPTED: f64 = 0.75;

pub(super) struct Corpus {
    /// The seeds, followed by accepted inputs.
    accepted: Vec<Vec<u8>>,
    rejected: Vec<Vec<u8>>,
    seeds: usize,
    /// Combinations seen so far of (outcome class, size bucket, memory bucket).
    features: BTreeSet<(u64, u32, u32)>,
    pub(super) outcomes: BTreeSet<u64>,
}

impl Corpus {
    /// Panics if `seeds` is empty.
    pub(super) fn new(seeds: Vec<Vec<u8>>) -> Corpus {
        assert!(!seeds.is_empty(), "a target needs seed inputs");
        let (features, outcomes) = (BTreeSet::new(), BTreeSet::new());
        Corpus { seeds: seeds.len(), accepted: seeds, rejected: Vec::new(), features, outcomes }
    }

    pub(super) fn pick(&self, rng: &mut SimRng) -> &[u8] {
        let pool = if self.rejected.is_empty() || rng.chance(FROM_ACCEPTED) { &self.accepted } else { &self.rejected };
        rng.pick::<Vec<u8>>(pool)
    }

    pub(super) fn len(&self) -> usize {
        self.accepted.len() + self.rejected.len()
    }

    /// Keeps an input if its outcome is new.
    pub(super) fn add_if_new(&mut self, input: Vec<u8>, outcome: Outcome, memory: u64, rng: &mut SimRng) {
        let (class, pool, first) = match outcome {
            Outcome::Accepted(class) => (class, &mut self.accepted, self.seeds),
            Outcome::Rejected(class) => (outcome_class("refused", &[]) ^ class, &mut self.rejected, 0),
        };
        if self.outcomes.len() < OUTCOMES_MAX {
            self.outcomes.insert(class);
        }
        let feature = (class, input.len().checked_ilog2().unwrap_or(0) / 2, memory.checked_ilog2().unwrap_or(0));
        if self.features.len() >= OUTCOMES_MAX || !self.features.insert(feature) {
            return;
        }
        if pool.len() < first + POOL_SIZE_MAX {
            pool.push(input);
        } else {
            let at = first + rng.below(POOL_SIZE_MAX as u64) as usize;
            pool[at] = input;
        }
    }
}

/// Encodes bytes as hex.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hex, skipping other characters.
pub fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|c| c.to_digit(16)).map(|digit| digit as u8).collect();
    digits.as_chunks::<2>().0.iter().map(|[high, low]| high << 4 | low).collect()
}
