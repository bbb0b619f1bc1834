//! Mirrors the serial databases, the function libraries, and the S3 bucket of a prefix.
//!
//! A changed key is written whole. The source's entries cannot be replayed, since the target's peers append their own expiries.

use super::Mirror;
use super::guard::Listed;
use crate::cli::follow::{Changed, Part, SerialCopies, Stop};
use crate::cli::key_filter::KeyFilter;
use crate::cli::libraries::{self, LibraryReport};
use crate::cli::serial::{SerialSource, SerialTarget};
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{DatabaseId, Quorum, RestoreMode, Restored, key_name};
use crate::ops::journal::{KeyRestore, Replaceable};
use crate::ops::snapshot;
use crate::serial::Dataset;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::{Instant, sleep_until};

/// A long queue is sent again after each change, so writing takes at most 1/n of the time.
const WRITE_SHARE: u32 = 6;

pub(super) struct MirroredSerial<'a> {
    mirror: &'a Mirror,
    copies: SerialCopies,
    targets: BTreeMap<DatabaseId, SerialTarget>,
    /// The position in the source's journal that each database of the target has.
    positions: BTreeMap<DatabaseId, u64>,
    /// As they were last written. `None` before that.
    libraries: Option<Vec<Bytes>>,
    bucket: Option<Bytes>,
    paused_until: Instant,
}

impl<'a> MirroredSerial<'a> {
    pub fn new(mirror: &'a Mirror) -> MirroredSerial<'a> {
        MirroredSerial {
            mirror,
            copies: SerialCopies::default(),
            targets: BTreeMap::new(),
            positions: BTreeMap::new(),
            libraries: None,
            bucket: None,
            paused_until: Instant::now(),
        }
    }

    async fn write_libraries(&mut self) -> Result<(), Stop> {
        let Mirror { follower, target, filter, .. } = self.mirror;
        let (client, sources) = (target.client(), &self.copies.libraries);
        if *filter == KeyFilter::AllDatabases && self.libraries.as_ref() != Some(sources) {
            let mut outdated = libraries::read_sources(&client, &follower.patience, Quorum::Default).await?;
            outdated.retain(|source| !sources.contains(source));
            LibraryReport::write(&client, &follower.patience, sources, &outdated, RestoreMode::Replace).await?.check()?;
        }
        self.libraries = Some(sources.clone());
        Ok(())
    }

    /// Creates the bucket if it is missing. The target may have other objects in it, which the source's lifecycle rules could expire.
    async fn write_bucket(&mut self) -> Result<(), Stop> {
        let Mirror { follower, target, filter, .. } = self.mirror;
        if let Some(bucket) = bucket_of_prefix(&filter.prefix()).zip(self.copies.bucket.clone())
            && self.bucket.is_none()
        {
            match snapshot::restore(&target.client(), &[bucket], RestoreMode::Keep, 0).await {
                Err(failure) if failure.is_permission_denied() => follower.note(format!("the S3 bucket is left out: {failure}")),
                written => _ = written?,
            }
        }
        self.bucket.clone_from(&self.copies.bucket);
        Ok(())
    }

    async fn write_databases(&mut self) -> Result<(), Stop> {
        let Mirror { follower, target, filter, guard, .. } = self.mirror;
        let (client, prefix) = (target.client(), filter.prefix());

        for (database, copy) in &mut self.copies.databases {
            let writer = self.targets.entry(*database).or_insert_with(|| SerialTarget::new(*database, &follower.patience));
            // Unconfirmed pops go back to their queues, as they would if the source were lost.
            let source = copy.replay.dataset.clone().extract(&[]);
            let names = match copy.changed() {
                Changed::Some { names, flush_ms: None, .. } => names.keys().cloned().collect(),
                _ => {
                    let [wanted, held] = [&source, writer.read(&client).await?].map(|dataset| names_in(dataset, key_name(&prefix)));
                    // A flush or a burst of writes can make the copy reload too. A lost journal leaves it at an earlier position.
                    let position = copy.replay.position();
                    if self.positions.get(database).is_none_or(|written| position < *written) {
                        let listed = Listed { keys: held.len(), extra_keys: held.difference(&wanted).count() };
                        guard.admit(listed, follower.source.clock().latest_ms())?;
                        self.positions.insert(*database, position);
                    }
                    &wanted | &held
                }
            };

            let now_ms = target.clock().earliest_ms();
            let restore = |name: Bytes| KeyRestore {
                item: source.get(&name).and_then(|item| item.at(now_ms)),
                name,
                replaces: Replaceable::Any,
            };
            let count = |_: &Bytes, result| follower.count(usize::from(result != Restored::Unchanged));
            writer.write(&client, names.into_iter().map(restore), target.clock(), count).await?;
            self.positions.insert(*database, copy.replay.position());
            copy.forget_changes(filter);
        }
        Ok(())
    }
}

impl Part for MirroredSerial<'_> {
    async fn catch_up(&mut self) -> Result<u64, Stop> {
        let Mirror { follower, target, filter, .. } = self.mirror;
        sleep_until(self.paused_until).await;
        let as_of_ms = follower.now_ms();
        self.copies.catch_up(follower, filter).await?;

        let is_first = self.libraries.is_none();
        if is_first {
            // The source may never have used a database that the target has.
            let serial = SerialSource { client: &target.client(), filter, patience: &follower.patience };
            for database in serial.databases(Quorum::Default).await?.readable.into_iter().filter(|_| !self.copies.is_partial) {
                self.copies.databases.entry(database).or_default();
            }
        }

        // Jobs may need their functions as soon as they exist.
        self.write_libraries().await?;
        self.write_bucket().await?;
        let began = Instant::now();
        self.write_databases().await?;
        self.paused_until = if is_first { began } else { began + WRITE_SHARE * began.elapsed() };
        Ok(as_of_ms)
    }
}

fn names_in(dataset: &Dataset, prefix: &[u8]) -> BTreeSet<Bytes> {
    dataset.headers(0..dataset.keys().len()).map(|(name, _)| name).filter(|name| name.starts_with(prefix)).collect()
}
