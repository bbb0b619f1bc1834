//! Durability oracle: a peer recovers everything that it has acknowledged.
//!
//! A shadow records each peer's acknowledgements and read responses as they are sent, and checks them at every restart.
//! Cluster-level checks would rarely detect a premature acknowledgement, because the other replicas mask it.

use super::Violation;
use super::promises::Promises;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::vclock::{Dot, DotSet, Entry};
use std::collections::{BTreeMap, BTreeSet};

/// The data that one peer must recover.
#[derive(Default, Debug)]
pub struct Shadow {
    /// The peer's votes.
    pub promises: Promises,
    keys: BTreeMap<Bytes, AckedEntry>,
    /// Acknowledged hints, by key and target.
    hints: BTreeMap<(Bytes, MemberId), AckedHint>,
}

/// The acknowledged dots of one hint.
#[derive(Default, Debug)]
struct AckedHint {
    acked: BTreeSet<Dot>,
    /// The subset of `acked` that was live and undelivered at the crash, and so must be recovered.
    at_crash: Vec<Dot>,
}

#[derive(Default, Debug)]
struct AckedEntry {
    /// Dots that the peer has seen, whether live or superseded.
    seen: BTreeSet<Dot>,
    /// Dots that it has superseded.
    superseded: DotSet,
    /// The subset of `seen` that was live in memory at the crash. Superseding is permanent and recovery yields an earlier state, so
    /// these must be live after recovery.
    live_at_crash: Vec<Dot>,
}

impl Shadow {
    /// Records an acknowledged entry.
    pub fn on_applied(&mut self, key: &Bytes, entry: &Entry) {
        let acked = self.keys.entry(key.clone()).or_default();
        acked.seen.extend(entry.dots());
        let mut superseded = entry.context().clone();
        superseded.subtract(&entry.dots().collect());
        acked.superseded.union_with(&superseded);
    }

    /// Records an acknowledged hint for the targets in `targets`.
    pub fn on_hint_stored(&mut self, key: &Bytes, entry: &Entry, targets: &[MemberId]) {
        for member in targets {
            self.hints.entry((key.clone(), *member)).or_default().acked.extend(entry.dots());
        }
    }

    /// Stops tracking hints for `to` that are no longer pending.
    pub fn on_hint_delivered(&mut self, to: MemberId, is_pending: impl Fn(&Bytes) -> bool) {
        self.hints.retain(|(key, member), _| *member != to || is_pending(key));
    }

    /// Records dots that the peer reported holding.
    pub fn on_reported(&mut self, key: &Bytes, dots: impl IntoIterator<Item = Dot>) {
        self.keys.entry(key.clone()).or_default().seen.extend(dots);
    }

    /// Records dots that the peer reported as superseded.
    pub fn on_superseded(&mut self, key: &Bytes, dots: impl IntoIterator<Item = Dot>) {
        let acked = self.keys.entry(key.clone()).or_default();
        for dot in dots {
            acked.seen.insert(dot);
            acked.superseded.insert(dot);
        }
    }

    /// Stops tracking keys that the peer dropped deliberately. The other owners must preserve them.
    pub fn forget(&mut self, is_dropped: impl Fn(&Bytes) -> bool) {
        self.keys.retain(|key, _| !is_dropped(key));
    }

    /// Snapshots the live dots before a crash. `fetch` returns a key's entry, or `None` if it would have to wait for the disk.
    pub fn before_crash(&mut self, mut fetch: impl FnMut(&Bytes) -> Option<Entry>) {
        for (key, acked) in &mut self.keys {
            let live = fetch(key).map(|entry| entry.dots().collect::<BTreeSet<_>>()).unwrap_or_default();
            acked.live_at_crash = acked.seen.intersection(&live).copied().collect();
        }
    }

    /// Like `before_crash`, for hints. `fetch` also returns the hint's targets.
    pub fn hints_before_crash(&mut self, mut fetch: impl FnMut(&Bytes) -> Option<(Entry, Vec<MemberId>)>) {
        for ((key, member), hint) in &mut self.hints {
            let (held, targets) = fetch(key).unwrap_or_default();
            let is_pending = targets.contains(member);
            hint.at_crash = hint.acked.iter().filter(|dot| is_pending && held.is_live(**dot)).copied().collect();
        }
        // Delivered hints need not be recovered.
        self.hints.retain(|_, hint| !hint.at_crash.is_empty());
    }

    /// The keys of the hints that must be recovered.
    pub fn hinted_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.hints.keys().map(|(key, _)| key)
    }

    /// Checks the recovered hints. `fetch` returns a key's hint and its targets.
    pub fn hints_after_recovery(&self, mut fetch: impl FnMut(&Bytes) -> Option<(Entry, Vec<MemberId>)>) -> Vec<Violation> {
        let mut violations = Vec::new();
        for ((key, member), hint) in &self.hints {
            let Some((held, targets)) = fetch(key) else { continue };
            let missing = hint.at_crash.iter().find(|dot| !targets.contains(member) || !held.has_seen(**dot));
            violations.extend(missing.map(|dot| {
                let key = String::from_utf8_lossy(key);
                Violation::new("durability", format!("dot {dot} of {key}, acknowledged as a hint for {member}: not recovered"))
            }));
        }
        violations
    }

    /// Checks the recovered entries. `fetch` returns a key's entry with its full causal context, or `None` if the peer accepts no
    /// sender yet because all others have lost their disks since it last saw them.
    pub fn after_recovery(&self, mut fetch: impl FnMut(&Bytes) -> Option<Entry>) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (key, acked) in &self.keys {
            let Some(entry) = fetch(key) else { continue };
            let key = String::from_utf8_lossy(key);
            let mut report = |dot: Dot, what: &str| {
                violations.push(Violation::new("durability", format!("dot {dot} of {key}, acknowledged: {what}")))
            };
            acked.seen.iter().filter(|dot| !entry.has_seen(**dot)).for_each(|dot| report(*dot, "not recovered"));
            let lost = acked.live_at_crash.iter().filter(|dot| entry.has_seen(**dot) && !entry.is_live(**dot));
            lost.for_each(|dot| report(*dot, "live before the crash, missing after it"));
            entry.dots().filter(|dot| acked.superseded.contains(*dot)).for_each(|dot| report(dot, "resurrected"));
        }
        violations
    }

    /// Whether the peer has acknowledged this dot, as an owner or in a hint.
    pub fn has_acked(&self, key: &Bytes, dot: Dot) -> bool {
        let as_owner = self.keys.get(key).is_some_and(|acked| acked.seen.contains(&dot));
        as_owner || self.hints.iter().any(|((hint_key, _), hint)| hint_key == key && hint.acked.contains(&dot))
    }

    /// The dots of a key that the peer has acknowledged as an owner.
    pub fn seen(&self, key: &Bytes) -> BTreeSet<Dot> {
        self.keys.get(key).map(|acked| acked.seen.clone()).unwrap_or_default()
    }

    /// Number of tracked dots, excluding hints.
    pub fn len(&self) -> usize {
        self.keys.values().map(|acked| acked.seen.len()).sum()
    }

    /// Whether no keys are tracked, excluding hints.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::unstable::vclock::{Actor, ExpiresAt, Kind, Path, Timestamp, Version};

    fn dot(counter: u64) -> Dot {
        Dot { actor: Actor(1), counter }
    }

    fn entry(live: &[u64], superseded: &[u64]) -> Entry {
        let version = |n: &u64| Version {
            dot: dot(*n),
            path: Path::ROOT,
            kind: Kind::Bytes,
            value: Bytes::new(),
            time: Timestamp(0),
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        };
        Entry::new(live.iter().map(version).collect::<Vec<_>>(), superseded.iter().map(|n| dot(*n)).collect())
    }

    #[test]
    fn acknowledged_data_must_be_recovered() {
        let key = Bytes::from_static(b"k");
        let mut shadow = Shadow::default();
        shadow.on_applied(&key, &entry(&[2], &[1]));
        assert!(shadow.has_acked(&key, dot(2)) && !shadow.has_acked(&key, dot(3)));
        shadow.before_crash(|_| Some(entry(&[2], &[1])));
        let check = |shadow: &Shadow, found: Entry| shadow.after_recovery(|_| Some(found.clone())).len();
        assert_eq!(check(&shadow, entry(&[2], &[1])), 0);
        assert_eq!(check(&shadow, entry(&[], &[])), 1, "not recovered");
        assert_eq!(check(&shadow, entry(&[], &[2])), 1, "its value is gone");
        assert_eq!(check(&shadow, entry(&[1, 2], &[])), 1, "resurrected");
        shadow.before_crash(|_| Some(entry(&[3], &[1, 2])));
        assert_eq!(check(&shadow, entry(&[3], &[1, 2])), 0, "replaced before the crash");
    }

    #[test]
    fn acknowledged_hints_must_be_recovered_until_delivered() {
        let (key, one, two) = (Bytes::from_static(b"k"), MemberId(1), MemberId(2));
        let with_hint = |targets: &[MemberId]| {
            let mut shadow = Shadow::default();
            shadow.on_hint_stored(&key, &entry(&[1], &[]), targets);
            shadow
        };
        let check = |shadow: &mut Shadow, before: &[MemberId], after: (Entry, &[MemberId])| {
            shadow.hints_before_crash(|_| Some((entry(&[1, 2], &[]), before.to_vec())));
            shadow.hints_after_recovery(|_| Some((after.0.clone(), after.1.to_vec()))).len()
        };
        let both = [one, two];
        assert_eq!(check(&mut with_hint(&both), &both, (entry(&[1], &[]), &both)), 0, "the second dot was never acknowledged");
        assert_eq!(check(&mut with_hint(&both), &both, (entry(&[], &[]), &both)), 2, "the dot is missing");
        assert_eq!(check(&mut with_hint(&both), &both, (entry(&[1], &[]), &[two])), 1, "one target is missing");
        assert_eq!(check(&mut with_hint(&[one]), &both, (entry(&[1], &[]), &[one])), 0, "the other target was never acknowledged");
        let mut shadow = with_hint(&both);
        shadow.on_hint_delivered(one, |_| false);
        assert_eq!(check(&mut shadow, &both, (entry(&[], &[]), &[])), 1, "a delivered hint is no longer tracked");
        assert_eq!(check(&mut with_hint(&both), &[two], (entry(&[1], &[]), &[two])), 0, "delivered before the crash");
    }
}
