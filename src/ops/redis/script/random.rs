//! The generator behind `math.random`. Lua's own has one state for the whole process.

use std::cell::Cell;

/// POSIX's `lrand48`, so that a seed gives the same numbers as in Redis.
#[derive(Clone, Default)]
pub(super) struct Random(Cell<u64>);

impl Random {
    /// Seeds a generator with a number from 0 to 1.
    pub fn from_fraction(fraction: f64) -> Random {
        let random = Random::default();
        random.seed((fraction * f64::from(u32::MAX)) as u32);
        random
    }

    pub fn seed(&self, seed: u32) {
        self.0.set((u64::from(seed) << 16) | 0x330e);
    }

    /// At least 0, and less than 1.
    pub fn fraction(&self) -> f64 {
        const RANGE: u64 = i32::MAX as u64;

        self.0.update(|state| state.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48));
        ((self.0.get() >> 17) % RANGE) as f64 / RANGE as f64
    }
}
