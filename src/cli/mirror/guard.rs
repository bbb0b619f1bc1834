//! Keeps a source that has lost its data from emptying its standby. Such a loss shows only in a listing, as keys that it lacks.

use crate::cli::Exit;
use std::cell::Cell;

/// Listings may delete over half of the target's keys only if it has fewer than this.
const GUARDED_KEYS_MIN: usize = 100;

#[derive(Default)]
pub(super) struct DeleteGuard {
    is_off: bool,
    /// The sum of the listings since the mirror was last current.
    total: Cell<Listed>,
    /// The end of the last of those, in Unix milliseconds.
    listed_ms: Cell<u64>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Listed {
    /// The keys that the target has, and those among them that the source lacks.
    pub keys: usize,
    pub extra_keys: usize,
}

impl DeleteGuard {
    pub fn new(is_off: bool) -> DeleteGuard {
        DeleteGuard { is_off, ..DeleteGuard::default() }
    }

    /// Fails if a listing would delete too much, alone or with those before it.
    pub fn admit(&self, listed: Listed, now_ms: u64) -> Result<(), Exit> {
        self.total.update(|total| Listed { keys: total.keys + listed.keys, extra_keys: total.extra_keys + listed.extra_keys });
        self.listed_ms.set(now_ms);

        let is_too_much = |listed: &Listed| !self.is_off && listed.keys >= GUARDED_KEYS_MIN && 2 * listed.extra_keys > listed.keys;
        let Some(Listed { keys, extra_keys }) = [listed, self.total.get()].into_iter().find(is_too_much) else { return Ok(()) };
        let advice = "it may have lost data; if those keys should go, run the mirror once with --overwrite";
        Err(Exit::new(Exit::REFUSED, format!("the source lacks {extra_keys} of {keys} keys that the target has; {advice}")))
    }

    /// Takes the time up to which the target has every write.
    pub fn on_progress(&self, as_of_ms: u64) {
        if as_of_ms > self.listed_ms.get() {
            self.total.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_listings_count_together_and_earlier_ones_excuse_none() {
        let guard = DeleteGuard::new(false);
        assert!(guard.admit(Listed { keys: 1_000, extra_keys: 0 }, 1).is_ok());
        guard.on_progress(2);
        assert!(guard.admit(Listed { keys: 60, extra_keys: 60 }, 3).is_ok());
        guard.on_progress(3);
        assert!(guard.admit(Listed { keys: 60, extra_keys: 60 }, 4).is_err());
    }
}
