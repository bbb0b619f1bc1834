//! Expiry oracle: no peer returns a value that has expired on its clock, and all peers purge it after a delay.
//!
//! [`History::record_expiry`] checks that all copies have the same expiry time.

use super::Violation;
use crate::history::{History, KeyId, Values};
use henge::vclock::{Entry, Kind, Version};

/// Checks the values in a response sent when the peer's clock read `wall_ms` (Unix milliseconds).
pub fn check_response(history: &History, (peer, wall_ms): (&str, u64), key: KeyId, values: &Values) -> Vec<Violation> {
    let check = |value| {
        let (write, path) = history.write_of(value)?;
        let (is_expired, at_ms) = (write.expiry.is_known && write.may_have_expired(wall_ms), write.expiry.at_ms);
        let what = || format!("{peer} returned {value} of key {} path `{path}` at {wall_ms} ms, expired at {at_ms} ms", key.0);
        is_expired.then(|| Violation::new("expiry", what()))
    };
    values.iter().filter_map(|value| check(*value)).collect()
}

/// Checks that an owner's entry has no version that expired at or before `due_ms` (Unix milliseconds). A plain value
/// stays as long as an older sibling, which it hides from last-writer-wins reads.
pub fn check_purged(peer: &str, key: KeyId, entry: &Entry, due_ms: u64) -> Vec<Violation> {
    let is_due = |version: &Version| (1..=due_ms).contains(&version.expiry_ms);
    let plain = || entry.versions().iter().filter(|version| version.path.is_root() && version.kind != Kind::EmptyMap);
    let hides_sibling = |version: &Version| {
        version.path.is_root()
            && version.kind != Kind::Typed
            && plain().any(|other| (other.time, other.dot) < (version.time, version.dot) && !is_due(other))
    };

    let kept = entry.versions().iter().filter(|version| is_due(version) && !hides_sibling(version));
    let what = |version: &Version| {
        let since = (due_ms - version.expiry_ms) / 1_000;
        format!("{peer} keeps {} of key {}, due for purging {since} s ago", version.dot, key.0)
    };
    kept.map(|version| Violation::new("expiry", what(version))).collect()
}
