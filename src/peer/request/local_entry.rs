//! The coordinator's own state of a key, which it reads once to draft a write and to merge it for all owners.

use super::expired;
use super::operation::PendingWrite;
use crate::coordinator::{Intent, Plan};
use crate::message::is_internal_key;
use crate::message::writes::{MergeResult, MergedWrite};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::dots_to_report;
use crate::ring::PartitionId;
use crate::storage::{LookupHint, Store, StoreError};
use crate::vclock::{Dot, Entry, Newest, Selection, Size};

/// As much of a key's local state as a write needs.
pub(super) struct LocalEntry {
    pub entry: Entry,
    /// False if only the dots of its versions may be meaningful, or if it is a hint.
    has_values: bool,
    /// The size of the versions that were not read.
    pub omitted: Size,
    /// See `Lifetime::collection`.
    pub collection: Option<(Newest, u64)>,
}

impl LocalEntry {
    /// True if a write supersedes or repeats every version.
    #[inline]
    pub fn is_replaced_by(&self, write: &Entry) -> bool {
        self.entry.dots().all(|dot| write.context().contains(dot))
    }

    /// Merges the `write` of a plan, whose dots begin at `first`. `None` if each owner must do that for itself.
    pub fn merge(
        &mut self,
        store: &Store,
        partition: PartitionId,
        lookup: LookupHint,
        plan: &Plan,
        first: Dot,
        write: Entry,
    ) -> Option<Box<MergeResult>> {
        // Only a collection is read in parts.
        let is_collection = self.omitted.leaves > 0 || self.collection.is_some();
        if is_collection {
            return None;
        }
        let base_digest = store.base_digest(partition, &plan.key, lookup)?;

        let merged = if self.is_replaced_by(&write) {
            &write
        } else if self.has_values {
            self.entry.merge(write);
            // An owner that installs reports nothing.
            let must_report = !dots_to_report(&plan.report, &plan.entry, &self.entry).is_empty();
            if must_report {
                return None;
            }
            &self.entry
        } else {
            return None;
        };

        let issued = first..Dot { counter: first.counter + plan.dots.len() as u64, ..first };
        store.merge_result(MergedWrite { key: &plan.key, base_digest, write: &plan.entry, issued, merged })
    }
}

impl PendingWrite {
    #[inline(always)]
    pub(super) fn read_state(&self, cx: &Cx<'_>, store: &mut Store, lookup: LookupHint) -> Result<LocalEntry, StoreError> {
        let partition = self.partition;
        let key = &self.key;
        let is_holder = cx.cluster.is_holder(partition);
        let is_collection = is_holder && store.is_collection_at(partition, key, lookup);
        if is_collection
            && self.first_attempt.is_none()
            && let Some(part) = self.read_part(cx, store)?
        {
            return Ok(part);
        }

        // A patch needs the document's paths, and a retry replicates the values.
        let has_values = is_holder && (self.first_attempt.is_some() || self.kept.is_some() || self.intent.needs_values());
        let (entry, _) = if !is_holder {
            // A fallback node has only its hint for the key.
            store.read_hint(partition, key)?.unwrap_or_default()
        } else if has_values {
            store.read_to_replace(partition, key, lookup)?
        } else if self.intent.only_removes() || (is_collection && self.signed.is_none()) {
            // Paths and sizes matter only for the siblings of a new value.
            store.read_only_dots(partition, key, lookup)?
        } else {
            store.read_dots_at(partition, key, lookup)?
        };

        let is_deadline = is_holder && matches!(self.intent, Intent::Expire { .. });
        let digest = if is_deadline { self.string_digest(cx.cluster, store, &entry) } else { None };
        // The entry is whole, so there are no other values to bound.
        let collection = digest.map(|digest| (Newest::default(), digest));
        Ok(LocalEntry { entry, has_values, omitted: Size::default(), collection })
    }

    /// The digest with which the deadline of a large string is replicated alone. The string is stored as a collection from its
    /// first deadline on, and [`Self::read_part`] has indexed it.
    fn string_digest(&self, cluster: &Cluster, store: &Store, entry: &Entry) -> Option<u64> {
        let digest = store.collection_digest(self.partition, &self.key)?;
        let (value, others) = entry.live().split_first()?;
        let is_string = value.is_plain() && others.iter().all(|other| other.is_key_expiry() && other.is_deadline());

        // The fallback node of an owner that is down would decline the deadline.
        let is_accepted = cluster.preference_list(self.partition).down.is_empty();
        if !is_string || !is_accepted || is_internal_key(&self.key) {
            return None;
        }
        Some(digest)
    }

    /// The part of a collection on which the write depends. `None` if that is all of it.
    pub(super) fn selection(&self) -> Option<Selection> {
        let mut selection = self.intent.selection()?;
        // The increment of a Redis command finds its expiry in the counter.
        let is_sampled = matches!(self.intent, Intent::Changes(_)) || !self.is_type_checked;
        if (self.keeps_expiry() || self.last_writer_wins) && is_sampled {
            selection.add_sample();
        }
        Some(selection)
    }

    /// `None` if the write needs the whole collection.
    fn read_part(&self, cx: &Cx<'_>, store: &mut Store) -> Result<Option<LocalEntry>, StoreError> {
        let is_deadline = matches!(self.intent, Intent::Expire { .. });
        let collection = if is_deadline { store.read_newest(self.partition, &self.key)? } else { None };

        let Some(selection) = collection.map(|_| Selection::summary()).or_else(|| self.selection()) else { return Ok(None) };

        let part = store.read_part(self.partition, &self.key, Some(&selection))?;
        if expired::needs_whole_collection(cx, store, self, &part) {
            return Ok(None);
        }
        Ok(Some(LocalEntry {
            entry: part.entry,
            has_values: true,
            omitted: part.omitted,
            collection: collection.filter(|_| part.omitted.leaves > 0),
        }))
    }
}
