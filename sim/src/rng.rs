//! Seeded RNG with one stream per concern, so that disabling one kind of fault does not perturb the others.

use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};

/// One RNG stream.
#[derive(Debug)]
pub struct SimRng(ChaCha8Rng);

impl SimRng {
    /// Stream number `stream` of `seed`.
    pub fn new(seed: u64, stream: u64) -> SimRng {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream);
        SimRng(rng)
    }

    /// A uniform `u64`.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`; 0 if the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // The modulo bias is negligible for a simulation.
        if bound == 0 { 0 } else { self.0.next_u64() % bound }
    }

    /// A uniform number in `low..=high`. Requires `low <= high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "low must not exceed high");
        low + self.below((high - low).saturating_add(1))
    }

    /// A log-uniform number in `low..=high`. Requires `1 <= low <= high`.
    pub fn log_uniform(&mut self, low: u64, high: u64) -> u64 {
        let exponent = self.unit() * (high as f64 / low as f64).ln();
        ((low as f64 * exponent.exp()) as u64).clamp(low, high)
    }

    /// A uniform number in `0.0..1.0`.
    pub fn unit(&mut self) -> f64 {
        (self.0.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// True with this probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }

    /// A value with this probability. It is drawn in either case, so that later draws do not depend on the outcome.
    pub fn sometimes<T>(&mut self, probability: f64, draw: impl FnOnce(&mut SimRng) -> T) -> Option<T> {
        let value = draw(self);
        self.chance(probability).then_some(value)
    }

    /// A random element. Panics if `from` is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        assert!(!from.is_empty(), "cannot pick from an empty slice");
        &from[self.below(from.len() as u64) as usize]
    }

    /// An index chosen with probability proportional to its weight. Panics if all weights are zero.
    pub fn weighted(&mut self, weights: &[u32]) -> usize {
        let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        assert!(total > 0, "all weights are zero");
        let mut left = self.below(total);
        for (at, weight) in weights.iter().enumerate() {
            match left.checked_sub(u64::from(*weight)) {
                Some(rest) => left = rest,
                None => return at,
            }
        }
        unreachable!("the draw is below the total")
    }

    /// Shuffles `items` in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            items.swap(at, self.below(at as u64 + 1) as usize);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_distinct_and_reproducible() {
        let draw = |stream| (0..4).map(|_| SimRng::new(7, stream).next_u64()).collect::<Vec<_>>();
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1)[0], draw(2)[0]);
    }

    #[test]
    fn draws_keep_to_their_bounds() {
        let mut rng = SimRng::new(1, 1);
        for _ in 0..1_000 {
            assert!((3..=5).contains(&rng.between(3, 5)) && (10..=1_000).contains(&rng.log_uniform(10, 1_000)));
            assert!(rng.weighted(&[0, 2, 0, 1]) % 2 == 1);
        }
    }
}
