//! Reads the serial databases of a running cluster, for `backup` and `export`.

use super::compatibility::Compatibility;
use super::key_filter::KeyFilter;
use super::patience::Patience;
use crate::client::Client;
use crate::message::{DatabaseId, Failure, Quorum};
use crate::ops::journal::Journal;
use crate::serial::Dataset;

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
}
