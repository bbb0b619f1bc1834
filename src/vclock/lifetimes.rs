//! The expiries of a collection's values, kept up to date one path at a time.

use super::totals::{Multiset, count_in};
use super::version::Version;
use super::{EXPIRY_PATH, ExpiresAt, Expiries, Kind, Newest, unused_at};
use bytes::Bytes;

#[derive(Default, Debug)]
pub(crate) struct Lifetimes {
    /// The deadlines and extensions under which the values were counted.
    of_key: Vec<Version>,
    /// The effective expiries of the values.
    expiries: Multiset<ExpiresAt>,
    /// When the versions become obsolete, except for those in `of_key` and those that never do.
    obsolete: Multiset<ExpiresAt>,
    /// Versions that may affect the expiry of others at their path: terms, and values at the root.
    irregular: usize,
    /// Bounds on all values so far. A removal does not tighten them.
    newest: Newest,
    first_own_expiry: ExpiresAt,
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
                self.first_own_expiry = self.first_own_expiry.min(version.expires_at);
            }
            let obsolete_at = expiries.obsolete_at(versions, version);
            if !obsolete_at.is_never() {
                count_in(&mut self.obsolete, obsolete_at, step);
            }
        }
    }

    /// Adopts new versions at [`EXPIRY_PATH`], if one of them governs every value. Otherwise all must be counted again.
    pub fn try_change(&mut self, of_key: &[Version]) -> bool {
        let longest = of_key.iter().filter_map(Version::deadline).max_by_key(|deadline| deadline.expires_at);
        let Some(deadline) = longest.filter(|_| self.is_regular()) else { return false };
        if !deadline.governs(self.newest, self.first_own_expiry) || !deadline.governs(self.newest, ExpiresAt::NEVER) {
            return false;
        }

        let values: usize = self.expiries.values().sum();
        self.expiries = Multiset::from_iter((values > 0).then_some((deadline.expires_at, values)));
        self.obsolete = self.expiries.clone();
        self.obsolete.remove(&ExpiresAt::NEVER);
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

    /// When the first version becomes obsolete.
    pub fn first_obsolete_at(&self) -> ExpiresAt {
        if self.expiries.is_empty() && self.is_regular() && !self.of_key.is_empty() {
            return unused_at(&self.of_key);
        }

        let of_key = self.of_key.iter().map(|version| version.expires_at);
        self.obsolete.keys().take(1).copied().chain(of_key).min().unwrap_or(ExpiresAt::NEVER)
    }

    /// When the last value expires.
    pub fn hidden_at(&self) -> ExpiresAt {
        self.expiries.keys().next_back().copied().unwrap_or(ExpiresAt::EARLIEST)
    }

    /// The number of map entries, for memory accounting.
    pub fn rows(&self) -> usize {
        self.expiries.len() + self.obsolete.len() + self.of_key.len()
    }

    /// Forgets what depends on removed values.
    #[cfg(test)]
    pub fn clear_bounds(&mut self) {
        self.newest = Newest::default();
        self.first_own_expiry = ExpiresAt::NEVER;
    }
}

/// Copies that do not keep the buffers of the whole entry alive.
fn detached(of_key: &[Version]) -> Vec<Version> {
    let copy = |version: &Version| Version { path: EXPIRY_PATH.clone(), value: Bytes::copy_from_slice(&version.value), ..*version };
    of_key.iter().filter(|version| version.is_key_expiry()).map(copy).collect()
}
