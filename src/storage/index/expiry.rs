//! Per-key expiry times, kept in memory outside the trie slots.

use crate::vclock::{Entry, Kind, Version};

/// The expiry times of a key, in Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// When its first version expires.
    pub first_ms: u64,
    /// When its last version, and thus the key, expires; 0 if some version never does.
    pub hidden_ms: u64,
}

impl Expiry {
    /// The expiry times of an entry's live versions; `None` if none expires.
    #[must_use]
    pub fn from_entry(entry: &Entry) -> Option<Expiry> {
        let first_ms = entry.versions().iter().map(|version| version.expiry_ms).filter(|expiry_ms| *expiry_ms != 0).min()?;
        // A counter TTL version (`Kind::Term`) alone does not keep the key visible.
        let times = || entry.versions().iter().filter(|version| version.kind != Kind::Term).map(|version| entry.expiry_of(version));
        let hidden_ms = if times().any(|expiry_ms| expiry_ms == 0) { 0 } else { times().max().unwrap_or(1) };
        Some(Expiry { first_ms, hidden_ms })
    }

    /// The expiry times of a single version; `None` if `expiry_ms` is 0.
    #[must_use]
    pub fn from_plain(expiry_ms: u64) -> Option<Expiry> {
        (expiry_ms != 0).then_some(Expiry { first_ms: expiry_ms, hidden_ms: expiry_ms })
    }
}

/// True if a live version has expired at `wall_ms`. Reads hide it immediately; replicas drop it later.
#[must_use]
pub fn has_expired(entry: &Entry, version: &Version, wall_ms: u64) -> bool {
    let expiry_ms = entry.expiry_of(version);
    expiry_ms != 0 && expiry_ms <= wall_ms
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Dot, DotSet, Kind, Path, Timestamp};
    use bytes::Bytes;

    fn expiry(times: &[u64]) -> Option<Expiry> {
        let version = |(n, expiry_ms): (usize, &u64)| Version {
            dot: Dot { actor: Actor(1), counter: n as u64 + 1 },
            path: Path::parse(&format!("p{n}")).expect("a path"),
            kind: Kind::Scalar,
            value: Bytes::from_static(b"1"),
            time: Timestamp::default(),
            expiry_ms: *expiry_ms,
        };
        Expiry::from_entry(&Entry::new(times.iter().enumerate().map(version).collect::<Vec<_>>(), DotSet::new()))
    }

    #[test]
    fn expiry_tracks_the_earliest_and_latest_version() {
        assert_eq!(expiry(&[]), None);
        assert_eq!(expiry(&[0, 0]), None);
        assert_eq!(expiry(&[7, 5]), Some(Expiry { first_ms: 5, hidden_ms: 7 }));
        assert_eq!(expiry(&[7, 0, 5]), Some(Expiry { first_ms: 5, hidden_ms: 0 }));
        assert_eq!(Expiry::from_plain(0), None);
        assert_eq!(Expiry::from_plain(9), Some(Expiry { first_ms: 9, hidden_ms: 9 }));
    }
}
