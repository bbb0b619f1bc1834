//! A cursor's position in one partition.

use crate::broken::{mutant, unless_mutant};
use crate::message::changes::{Listed, PartitionQuestion, ReplicaView};
use crate::ring::PartitionId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Invariant: apart from the pending keys, the consumer's copy has the listed keys of the state of each fingerprint, and no others.
/// For a bookmark, that is the present state of its owner, apart from the keys that this has logged after it.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    fingerprints: SmallVec<u64, 1>,
    listed: Listed,
    /// The keys that the next pages deliver, and so all that a consumer may have changed since it saved this cursor. Each has its
    /// hash in the fingerprints' states, if that is known and the same in all.
    announced: BTreeMap<Bytes, Option<u64>>,
    /// The keys whose copies may differ from those states, with the hashes of what was delivered. The canonical one is first.
    delivered: BTreeMap<Bytes, [u64; 2]>,
    /// True if a comparison of the current round has announced all that a majority had.
    pub is_checked: bool,
    /// Since when only a minority has known the fingerprints (Unix milliseconds).
    pub unconfirmed_since_ms: Option<u64>,
}

/// The replicas' views of one partition.
pub(super) struct Views<'a> {
    /// Those of the owners that serve reads.
    pub of_owners: &'a [ReplicaView],
    /// Those of the other layout's owners in a ring change. They may know the cursor, but count towards no majority.
    pub of_others: &'a [ReplicaView],
    pub majority: usize,
}

/// The effect of a comparison on one partition.
#[derive(Default)]
pub(super) struct Advance {
    /// The keys that it has announced because they have changed or were listed, and their total length.
    pub keys: usize,
    pub key_bytes: usize,
    /// True if it has announced a delivered key again, although no replica has changed that.
    pub has_repeats: bool,
    /// True if the listing has got further.
    pub has_listed: bool,
    /// True if a majority has one of the new fingerprints.
    pub is_confirmed: bool,
}

impl Position {
    /// A position whose keys the copy may have in any state. It has no fingerprint, so no owner of any release continues it.
    pub fn lost() -> Position {
        Position { listed: Listed::All, ..Position::default() }
    }

    pub fn is_lost(&self) -> bool {
        self.listed != Listed::None && self.fingerprints.is_empty()
    }

    pub fn listed(&self) -> &Listed {
        &self.listed
    }

    /// With `from_now`, a listing does not begin.
    pub fn question(&self, partition: PartitionId, from_now: bool) -> PartitionQuestion {
        let listed = if from_now && self.listed == Listed::None { Listed::All } else { self.listed.clone() };
        let delivered = self.delivered.keys().cloned().collect();
        PartitionQuestion { partition, fingerprints: self.fingerprints.clone(), listed, delivered }
    }

    /// Takes the copy to equal a state that a majority has, and so can continue from. False if there is none.
    pub fn skip_listing(&mut self, views: &Views<'_>) -> bool {
        let Some(view) = views.of_owners.iter().find(|view| views.has_majority(view)) else { return false };
        self.fingerprints = [view.fingerprint].into();
        self.listed = Listed::All;
        true
    }

    pub fn announced(&self) -> impl Iterator<Item = &Bytes> {
        self.announced.keys()
    }

    /// The size of the delivered keys and their hashes.
    pub fn delivered_bytes(&self) -> usize {
        self.delivered.iter().map(|(key, hashes)| key.len() + size_of_val(hashes)).sum()
    }

    /// True if a view answers this position's question.
    pub fn is_answered_by(&self, view: &ReplicaView) -> bool {
        view.delivered.len() == self.delivered.len()
    }

    /// False if the key was announced already.
    pub fn announce(&mut self, key: &Bytes) -> bool {
        let is_new = !self.announced.contains_key(key);
        self.delivered.remove(key);
        self.announced.entry(key.clone()).or_default();
        is_new
    }

    /// Notes that an announced key is delivered with a value of these hashes.
    pub fn deliver(&mut self, key: &Bytes, hashes: [u64; 2]) {
        let expected = self.announced.remove(key).flatten();
        mutant!(UnreadKeyDropped, self.announced.pop_last());
        // A read may see a state that the owners leave again, which no later fingerprint would show.
        let is_settled = unless_mutant!(ReadNotCompared, expected == Some(hashes[0]), true);
        if !is_settled {
            self.delivered.insert(key.clone(), hashes);
        }
    }

    /// Moves on to the states of the replicas that know the cursor, and announces the keys that differ. `None` if none knows it.
    pub fn advance(&mut self, views: &Views<'_>) -> Option<Advance> {
        let followed = views.to_follow();
        let listed = followed.iter().filter_map(|view| view.difference.as_ref()).map(|difference| &difference.listed).min()?;
        let mut advance = Advance { has_listed: *listed != self.listed, ..Advance::default() };
        self.listed = listed.clone();
        self.fingerprints = followed.iter().map(|view| view.bookmark().unwrap_or(view.fingerprint)).collect();
        self.fingerprints.sort_unstable();
        self.fingerprints.dedup();

        let mut changed = changed_keys(&followed);
        changed.retain(|key, _| self.listed.includes(key));
        for (index, (key, hashes)) in std::mem::take(&mut self.delivered).into_iter().enumerate() {
            let has_changed = changed.remove(&key).is_some();
            let of_followed = followed.iter().map(|view| view.delivered[index]);
            let expected = unless_mutant!(OneOwnerSettles, common(of_followed), Some(followed[0].delivered[index]));
            // Ahead of the listing, the key could be deleted without ever being named.
            let is_listed = unless_mutant!(UnlistedKeySettles, self.listed.includes(&key), true);
            let expected = expected.filter(|_| is_listed);
            if expected == Some(hashes[0]) {
                continue;
            }

            let needed = unless_mutant!(OneOwnerConfirms, views.majority, 1);
            if views.of_owners.iter().filter(|view| hashes.contains(&view.delivered[index])).count() >= needed {
                self.delivered.insert(key, hashes);
            } else if has_changed {
                changed.insert(key, expected);
            } else {
                advance.has_repeats = true;
                self.announced.insert(key, expected);
            }
        }

        advance.keys = changed.len();
        advance.key_bytes = changed.keys().map(Bytes::len).sum();
        self.announced.extend(changed);

        // Every acknowledged write is at one owner of any majority.
        let agreeing = views.of_owners.iter().filter(|view| followed.iter().any(|other| other.fingerprint == view.fingerprint));
        advance.is_confirmed = unless_mutant!(OneOwnerIsCurrent, agreeing.count() >= views.majority, true);
        let is_behind = unless_mutant!(BookmarkIsCurrent, followed.iter().any(|view| view.bookmark().is_some()), false);
        self.is_checked = advance.is_confirmed && self.listed == Listed::All && !is_behind;
        Some(advance)
    }
}

impl<'a> Views<'a> {
    /// The view of a replica that knows the cursor, and whose state a majority has.
    pub fn agreed(&self) -> Option<&'a ReplicaView> {
        self.knowing().find(|view| self.has_majority(view))
    }

    fn has_majority(&self, view: &ReplicaView) -> bool {
        self.of_owners.iter().filter(|other| other.fingerprint == view.fingerprint).count() >= self.majority
    }

    /// Any of those that know the cursor would keep the invariant. Following a replica that refuses writes would keep every
    /// changed key pending, so a majority's state is enough. But an owner without a bookmark cannot take over from one that fails.
    fn to_follow(&self) -> SmallVec<&'a ReplicaView, 4> {
        let agreed = self.agreed();
        let is_agreed = |view: &ReplicaView| agreed.is_none_or(|agreed| agreed.fingerprint == view.fingerprint);
        self.knowing().filter(|view| is_agreed(view) || view.bookmark().is_some()).collect()
    }

    fn knowing(&self) -> impl Iterator<Item = &'a ReplicaView> + use<'a> {
        self.of_owners.iter().chain(self.of_others).filter(|view| view.difference.is_some())
    }
}

/// The keys that any view names, each with its hash if all their states are known to have the same.
fn changed_keys(views: &[&ReplicaView]) -> BTreeMap<Bytes, Option<u64>> {
    let is_one_state = common(views.iter().map(|view| view.fingerprint)).is_some();
    let mut named: BTreeMap<&Bytes, SmallVec<u64, 4>> = BTreeMap::new();
    for (key, hash) in views.iter().flat_map(|view| view.keys()) {
        named.entry(key).or_default().push(*hash);
    }

    let expected = |hashes: &[u64]| common(hashes.iter().copied()).filter(|_| is_one_state || hashes.len() == views.len());
    named.into_iter().map(|(key, hashes)| (key.clone(), expected(&hashes))).collect()
}

/// The value that all have, if any.
fn common(mut values: impl Iterator<Item = u64>) -> Option<u64> {
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}
