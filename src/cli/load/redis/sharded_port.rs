//! Writes and compares the keys of the sharded port.

use super::KeyName;
use super::destination::compare_expiries;
use super::record::sharded_port_record;
use super::summary::Summary;
use crate::cli::clock::RemoteClock;
use crate::cli::load::{verify, write};
use crate::cli::load_input::Record;
use crate::cli::patience::Patience;
use crate::client::Client;
use crate::message::expiry_limit::LATEST_EXPIRY_MS;
use crate::message::{Failure, Quorum};
use crate::ops::{Change, Write, WriteOptions, is_transient};
use crate::rdb::Entry;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};

pub(super) struct ShardedPort {
    pub client: Client,
    pub clock: RemoteClock,
    pub patience: Patience,
    pub in_flight: usize,
    pub r: Quorum,
    pub w: Quorum,
}

enum Update {
    Put(Record),
    Delete(Bytes),
}

impl ShardedPort {
    /// The records of the keys that fit.
    fn convert(&self, entries: Vec<Entry>, summary: &mut Summary) -> Vec<(KeyName, Record)> {
        let mut records = Vec::with_capacity(entries.len());
        for entry in entries {
            match sharded_port_record(&entry) {
                Ok(record) => {
                    let expiry_ms = record.expiry_ms.min(LATEST_EXPIRY_MS);
                    summary.shortened_expiries += u64::from(expiry_ms < record.expiry_ms);
                    records.push((KeyName::of(&entry), Record { expiry_ms, ..record }));
                }
                Err(reason) => summary.unsupported.add(&KeyName::of(&entry), &reason),
            }
        }
        records
    }

    pub async fn write(
        &self,
        entries: Vec<Entry>,
        missing: Vec<KeyName>,
        summary: &mut Summary,
        done: &mut Vec<KeyName>,
    ) -> Result<(), Failure> {
        let puts = self.convert(entries, summary).into_iter().map(|(name, record)| (name, Update::Put(record)));
        let deletes = missing.into_iter().filter_map(|name| name.sharded_port_key().ok().map(|key| (name, Update::Delete(key))));

        let send = async |(name, update): (KeyName, Update)| {
            let result = self.patience.retry(|| self.send(&update)).await;
            (name, update, result)
        };
        let mut results = stream::iter(puts.chain(deletes)).map(send).buffer_unordered(self.in_flight);

        while let Some((name, update, result)) = results.next().await {
            if result.is_ok() {
                done.push(name.clone());
            }
            match (result, update) {
                (Ok(()), Update::Put(_)) => summary.matching += 1,
                (Ok(()), Update::Delete(_)) => summary.deleted += 1,
                (Err(failure), _) if is_transient(&failure) => return Err(failure),
                (Err(failure), _) => summary.rejected.add(&name, &failure.message),
            }
        }
        Ok(())
    }

    async fn send(&self, update: &Update) -> Result<(), Failure> {
        match update {
            Update::Put(record) => write::put(&self.client, record, self.w).await,
            Update::Delete(key) => {
                let options = WriteOptions { w: self.w, ..WriteOptions::default() };
                Write { key: key.clone(), change: Change::DELETE_KEY, options }.send(&self.client).await.map(drop)
            }
        }
    }

    pub async fn verify(&self, entries: Vec<Entry>, slack_ms: u64, summary: &mut Summary) -> Result<(), Failure> {
        let read = async |(name, record): (KeyName, Record)| {
            let result = verify::compare(&self.client, self.r, &record.key, "", &verify::expected_value(&record.content)).await;
            (name, record, result)
        };
        let mut results = stream::iter(self.convert(entries, summary)).map(read).buffer_unordered(self.in_flight);

        let expiry = |at_ms: u64| (at_ms != 0).then_some(at_ms);
        while let Some((name, record, result)) = results.next().await {
            match result.and_then(|found_ms| compare_expiries(expiry(record.expiry_ms), expiry(found_ms), slack_ms)) {
                Ok(()) => summary.matching += 1,
                Err(_) if record.expiry_ms != 0 && record.expiry_ms <= self.clock.latest_ms() => summary.expired += 1,
                Err(difference) => summary.mismatched.add(&name, &difference),
            }
        }
        Ok(())
    }
}
