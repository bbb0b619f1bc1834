//! Reads and writes the serial databases of a running cluster, for `backup`, `export` and `restore`.

use super::clock::RemoteClock;
use super::compatibility::Compatibility;
use super::key_filter::KeyFilter;
use super::patience::Patience;
use crate::client::Client;
use crate::message::{DatabaseId, Failure, Quorum, RestoreMode, Restored};
use crate::ops::journal::{CatchUpError, Journal};
use crate::serial::{Dataset, FormatError, Replay};
use bytes::Bytes;

pub(super) struct SerialSource<'a> {
    pub client: &'a Client,
    pub filter: &'a KeyFilter,
    pub patience: &'a Patience,
}

/// The selected databases that have ever been written.
#[derive(Default)]
pub(super) struct UsedDatabases {
    pub readable: Vec<DatabaseId>,
    /// Set if there may be others. A token that is limited to a prefix cannot read a journal, which has the changes of all keys.
    pub denial: Option<Failure>,
}

impl SerialSource<'_> {
    pub async fn databases(&self, compatibility: Compatibility, r: Quorum) -> Result<UsedDatabases, Failure> {
        let mut databases = UsedDatabases::default();
        for database in self.filter.databases().filter(|_| compatibility.may_have_serial_databases()) {
            let journal = Journal::new(self.client, database);
            match self.patience.retry(|| journal.exists(r)).await {
                Ok(exists) => databases.readable.extend(exists.then_some(database)),
                Err(failure) if failure.is_permission_denied() => databases.denial = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        Ok(databases)
    }

    /// The selected keys of a database, at one instant.
    pub async fn read(&self, database: DatabaseId) -> Result<Dataset, Failure> {
        let journal = Journal::new(self.client, database);
        Ok(self.filter.extract(self.patience.retry(|| journal.load()).await?.dataset))
    }

    /// Like [`SerialSource::read`], but makes do with `r` owners, and with a part of a damaged journal. Also returns the damage.
    pub async fn salvage(&self, database: DatabaseId, r: Quorum) -> Result<(Dataset, Option<FormatError>), Failure> {
        let journal = Journal::new(self.client, database);
        let read = || async {
            let mut copy = Replay::default();
            match journal.catch_up(&mut copy, &mut |_, _| {}).await {
                Ok(()) => Ok((copy.dataset, None)),
                Err(CatchUpError::Failed(failure)) if !matches!(r, Quorum::Exactly(_)) => Err(failure),
                Err(_) => journal.salvage(r).await.map(|salvage| (salvage.copy.dataset, salvage.damage)),
            }
        };

        let (dataset, damage) = self.patience.retry(read).await?;
        Ok((self.filter.extract(dataset), damage))
    }
}

/// A database that is being written. It keeps a copy, with which each key is compared first.
pub(super) struct SerialTarget<'a> {
    journal: Journal<'a, Client>,
    patience: &'a Patience,
    copy: Replay,
}

impl<'a> SerialTarget<'a> {
    pub fn new(client: &'a Client, database: DatabaseId, patience: &'a Patience) -> SerialTarget<'a> {
        SerialTarget { journal: Journal::new(client, database), patience, copy: Replay::default() }
    }

    pub async fn reset_if_damaged(&mut self) -> Result<(), Failure> {
        let mut backoff = self.patience.backoff();
        while let Err(failure) = self.journal.reset_if_damaged(&mut self.copy).await {
            backoff.after(failure.into()).await?;
        }
        Ok(())
    }

    /// Writes the keys of `source`, and reports the result for each name.
    pub async fn write(
        &mut self,
        source: &Dataset,
        mode: RestoreMode,
        clock: RemoteClock,
        mut report: impl FnMut(&Bytes, Restored),
    ) -> Result<(), Failure> {
        let mut backoff = self.patience.backoff();
        let mut done = 0;

        while done < source.keys().len() {
            match self.journal.restore(&mut self.copy, source, done, mode, clock.earliest_ms()).await {
                Ok(results) => {
                    backoff = self.patience.backoff();
                    for ((name, _), result) in source.keys().range(done..done + results.len()).zip(results) {
                        report(&name, result);
                        done += 1;
                    }
                }
                Err(failure) => backoff.after(failure.into()).await?,
            }
        }
        Ok(())
    }
}
