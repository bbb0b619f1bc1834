//! The checker: verifies the converged state against each write's full causal history.

use super::*;

/// True if one leaf has more than one version.
pub(super) fn has_siblings(entry: &Entry) -> bool {
    let leaves: BTreeSet<u8> = entry.live().iter().map(|version| leaf_and_number(version).0).collect();
    leaves.len() < entry.live().len()
}

impl World {
    pub(super) fn check(&mut self) -> Option<String> {
        let owners = self.owners();
        let first = &self.peers[owners[0]].store;
        for (owner, key) in owners[1..].iter().flat_map(|owner| (0..KEYS).map(move |key| (*owner, key))) {
            if self.peers[owner].store.explicit(key).live() != first.explicit(key).live() {
                return Some(format!("owners {} and {owner} differ in key {key} after repair", owners[0]));
            }
        }
        let mut siblings = false;
        for key in 0..KEYS {
            let entry = first.explicit(key);
            siblings |= has_siblings(&entry);
            for leaf in [0, 1] {
                let survivors =
                    entry.live().iter().map(leaf_and_number).filter(|version| version.0 == leaf).map(|version| version.1);
                if let Some(violation) = self.check_leaf(key, leaf, &survivors.collect()) {
                    return Some(violation);
                }
            }
        }
        self.had_siblings |= siblings;
        None
    }

    /// Checks one leaf's surviving writes for loss, resurrection and false siblings.
    fn check_leaf(&self, key: u8, leaf: u8, survivors: &BTreeSet<u32>) -> Option<String> {
        let all = || (0..).zip(&self.writes).filter(|(_, write)| (write.key, write.leaf) == (key, leaf));
        let past = |number: u32| &self.writes[number as usize].past;
        let mut superseded = CausalPast::default();
        survivors.iter().for_each(|number| superseded.add(*number));
        survivors.iter().for_each(|number| superseded.add_all(past(*number)));
        all().filter(|(_, write)| write.delete).for_each(|(_, write)| superseded.add_all(&write.past));
        for (number, write) in all().filter(|(_, write)| write.acks >= self.quorum) {
            if !write.delete && !superseded.contains(number) {
                return Some(format!("LOST acked write {number} of {key}.{leaf}, left {survivors:?}"));
            }
            if write.delete && survivors.iter().any(|other| write.past.contains(*other)) {
                return Some(format!("RESURRECTED a version of {key}.{leaf}, deleted by {number}, left {survivors:?}"));
            }
        }
        if let Some(older) = survivors.iter().find(|older| survivors.iter().any(|newer| past(*newer).contains(**older)))
            && self.disk_faults == 0
        {
            return Some(format!("false siblings in {key}.{leaf}: {older} among {survivors:?}"));
        }
        None
    }

    /// Seals all clock gaps and reports any remaining explicit context. A deleted key must use no space.
    pub(in crate::vclock) fn check_no_tombstones(&mut self) -> Option<String> {
        self.seal_all_gaps();
        for owner in self.owners() {
            for (key, entry) in &self.peers[owner].store.entries {
                if !entry.context().is_empty() || entry.live().is_empty() {
                    return Some(format!("owner {owner} retains context {:?} for key {key}", entry.context()));
                }
            }
        }
        None
    }

    /// The number of keys that were written or deleted and now have no entry.
    pub(in crate::vclock) fn deleted_keys(&self) -> usize {
        let store = &self.peers[self.owners()[0]].store;
        let written: BTreeSet<u8> = self.writes.iter().map(|write| write.key).collect();
        written.into_iter().filter(|key| !store.entries.contains_key(key)).count()
    }
}
