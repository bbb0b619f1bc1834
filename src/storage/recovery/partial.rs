//! Partial recovery of a partition whose checkpoint file is corrupt, when the start of the log is gone.
//!
//! The remaining log is a suffix without holes. A key's last record in it is therefore the key's current state, and the deletions
//! it records are real. Nothing is known about other keys. Logged clocks are ignored (mutants `hole_clock` and `hole_fill`),
//! because they may include dots whose entries were only in the checkpoint file. The partition is reset to incomplete, the
//! recovered entries are applied like replicated writes with only their explicit contexts, and anti-entropy restores the rest.
//!
//! **The actor is kept.** A log with a hole needs a new actor (`rebuild`) because anything may have been lost. Here only one
//! partition's entries and clock are lost, as when a replica is dropped, and the three guarantees tied to an actor still hold:
//! * *A dot identifies one value.* Counters derive from the generation, which is synced to the `NODE` files before any write. No
//!   later generation reissues a dot, whatever the clock has lost (mutants `no_start`, `drop_counter`).
//! * *Fences survive.* They are in the checkpoint's tables file, which is stored twice.
//! * *Clock gaps of ended generations stay open.* A dot that this store issued and lost is a gap for it, as for any owner that
//!   never saw the dot. Sealing the gap involves all members; no store marks a dot as seen merely because it is its own (mutant
//!   `skip_seen`).
//!
//! The partition's dedup records are discarded, as for a dropped replica, so a retry gets an unknown outcome.

use super::deltas::Deltas;
use crate::message::Lsn;
use crate::ring::MemberId;
use crate::storage::index::hints::HintDeltas;
use crate::storage::log::error::BadRecord;
use crate::storage::log::fields::{decode_dots, decode_targets};
use crate::storage::log::record::{HINT_DELTA_EPOCH, Record};
use crate::vclock::{DotSet, Entry, unpack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The entries and hints of a partition that the remaining log contains.
#[derive(Debug, Default)]
pub(in crate::storage) struct PartialPartition {
    entries: BTreeMap<Bytes, Entry>,
    /// The deltas after each key's last entry. Without an entry they still are valid patches.
    deltas: BTreeMap<Bytes, Deltas>,
    hints: BTreeMap<Bytes, RecoveredHint>,
}

#[derive(Debug)]
pub(in crate::storage) struct RecoveredHint {
    position: Lsn,
    pub since_ms: u64,
    pub targets: Vec<MemberId>,
    /// The entries of the hint's last whole record, if that remains, and of the deltas after it.
    pub entries: HintDeltas,
}

impl PartialPartition {
    /// Applies the partition's next record.
    pub(in crate::storage) fn apply(&mut self, position: Lsn, record: &Record<'_>) -> Result<(), BadRecord> {
        match record {
            Record::Entry { key, entry, gone, .. } => self.apply_entry(key, entry, gone),
            Record::Delta { key, entry, gone, .. } => {
                self.deltas.entry(Bytes::copy_from_slice(key)).or_default().push(entry, gone).map(drop)
            }
            Record::Hint { epoch, since_ms, hint_targets: targets, key, entry, .. } => {
                let targets = decode_targets(targets).ok_or(BadRecord::UnsortedTargets)?;
                let mut hint = match self.hints.remove(*key).filter(|_| *epoch == HINT_DELTA_EPOCH) {
                    Some(earlier) => RecoveredHint { position, targets, ..earlier },
                    None => RecoveredHint { position, since_ms: *since_ms, targets, entries: HintDeltas::default() },
                };
                hint.entries.push(entry).ok_or(BadRecord::Hint)?;
                self.hints.insert(Bytes::copy_from_slice(key), hint);
                Ok(())
            }
            Record::HintDelivered { member, position, key, .. } => {
                if let Some(hint) = self.hints.get_mut(*key).filter(|hint| hint.position == *position) {
                    hint.targets.retain(|targets| targets.0 != *member);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn apply_entry(&mut self, key: &[u8], packed: &[u8], gone: &[u8]) -> Result<(), BadRecord> {
        let entry = match packed {
            [] => Entry::default(),
            packed => unpack(&Bytes::copy_from_slice(packed))?,
        };
        let before = self.take_entry(key);

        // Dots that were live before this record and are absent from it have been superseded.
        let mut context: DotSet = before.dots().collect();
        context.union_with(before.context());
        context.union_with(&decode_dots(gone)?);
        context.union_with(entry.context());

        let (versions, _) = entry.split();
        self.entries.insert(Bytes::copy_from_slice(key), Entry::new(versions, context));
        Ok(())
    }

    fn take_entry(&mut self, key: &[u8]) -> Entry {
        self.deltas.remove(key).unwrap_or_default().apply_to(self.entries.remove(key).unwrap_or_default())
    }

    /// The recovered entries and hints, by key.
    pub(in crate::storage) fn into_parts(mut self) -> (BTreeMap<Bytes, Entry>, BTreeMap<Bytes, RecoveredHint>) {
        while let Some(key) = self.deltas.keys().next().cloned() {
            let entry = self.take_entry(&key);
            self.entries.insert(key, entry);
        }
        (self.entries, self.hints)
    }
}

#[cfg(test)]
mod tests;
