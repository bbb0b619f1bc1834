//! Records the serial databases, the function libraries, and the S3 bucket of a prefix.

use super::Session;
use crate::backup::log::LogRecord;
use crate::cli::follow::{CHANGES_BYTES_MAX, Changed, Part, SerialCopies, Stop};
use crate::limits::SERIAL_FRAGMENT_BYTES;
use crate::message::key_name;
use crate::serial::{Dataset, Effect, Record};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;

pub(super) struct RecordedSerial<'a> {
    session: &'a Session<'a>,
    copies: SerialCopies,
    /// These two are as they were last recorded.
    libraries: Vec<Bytes>,
    bucket: Option<Bytes>,
    /// The partitions that can have no key of the prefix. Each base lists them as empty.
    unused_partitions: Vec<u16>,
}

impl<'a> RecordedSerial<'a> {
    pub fn new(session: &'a Session<'a>, unused_partitions: Vec<u16>) -> RecordedSerial<'a> {
        RecordedSerial { session, copies: SerialCopies::default(), libraries: Vec::new(), bucket: None, unused_partitions }
    }

    fn record_databases(&mut self, is_listing: bool) -> io::Result<()> {
        let Session { filter, follower, .. } = self.session;
        let has_all_names = key_name(&filter.prefix()).is_empty();

        for (database, copy) in &mut self.copies.databases {
            let number = database.index() as u8;
            let push = |entries| self.session.push(&LogRecord::SerialRecord(number, entries));
            let dataset = copy.replay.dataset.clone();
            match copy.changed() {
                Changed::Some { names, records, .. } if !is_listing && has_all_names => {
                    records.iter().cloned().try_for_each(push)?;
                    follower.count(names.len());
                }
                // The source's records may name keys outside the prefix, which the backup must not have.
                Changed::Some { names, flush_ms, .. }
                    if !is_listing && let Some(records) = records_of(&dataset.clone().extract(&[]), names, *flush_ms) =>
                {
                    records.iter().try_for_each(|record| push(record.fragments(SERIAL_FRAGMENT_BYTES).collect()))?;
                    follower.count(names.len());
                }
                _ => {
                    let dataset = if has_all_names { dataset } else { filter.extract(dataset) };
                    let mut parts = dataset.to_parts(SERIAL_FRAGMENT_BYTES);
                    parts.try_for_each(|part| self.session.push(&LogRecord::SerialPart(number, part)))?;
                    follower.count(dataset.keys().len());
                }
            }
            copy.forget_changes(filter);
        }
        Ok(())
    }

    fn record_changes(&mut self, is_listing: bool) -> io::Result<()> {
        self.record_databases(is_listing)?;
        if is_listing || self.libraries != self.copies.libraries {
            self.libraries.clone_from(&self.copies.libraries);
            self.session.push(&LogRecord::Libraries(self.libraries.clone()))?;
        }
        if is_listing || self.bucket != self.copies.bucket {
            self.bucket.clone_from(&self.copies.bucket);
            self.session.push(&LogRecord::Bucket(self.bucket.clone()))?;
        }
        Ok(())
    }
}

impl Part for RecordedSerial<'_> {
    async fn catch_up(&mut self) -> Result<u64, Stop> {
        let Session { follower, filter, recorder, .. } = self.session;
        let as_of_ms = follower.now_ms();
        self.copies.catch_up(follower, filter).await?;
        // The first writes of a database then arrive as records, which have times.
        for database in filter.databases().filter(|_| !self.copies.is_partial) {
            self.copies.databases.entry(database).or_default();
        }

        let part = follower.source.partitions;
        if !recorder.borrow().is_listing_due(part) {
            self.record_changes(false)?;
            return Ok(as_of_ms);
        }

        let parts = Vec::from_iter(self.unused_partitions.iter().copied().chain([part]));
        parts.iter().try_for_each(|part| self.session.push(&LogRecord::Listing(*part)))?;
        self.record_changes(true)?;
        parts.iter().try_for_each(|part| self.session.push(&LogRecord::Closed(*part)))?;
        Ok(as_of_ms)
    }
}

/// Records that give some keys their state in a dataset, each at the time of its last change. `None` if they are too large.
fn records_of(dataset: &Dataset, names: &BTreeMap<Bytes, u64>, flush_ms: Option<u64>) -> Option<Vec<Record>> {
    let mut effects = BTreeMap::<u64, Vec<Effect>>::new();
    let mut room = CHANGES_BYTES_MAX;
    for (name, time_ms) in names {
        for effect in Effect::replacing(name, dataset.get(name).as_ref()) {
            room = room.checked_sub(effect.bytes())?;
            effects.entry(*time_ms).or_default().push(effect);
        }
    }
    let flush = flush_ms.map(|time_ms| (time_ms, vec![Effect::Flush]));
    Some(flush.into_iter().chain(effects).map(|(time_ms, effects)| Record { time_ms, effects }).collect())
}
