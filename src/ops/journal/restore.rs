//! Writes the keys of a backup or of Redis, as one more writer of the journal.

use super::Journal;
use super::catch_up::CatchUpError;
use crate::message::journal_key::JournalKey;
use crate::message::{Failure, FailureKind, Restored};
use crate::ops::Backend;
use crate::serial::{Catalog, Dataset, Effect, Head, Item, Record, Replay, Snapshot};
use bytes::Bytes;

/// A record ends with the key that takes it over this size. Most then fit one entry, for which no other writer has to wait.
pub(crate) const RECORD_BYTES: usize = 128 << 10;
const PAUSE_ATTEMPTS_MAX: usize = 100;

/// The state that a key should get.
#[derive(Clone, Debug)]
pub(crate) struct KeyRestore {
    pub name: Bytes,
    /// `None` deletes the key.
    pub item: Option<Item>,
    pub replaces: Replaceable,
}

/// The states of a key that a restore may change. Any other is a conflict.
#[derive(Clone, Debug)]
pub(crate) enum Replaceable {
    Any,
    /// `None` is an absent key.
    Only(Option<Item>),
}

impl KeyRestore {
    /// The result of restoring the key into a dataset.
    pub fn outcome(&self, dataset: &Dataset, wall_ms: u64) -> Restored {
        let unexpired = |item: &Option<Item>| item.as_ref().and_then(|item| item.at(wall_ms));
        let wanted = unexpired(&self.item);
        let current = unexpired(&dataset.get(&self.name));
        match &self.replaces {
            _ if wanted.is_none() && self.item.is_some() => Restored::Expired,
            _ if current == wanted => Restored::Unchanged,
            Replaceable::Only(expected) if unexpired(expected) != current => Restored::Conflict,
            _ if current.is_none() => Restored::Created,
            _ if wanted.is_none() => Restored::Deleted,
            _ => Restored::Replaced,
        }
    }
}

impl<B: Backend> Journal<'_, B> {
    /// Restores the first few of these keys, and returns the result for each. `copy` is kept between calls. A call that fails can be
    /// repeated. `wall_ms` is the time of the cluster.
    pub(crate) async fn restore(&self, copy: &mut Replay, keys: &[KeyRestore], wall_ms: u64) -> Result<Vec<Restored>, Failure> {
        self.catch_up(copy, &mut |_, _| {}).await?;
        if copy.is_inside_record() && self.yield_to_writer(copy.head).await? {
            return Ok(Vec::new());
        }

        let mut record = Record { time_ms: copy.dataset.time_ms, effects: Vec::new() };
        let mut bytes = 0;
        let mut results = Vec::new();
        for key in keys {
            let result = key.outcome(&copy.dataset, wall_ms);
            results.push(result);

            if matches!(result, Restored::Created | Restored::Replaced | Restored::Deleted) {
                let item = key.item.as_ref().and_then(|item| item.at(wall_ms));
                for effect in Effect::replacing(&key.name, item.as_ref()) {
                    bytes += effect.bytes();
                    record.effects.push(effect);
                }
            }
            if bytes >= RECORD_BYTES {
                break;
            }
        }
        if record.effects.is_empty() {
            return Ok(results);
        }

        let fragments = record.fragments(self.settings.fragment_bytes);
        if self.append(copy.head, fragments.clone()).await?.is_some() {
            return Ok(results);
        }

        // Busy writers would always be first, if the record were built again after each loss.
        self.pause_writers().await?;
        self.catch_up(copy, &mut |_, _| {}).await?;

        let is_current = keys.iter().zip(&results).all(|(key, result)| key.outcome(&copy.dataset, wall_ms) == *result);
        if is_current && self.append(copy.head, fragments).await?.is_some() { Ok(results) } else { Err(self.interference()) }
    }

    /// Appends effects that fit any dataset, and so needs no copy. `head` is a guess, and the result is the next one.
    pub(crate) async fn overwrite(&self, head: Head, effects: Vec<Effect>) -> Result<Head, Failure> {
        // The caller's clock may be ahead, and the peers would adopt its time.
        let fragments = Record { time_ms: Dataset::default().time_ms, effects }.fragments(self.settings.fragment_bytes);
        if let Some(head) = self.append(head, fragments.clone()).await? {
            return Ok(head);
        }
        self.append(self.pause_writers().await?, fragments).await?.ok_or_else(|| self.interference())
    }

    /// Makes the other writers wait for a moment, by beginning a record. That needs no current copy, so it is quick to repeat.
    async fn pause_writers(&self) -> Result<Head, Failure> {
        for _ in 0..PAUSE_ATTEMPTS_MAX {
            if let Some(head) = self.append(self.read(JournalKey::Head).await?, [Record::EMPTY_START]).await? {
                return Ok(head);
            }
        }
        Err(self.interference())
    }

    /// Catches up, after emptying the database if its journal is damaged.
    pub(crate) async fn reset_if_damaged(&self, copy: &mut Replay) -> Result<(), Failure> {
        match self.catch_up(copy, &mut |_, _| {}).await {
            Err(CatchUpError::Damaged(..)) => self.reset().await,
            result => Ok(result?),
        }
    }

    /// Empties the database with a snapshot that has no parts. This needs neither a readable journal nor free disk space.
    pub(crate) async fn reset(&self) -> Result<(), Failure> {
        let catalog: Catalog = self.read(JournalKey::Catalog).await?;
        let head: Head = self.read(JournalKey::Head).await?;

        // The trim then also deletes the parts of an upload that has filled the disks.
        let end = catalog.first_unused_part();
        self.restart_from(Snapshot { parts: end..end, ..Snapshot::default() }, head, catalog).await
    }

    /// Makes a snapshot the whole database, if the head and the catalog are unchanged. Every copy then misses an entry, and reloads.
    pub(super) async fn restart_from(&self, snapshot: Snapshot, head: Head, catalog: Catalog) -> Result<(), Failure> {
        // The position must rise, or a peer that still trims the old journal would delete new entries.
        let next = std::cmp::max_by_key(head, catalog.snapshot.head, |head| head.position).then(&[]);
        let restarted = Catalog { snapshot: Snapshot { head: next, ..snapshot }, upload: None, ..catalog };

        let swaps = [self.swap(JournalKey::Head, &head, &next), self.swap(JournalKey::Catalog, &catalog, &restarted)];
        if self.commit(swaps).await? { Ok(()) } else { Err(self.interference()) }
    }

    fn interference(&self) -> Failure {
        let message = format!("other clients kept writing to serial database {} first; stop them and try again", self.database);
        Failure::new(FailureKind::Overloaded, message)
    }
}
