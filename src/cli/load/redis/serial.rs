//! Writes and compares the keys of the serial databases, through their journals.

use super::KeyName;
use super::destination::compare_expiries;
use super::record::serial_item;
use super::summary::Summary;
use crate::cli::clock::RemoteClock;
use crate::cli::patience::Patience;
use crate::client::Client;
use crate::message::{DatabaseId, Failure};
use crate::ops::journal::{Journal, RECORD_BYTES};
use crate::rdb::Entry;
use crate::serial::stream::{Group, Stream};
use crate::serial::{Dataset, Effect, Head, Item, KeyChange, Members, Value};
use bytes::Bytes;
use std::collections::BTreeMap;

pub(super) struct SerialPort {
    client: Client,
    clock: RemoteClock,
    patience: Patience,
    /// Where each journal ended after the last write.
    heads: [Head; DatabaseId::COUNT],
    /// The database that was last compared.
    copy: Option<(DatabaseId, Dataset)>,
}

/// The changes of some keys of one database, which are written together.
#[derive(Default)]
struct Pending {
    keys: Vec<KeyName>,
    effects: Vec<Effect>,
    bytes: usize,
    puts: u64,
    deletes: u64,
}

impl Pending {
    fn replace(&mut self, key: KeyName, item: Option<&Item>) {
        for change in [KeyChange::Delete].into_iter().chain(item.into_iter().flat_map(Item::changes)) {
            let effect = Effect::Key(key.name.clone(), change);
            self.bytes += effect.bytes();
            self.effects.push(effect);
        }
        *if item.is_some() { &mut self.puts } else { &mut self.deletes } += 1;
        self.keys.push(key);
    }
}

/// `None` if the key does not fit.
fn convert(entry: Entry, summary: &mut Summary) -> Option<(KeyName, DatabaseId, Item)> {
    let key = KeyName::of(&entry);
    let (database, item) = serial_item(entry).inspect_err(|reason| summary.unsupported.add(&key, reason)).ok()?;
    if let Some(bytes) = &mut summary.serial_memory_bytes {
        *bytes += item.memory_bytes(&key.name) as u64;
    }
    Some((key, database, item))
}

/// Fields that expire by `wall_ms` may be missing on either side, and the expiries of the others may differ by `slack_ms`.
fn is_same(found: &Value, expected: &Value, wall_ms: u64, slack_ms: u64) -> bool {
    match (found, expected) {
        _ if found == expected => true,
        (Value::Stream(found), Value::Stream(expected)) => is_same_stream(found, expected),
        (Value::Hash(found), Value::Hash(expected)) => {
            has_fields_of(found, expected, wall_ms, slack_ms) && has_fields_of(expected, found, wall_ms, slack_ms)
        }
        _ => false,
    }
}

fn has_fields_of(hash: &Members<Bytes>, other: &Members<Bytes>, wall_ms: u64, slack_ms: u64) -> bool {
    let fields = BTreeMap::from_iter(hash.expiring_fields().map(|(name, value, expiry_ms)| (name, (value, expiry_ms))));
    other.expiring_fields().all(|(name, value, expiry_ms)| match fields.get(&name) {
        Some((own_value, own_expiry_ms)) => *own_value == value && compare_expiries(expiry_ms, *own_expiry_ms, slack_ms).is_ok(),
        None => expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms + slack_ms),
    })
}

/// Redis does not replicate a read that delivers nothing new, although that creates its consumer, and changes times and counts.
fn is_same_stream(found: &Stream, expected: &Stream) -> bool {
    let deliveries = |stream: &Stream| {
        let owners = |group: &Group| Vec::from_iter(group.pending.iter().map(|(id, delivery)| (id, delivery.consumer)));
        Vec::from_iter(stream.groups.iter().map(|(name, group)| (name, group.cursor.last_id, owners(&group))))
    };
    found.entries == expected.entries && found.history == expected.history && deliveries(found) == deliveries(expected)
}

impl SerialPort {
    pub fn new(client: Client, clock: RemoteClock, patience: Patience) -> SerialPort {
        SerialPort { client, clock, patience, heads: Default::default(), copy: None }
    }

    pub async fn write(
        &mut self,
        entries: Vec<Entry>,
        missing: Vec<KeyName>,
        summary: &mut Summary,
        done: &mut Vec<KeyName>,
    ) -> Result<(), Failure> {
        let mut entries = entries.into_iter();
        let mut deletes = missing.into_iter().filter_map(|key| Some((key.serial_database().ok()?, key, None)));
        let mut by_database: [Pending; DatabaseId::COUNT] = Default::default();

        loop {
            let put = entries.find_map(|entry| convert(entry, summary)).map(|(key, database, item)| (database, key, Some(item)));
            let Some((database, key, item)) = put.or_else(|| deletes.next()) else { break };

            let pending = &mut by_database[database.index()];
            pending.replace(key, item.as_ref());
            if pending.bytes >= RECORD_BYTES {
                self.commit(database, std::mem::take(pending), summary, done).await?;
            }
        }

        for (database, pending) in DatabaseId::all().zip(by_database).filter(|(_, pending)| pending.bytes > 0) {
            self.commit(database, pending, summary, done).await?;
        }
        Ok(())
    }

    async fn commit(
        &mut self,
        database: DatabaseId,
        pending: Pending,
        summary: &mut Summary,
        done: &mut Vec<KeyName>,
    ) -> Result<(), Failure> {
        let journal = Journal::new(&self.client, database);
        let head = self.heads[database.index()];
        self.heads[database.index()] = self.patience.retry(|| journal.overwrite(head, pending.effects.clone())).await?;

        summary.matching += pending.puts;
        summary.deleted += pending.deletes;
        done.extend(pending.keys);
        Ok(())
    }

    pub async fn verify(&mut self, entries: Vec<Entry>, slack_ms: u64, summary: &mut Summary) -> Result<(), Failure> {
        for entry in entries {
            let Some((key, database, item)) = convert(entry, summary) else { continue };
            let found = self.read(database).await?.get(&key.name);
            let wall_ms = self.clock.latest_ms();
            let result = match found {
                Some(found) if is_same(&found.value, &item.value, wall_ms, slack_ms) => {
                    compare_expiries(item.expiry_ms, found.expiry_ms, slack_ms)
                }
                Some(_) => Err("it has another value".into()),
                None => Err("not found".into()),
            };

            match result {
                Ok(()) => summary.matching += 1,
                Err(_) if item.has_expired(wall_ms) => summary.expired += 1,
                Err(difference) => summary.mismatched.add(&key, &difference),
            }
        }
        Ok(())
    }

    /// Frees the memory of the database that was last compared.
    pub fn drop_copy(&mut self) {
        self.copy = None;
    }

    /// Sources list one database after the other, so one copy is enough.
    async fn read(&mut self, database: DatabaseId) -> Result<&Dataset, Failure> {
        let journal = Journal::new(&self.client, database);
        let dataset = match self.copy.take().filter(|(copied, _)| *copied == database) {
            Some((_, dataset)) => dataset,
            None => self.patience.retry(|| journal.load()).await?.dataset,
        };
        Ok(&self.copy.insert((database, dataset)).1)
    }
}
