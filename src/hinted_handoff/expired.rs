//! Removes expired versions from a hint before delivery.

use crate::limits::EXPIRY_GRACE_MS;
use crate::vclock::{Dot, DotSet, Entry, pack, unpack};
use bytes::Bytes;

/// Drops the versions that expired at least `EXPIRY_GRACE_MS` before `wall_ms`, and adds their dots to the context. Without the
/// dots, an owner that has such a version would keep it, and one that receives it late would treat it as new. Counters and
/// values with an inherited expiry stay, because the key's expiry may have changed since.
///
/// Returns `None` if nothing has expired or the entry cannot be decoded. The entry is then delivered unchanged.
pub fn without_expired(packed: &Bytes, wall_ms: u64) -> Option<Bytes> {
    let is_expired = |expiry_ms: u64| expiry_ms != 0 && expiry_ms.saturating_add(EXPIRY_GRACE_MS) <= wall_ms;
    let entry = unpack(packed).ok()?;

    let marked: DotSet = entry.marked_dots().collect();
    let values = entry.versions().iter().filter(|version| !version.kind.is_counter() && !marked.contains(version.dot));
    let expired: Vec<Dot> = values.filter(|version| is_expired(version.expiry_ms)).map(|version| version.dot).collect();
    if expired.is_empty() {
        return None;
    }

    let expired: DotSet = expired.into_iter().collect();
    let (mut versions, mut context) = entry.into_parts();
    versions.retain(|version| !expired.contains(version.dot));
    context.union_with(&expired);
    Some(pack(&Entry::new(versions, context)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Kind, Leaf, Path, Timestamp};

    #[test]
    fn a_value_with_an_inherited_expiry_stays() {
        let [value, marker] = [(Kind::Bytes, 1), (Kind::Term, 2)].map(|(kind, counter)| {
            Leaf { path: Path::ROOT, kind, value: Bytes::new() }.into_version(Dot { actor: Actor(1), counter }, Timestamp(1), 100)
        });
        assert!(without_expired(&pack(&Entry::new(vec![value.clone()], DotSet::new())), u64::MAX).is_some());
        assert_eq!(without_expired(&pack(&Entry::new(vec![value, marker], DotSet::new())), u64::MAX), None);
    }
}
