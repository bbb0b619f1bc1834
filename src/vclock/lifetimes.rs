//! The expiries of a collection's values, kept up to date one path at a time. Times are Unix milliseconds, and 0 is never.

use super::totals::{Multiset, count_in};
use super::version::Version;
use super::{EXPIRY_PATH, Expiries, Kind, Newest, end_ms, unused_ms};
use bytes::Bytes;

#[derive(Default, Debug)]
pub(crate) struct Lifetimes {
    /// The deadlines and extensions under which the values were counted.
    of_key: Vec<Version>,
    /// The effective expiries of the values.
    expiries: Multiset<u64>,
    /// When the versions become obsolete, except for those in `of_key` and those that never do.
    obsolete: Multiset<u64>,
    /// Versions that may affect the expiry of others at their path: terms, and values at the root.
    irregular: usize,
    /// Bounds on all values so far. A removal does not tighten them.
    newest: Newest,
    first_own_ms: u64,
}

impl Lifetimes {
    /// `of_key` are the entry's versions at [`EXPIRY_PATH`].
    pub fn new(of_key: &[Version]) -> Lifetimes {
        Lifetimes { of_key: detached(of_key), ..Lifetimes::default() }
    }

    /// Adds or subtracts all versions of one path.
    pub fn count(&mut self, versions: &[Version], step: fn(usize, usize) -> usize) {
        let expiries = Expiries::of_part(versions, &self.of_key);
        for version in versions.iter().filter(|version| !version.is_key_expiry()) {
            if version.kind == Kind::Term || (version.path.is_root() && version.kind != Kind::EmptyMap) {
                self.irregular = step(self.irregular, 1);
            }
            if version.kind != Kind::Term {
                count_in(&mut self.expiries, expiries.of(version), step);
                self.newest = self.newest.join(Newest::of(version));
                self.first_own_ms = std::cmp::min_by_key(self.first_own_ms, version.expiry_ms, |ms| end_ms(*ms));
            }
            if let obsolete_ms @ 1.. = expiries.obsolete_ms(versions, version) {
                count_in(&mut self.obsolete, obsolete_ms, step);
            }
        }
    }

    /// Adopts new versions at [`EXPIRY_PATH`], if one of them governs every value. Otherwise all must be counted again.
    pub fn try_change(&mut self, of_key: &[Version]) -> bool {
        let longest = of_key.iter().filter_map(Version::deadline).max_by_key(|deadline| end_ms(deadline.expiry_ms));
        let Some(deadline) = longest.filter(|_| self.is_regular()) else { return false };
        if !deadline.governs(self.newest, self.first_own_ms) || !deadline.governs(self.newest, 0) {
            return false;
        }

        let values: usize = self.expiries.values().sum();
        self.expiries = Multiset::from_iter((values > 0).then_some((deadline.expiry_ms, values)));
        self.obsolete = self.expiries.clone();
        self.obsolete.remove(&0);
        self.of_key = detached(of_key);
        true
    }

    pub fn of_key(&self) -> &[Version] {
        &self.of_key
    }

    /// True if only the key's deadlines can change the expiry of a value.
    pub fn is_regular(&self) -> bool {
        self.irregular == 0
    }

    /// True if all values expire at once.
    pub fn is_uniform(&self) -> bool {
        self.expiries.len() <= 1
    }

    /// No value is newer.
    pub fn newest(&self) -> Newest {
        self.newest
    }

    /// When the first version becomes obsolete, and when the last value expires. `None` if no version ever does.
    pub fn expiry_ms(&self) -> Option<(u64, u64)> {
        if self.expiries.is_empty() && self.is_regular() && !self.of_key.is_empty() {
            return Some((unused_ms(&self.of_key), 1));
        }

        let of_key = self.of_key.iter().map(|version| version.expiry_ms).filter(|expiry_ms| *expiry_ms != 0);
        let first_ms = self.obsolete.keys().take(1).copied().chain(of_key).min()?;
        let last_ms = if self.expiries.contains_key(&0) { 0 } else { self.expiries.keys().next_back().copied().unwrap_or(1) };
        Some((first_ms, last_ms))
    }

    /// The number of map entries, for memory accounting.
    pub fn rows(&self) -> usize {
        self.expiries.len() + self.obsolete.len() + self.of_key.len()
    }

    /// Forgets what depends on removed values.
    #[cfg(test)]
    pub fn clear_bounds(&mut self) {
        self.newest = Newest::default();
        self.first_own_ms = 0;
    }
}

/// Copies that do not keep the buffers of the whole entry alive.
fn detached(of_key: &[Version]) -> Vec<Version> {
    let copy = |version: &Version| Version { path: EXPIRY_PATH.clone(), value: Bytes::copy_from_slice(&version.value), ..*version };
    of_key.iter().filter(|version| version.is_key_expiry()).map(copy).collect()
}
