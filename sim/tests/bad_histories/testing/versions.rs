//! Helpers that build versions and record them as observed in messages.

use super::Fixture;
use bytes::Bytes;
use henge::unstable::vclock::{Actor, Dot, Entry, ExpiresAt, Kind, Path, Timestamp, Version};
use sim::history::{KeyId, ValueId};
use sim::oracle::dots;

/// A dot of actor 1.
pub fn dot(counter: u64) -> Dot {
    Dot { actor: Actor(1), counter }
}

/// A version that holds this text.
pub fn version(counter: u64, path: &str, text: &str) -> Version {
    Version {
        dot: dot(counter),
        path: Path::parse(path).expect("a path"),
        kind: Kind::Scalar,
        value: Bytes::copy_from_slice(text.as_bytes()),
        time: Timestamp(0),
        expires_at: ExpiresAt::NEVER,
        life: Default::default(),
        whole: Default::default(),
    }
}

/// An entry with these live and superseded dots. Dot n carries value n.
pub fn entry(live: &[u64], gone: &[u64]) -> Entry {
    let live = live.iter().map(|counter| version(*counter, "", &format!("v{counter}")));
    Entry::new(live.collect::<Vec<_>>(), gone.iter().map(|counter| dot(*counter)).collect())
}

impl Fixture {
    /// A message carries this version of key 0 in partition 0.
    pub fn observe(&mut self, version: &Version) {
        self.observe_in(0, version);
    }

    /// A message carries this version of key 0 in `partition`.
    pub fn observe_in(&mut self, partition: u16, version: &Version) {
        self.violations.extend(self.dots.record_version(&self.history, partition, KeyId(0), version).err());
    }

    /// A response for key 0 returns the values `shown` and the dots `listed`.
    pub fn check_response(&mut self, shown: &[u64], listed: &[u64], hides: bool) {
        let dots: Vec<Dot> = listed.iter().map(|counter| dot(*counter)).collect();
        let named = self.dots.values(0, &dots);
        self.violations.extend(dots::check_response(KeyId(0), &super::ids(shown), &named, hides));
    }

    /// A version of `value` is observed with this expiry time.
    pub fn expires(&mut self, value: u64, at_ms: u64) {
        let found = self.history.record_expiry(ValueId(value), at_ms).err();
        self.violations.extend(found.map(|what| sim::oracle::Violation::new("expiry", what)));
    }
}
