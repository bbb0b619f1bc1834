//! A follower's copies of the serial databases. They need no change feed, since each has a journal.

use super::Follower;
use crate::cli::Exit;
use crate::cli::backup::bucket::BucketReader;
use crate::cli::key_filter::KeyFilter;
use crate::cli::libraries;
use crate::cli::serial::SerialSource;
use crate::message::{DatabaseId, Failure, KeySnapshot, Quorum, key_name};
use crate::ops::journal::{Journal, Step};
use crate::serial::{Effect, RecordReader, Replay, begins_record, ends_record};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this, the changes of a database are dropped, and all of it counts as changed (bytes). They thus fit a log's record.
pub(in crate::cli) const CHANGES_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(in crate::cli) struct SerialCopies {
    pub databases: BTreeMap<DatabaseId, SerialCopy>,
    /// The sources of the function libraries, if those are followed.
    pub libraries: Vec<Bytes>,
    /// The encoded snapshot of the prefix's S3 bucket.
    pub bucket: Option<Bytes>,
    bucket_reader: BucketReader,
    /// True if the token may not read all selected databases.
    pub is_partial: bool,
}

#[derive(Default)]
pub(in crate::cli) struct SerialCopy {
    pub replay: Replay,
    changes: Changes,
}

/// What has changed in a database since its changes were last taken.
#[derive(Default)]
pub(in crate::cli) enum Changed {
    #[default]
    Anything,
    Some {
        /// The selected keys that may differ, once their unconfirmed pops have been put back. Each has the time of its last record.
        names: BTreeMap<Bytes, u64>,
        /// The entries of each record, whichever keys it names.
        records: Vec<Vec<Bytes>>,
        /// The time of the last of those records that deletes all keys.
        flush_ms: Option<u64>,
    },
}

#[derive(Default)]
struct Changes {
    changed: Changed,
    bytes: usize,
    /// The entries of a record that has not ended.
    unfinished: Vec<Bytes>,
    /// The selected keys that had unconfirmed pops. A confirmation names no key.
    held: BTreeSet<Bytes>,
}

impl SerialCopies {
    pub async fn catch_up(&mut self, follower: &Follower, filter: &KeyFilter) -> Result<(), Exit> {
        let client = follower.source.client();
        let used = SerialSource { client: &client, filter, patience: &follower.patience }.databases(Quorum::Default).await?;
        if used.denial.is_some() && !std::mem::replace(&mut self.is_partial, true) {
            follower.note("any keys of serial databases are left out, unless the token covers their whole database");
        }

        let prefix = filter.prefix();
        for database in used.readable {
            let SerialCopy { replay, changes } = self.databases.entry(database).or_default();
            let mut observe = |_: &Replay, step: Step<'_>| changes.observe(step, key_name(&prefix));
            Journal::new(&client, database).catch_up(replay, &mut observe).await.map_err(Failure::from)?;
        }
        if *filter == KeyFilter::AllDatabases {
            self.libraries = libraries::read_sources(&client, &follower.patience, Quorum::Default).await?;
        }
        let bucket = self.bucket_reader.read(&client, filter, Quorum::Default, &follower.patience).await?;
        self.bucket = bucket.as_ref().map(KeySnapshot::encode);
        Ok(())
    }
}

impl SerialCopy {
    pub fn changed(&self) -> &Changed {
        &self.changes.changed
    }

    /// Begins to collect changes anew.
    pub fn forget_changes(&mut self, filter: &KeyFilter) {
        let prefix = filter.prefix();
        let held = self.replay.dataset.holds().iter().map(|(_, hold)| hold.key);
        self.changes.held = held.filter(|name| name.starts_with(key_name(&prefix))).collect();
        self.changes.changed = Changed::Some { names: BTreeMap::new(), records: Vec::new(), flush_ms: None };
        self.changes.bytes = 0;
    }
}

impl Changes {
    fn observe(&mut self, step: Step<'_>, prefix: &[u8]) {
        let Step::Entry(entry, effects) = step else {
            self.changed = Changed::Anything;
            return;
        };
        if begins_record(entry) {
            self.unfinished.clear();
        }
        self.unfinished.push(entry.clone());
        if !ends_record(entry) {
            return;
        }

        let record = std::mem::take(&mut self.unfinished);
        self.bytes += record.iter().map(Bytes::len).sum::<usize>();
        match &mut self.changed {
            Changed::Some { names, records, flush_ms } if self.bytes <= CHANGES_BYTES_MAX => {
                let time_ms = RecordReader::time_of(&record).unwrap_or(0);
                if effects.contains(&Effect::Flush) {
                    names.clear();
                    *flush_ms = Some(time_ms);
                }
                let changed = effects.iter().flat_map(Effect::keys).filter(|name| name.starts_with(prefix)).cloned();
                names.extend(changed.chain(std::mem::take(&mut self.held)).map(|name| (name, time_ms)));
                records.push(record);
            }
            changed => *changed = Changed::Anything,
        }
    }
}
