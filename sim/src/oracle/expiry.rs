//! Expiry oracle: no peer returns a value that has expired on its clock, and all peers purge it after a delay.
//!
//! [`History::record_expiry`] checks that all copies have the same expiry time.

use super::{Violation, explained};
use crate::history::{History, KeyId, Outcome, Values, Write};
use crate::plan::EPOCH_MS;
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::vclock::{Entry, Kind, Version};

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
    let is_due = |version: &Version| (1..=due_ms).contains(&version.expires_at.to_stored());
    let plain = || entry.live().iter().filter(|version| version.path.is_root() && version.kind != Kind::EmptyMap);
    let hides_sibling = |version: &Version| {
        version.path.is_root()
            && version.kind != Kind::Typed
            && plain().any(|other| (other.time, other.dot) < (version.time, version.dot) && !is_due(other))
    };

    let kept = entry.live().iter().filter(|version| is_due(version) && !hides_sibling(version));
    let what = |version: &Version| {
        let since = (due_ms - version.expires_at.to_stored()) / 1_000;
        format!("{peer} keeps {} of key {}, due for purging {since} s ago", version.dot, key.0)
    };
    kept.map(|version| Violation::new("expiry", what(version))).collect()
}

/// Until some clock passes its purge time, an acknowledged value is either superseded or `held` by an owner, even if hidden.
/// `wall_ms` is the latest reading of any clock (Unix milliseconds).
pub fn check_no_early_purge(history: &History, key: KeyId, held: &Values, wall_ms: u64, clocks_jumped: bool) -> Option<Violation> {
    // An expired value that was superseded while hidden still explains the absence of the values that it superseded.
    let written = history.of_key(key).flat_map(|write| write.values.iter().map(move |value| (write, value)));
    let unseen = written.filter(|(write, (path, _))| may_be_superseded_while_hidden(history, write, path, clocks_jumped));
    let accounted_for: Values = held.iter().copied().chain(unseen.map(|(_, (_, value))| *value)).collect();
    let explained = explained(history, (key, ""), &accounted_for, u64::MAX, wall_ms.saturating_sub(EXPIRY_GRACE_MS));

    let acked = history.of_key(key).filter(|write| write.is_acked());
    let (path, value) = acked.flat_map(|write| &write.values).find(|(_, value)| !explained.contains(value))?;
    Some(Violation::new("expiry", format!("{value} of key {} path `{path}` was purged early; left {held:?}", key.0)))
}

/// Whether a later write may have superseded this expired value. A causal context includes stored values that were hidden from
/// the client because they had expired. A delete without one may be a transaction, which removes those at every path.
fn may_be_superseded_while_hidden(history: &History, expired: &Write, path: &str, clocks_jumped: bool) -> bool {
    let has_expired_by = |time: u64| expired.may_have_expired(if clocks_jumped { u64::MAX } else { EPOCH_MS + time / 1_000 + 1 });
    history.of_key(expired.key).any(|later| match later.outcome {
        Outcome::Refused => false,
        _ if later.context.is_some() => {
            later.invoked > expired.invoked && later.scope.may_replace(path) && has_expired_by(later.invoked)
        }
        Outcome::Acked { at, .. } => later.is_removal() && at > expired.invoked && has_expired_by(at),
        Outcome::Unknown => later.is_removal() && later.until > expired.invoked && has_expired_by(later.until),
    })
}
