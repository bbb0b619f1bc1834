//! Reads and writes the serial databases of a running cluster, for `backup`, `export` and `restore`.

use super::clock::RemoteClock;
use super::key_filter::KeyFilter;
use super::patience::Patience;
use crate::client::{Admin, Client};
use crate::membership::paxos::Ballot;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::{DatabaseId, Failure, Quorum, Restored};
use crate::ops::journal::{CatchUpError, Journal, KeyRestore};
use crate::serial::{Dataset, FormatError, Replay};
use crate::system::SystemRuntime;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// A peer's accepted ballot, and the unapplied entries of that batch by position.
type TailReport = (Option<Ballot>, BTreeMap<u64, Bytes>);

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

/// Why the copy of a database is not known to be whole.
#[derive(Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error(transparent)]
    Journal(FormatError),
    #[error("no owner has reported its latest writes, so they may be missing")]
    TailUnknown,
}

impl SerialSource<'_> {
    pub async fn databases(&self, r: Quorum) -> Result<UsedDatabases, Failure> {
        let mut databases = UsedDatabases::default();
        for database in self.filter.databases() {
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
    pub async fn salvage(&self, database: DatabaseId, r: Quorum) -> Result<(Dataset, Option<Damage>), Failure> {
        let journal = Journal::new(self.client, database);
        let read = || async {
            let mut copy = Replay::default();
            match journal.catch_up(&mut copy, &mut |_, _| {}).await {
                Ok(()) => Ok((copy.dataset, None)),
                Err(CatchUpError::Failed(failure)) if !matches!(r, Quorum::Exactly(_)) => Err(failure),
                Err(CatchUpError::Failed(_)) => self.read_without_majority(database, r).await,
                Err(_) => journal.salvage(r, None).await.map(|salvage| (salvage.copy.dataset, salvage.damage.map(Damage::Journal))),
            }
        };

        let (dataset, damage) = self.patience.retry(read).await?;
        Ok((self.filter.extract(dataset), damage))
    }

    /// Reads a journal's keys, and adds the last entries from the registers, since no round can commit those.
    async fn read_without_majority(&self, database: DatabaseId, r: Quorum) -> Result<(Dataset, Option<Damage>), Failure> {
        // Entries move from the registers to the keys, so the opposite order could miss one.
        let tail = newest_tail(self.request_tails(database).await);
        let salvage = Journal::new(self.client, database).salvage(r, tail.as_ref().ok()).await?;
        Ok((salvage.copy.dataset, salvage.damage.map(Damage::Journal).or(tail.err())))
    }

    /// The reports of the peers that respond.
    async fn request_tails(&self, database: DatabaseId) -> Vec<TailReport> {
        let requests = self.client.known_addresses().into_iter().map(|address| async move {
            let admin = Admin::connect_with(&address, self.client.connector()).await.ok()?;
            match admin.request(AdminRequest::JournalTail(database.index() as u8)).await {
                Ok(AdminReply::JournalTail(ballot, entries)) => Some((ballot, entries)),
                _ => None,
            }
        });

        join_all(requests).await.into_iter().flatten().collect()
    }
}

/// The entries of the highest ballot. A peer without a ballot knows nothing: it is no holder, or has lost or missed all votes.
fn newest_tail(reports: Vec<TailReport>) -> Result<BTreeMap<u64, Bytes>, Damage> {
    match reports.into_iter().max_by_key(|(ballot, entries)| (*ballot, entries.len())) {
        Some((Some(_), entries)) => Ok(entries),
        _ => Err(Damage::TailUnknown),
    }
}

/// A database that is being written. It keeps a copy, with which each key is compared first.
pub(super) struct SerialTarget {
    database: DatabaseId,
    patience: Patience,
    copy: Replay,
}

impl SerialTarget {
    pub fn new(database: DatabaseId, patience: &Patience) -> SerialTarget {
        SerialTarget { database, patience: patience.clone(), copy: Replay::default() }
    }

    pub async fn reset_if_damaged(&mut self, client: &Client) -> Result<(), Failure> {
        let mut retry = self.patience.retries();
        while let Err(failure) = Journal::new(client, self.database).reset_if_damaged(&mut self.copy).await {
            retry.after(&SystemRuntime, failure).await?;
        }
        Ok(())
    }

    /// The current contents.
    pub async fn read(&mut self, client: &Client) -> Result<&Dataset, Failure> {
        let mut retry = self.patience.retries();
        while let Err(error) = Journal::new(client, self.database).catch_up(&mut self.copy, &mut |_, _| {}).await {
            retry.after(&SystemRuntime, error.into()).await?;
        }
        Ok(&self.copy.dataset)
    }

    /// Writes keys, and reports the result for each name.
    pub async fn write(
        &mut self,
        client: &Client,
        mut keys: impl Iterator<Item = KeyRestore>,
        clock: RemoteClock,
        mut report: impl FnMut(&Bytes, Restored),
    ) -> Result<(), Failure> {
        /// More keys than one record usually takes.
        const KEYS_MAX: usize = 8_192;

        let mut retry = self.patience.retries();
        let mut next = Vec::from_iter(keys.by_ref().take(KEYS_MAX));
        while !next.is_empty() {
            match Journal::new(client, self.database).restore(&mut self.copy, &next, clock.earliest_ms()).await {
                Ok(results) => {
                    retry = self.patience.retries();
                    next.drain(..results.len()).zip(results).for_each(|(key, result)| report(&key.name, result));
                    next.extend(keys.by_ref().take(KEYS_MAX - next.len()));
                }
                Err(failure) => retry.after(&SystemRuntime, failure).await?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Actor;

    #[test]
    fn the_tail_is_unknown_unless_a_peer_reports_a_ballot() {
        assert!(newest_tail(Vec::new()).is_err());
        assert!(newest_tail(vec![(None, BTreeMap::new())]).is_err());

        let ballot = Ballot { round: 1, actor: Actor(9) };
        assert!(newest_tail(vec![(Some(ballot), BTreeMap::new()), (None, BTreeMap::new())]).is_ok());
    }
}
