//! Mirrors one partition of the source. The changes between two closings are written together, so that transactions stay whole.

use super::Mirror;
use super::guard::Listed;
use super::writes::{Keys, WRITE_DEADLINE};
use crate::backup::log::Position;
use crate::cli::Exit;
use crate::cli::follow::{Part, Stop};
use crate::message::{Failure, FailureKind};
use crate::ops::{CopiedPage, PartitionCopy};
use crate::ring::partition_of;
use bytes::Bytes;
use std::collections::HashSet;
use tokio::time::{Instant, sleep_until};

/// Beyond this, changes are written before their partition has closed (bytes).
const PENDING_BYTES_MAX: usize = 4 << 20;
/// With more changes than this, a partition keeps its turn until they are written, so that a slow target fills no memory (bytes).
const WAITING_BYTES_MAX: usize = 64 << 10;
/// After this many large objects have gone before their upload, it waits for the next round.
const LOSSES_MAX: usize = 100;

pub(super) struct MirroredPartition<'a> {
    mirror: &'a Mirror,
    number: u16,
    copy: PartitionCopy,
    /// The changes that the target may lack, and about their size.
    pending: Keys,
    pending_bytes: usize,
    /// Present during a listing.
    extra: Option<ExtraKeys>,
    /// True if the state file makes the next run list the partition.
    is_unsaved: bool,
    /// A write whose outcome is unknown may take effect until then, and must not overtake a later one.
    quiet_until: Instant,
}

/// The keys that the target had before a listing.
struct ExtraKeys {
    count: usize,
    /// Those that the listing has not named.
    unlisted: HashSet<Box<[u8]>>,
}

impl<'a> MirroredPartition<'a> {
    pub fn new(mirror: &'a Mirror, mut copy: PartitionCopy) -> MirroredPartition<'a> {
        let number = copy.partition(mirror.follower.source.partitions).0;
        let Position { cursor, unsettled } = mirror.state.position(number);
        let may_have_written = !unsettled.is_empty() || (cursor.is_empty() && mirror.has_written.get());
        let is_unsaved = cursor.is_empty();
        copy.resume(cursor);
        unsettled.iter().for_each(|key| copy.refresh(key));

        let quiet_until = if may_have_written { Instant::now() + WRITE_DEADLINE } else { Instant::now() };
        MirroredPartition { mirror, number, copy, pending: Keys::new(), pending_bytes: 0, extra: None, is_unsaved, quiet_until }
    }

    /// Reads pages until the copy closes, and the target has no key that the source lacks.
    async fn read_pages(&mut self) -> Result<(), Stop> {
        let follower = &self.mirror.follower;
        self.copy.reopen();
        loop {
            if self.copy.cursor().is_empty() {
                self.extra = Some(self.list_target().await?);
            }
            match self.copy.next(&follower.source.client()).await {
                Ok(Some(page)) => self.on_page(page).await?,
                Ok(None) if self.refresh_extra_keys()? => {}
                Ok(None) => return Ok(()),
                Err(failure) => {
                    self.copy.resume(self.copy.cursor().clone());
                    return Err(failure.into());
                }
            }
        }
    }

    async fn on_page(&mut self, CopiedPage { is_reset, keys, .. }: CopiedPage) -> Result<(), Stop> {
        if is_reset {
            self.pending.clear();
        }
        for (key, packed) in keys {
            if let Some(extra) = &mut self.extra {
                extra.unlisted.remove(&key[..]);
            }
            self.pending_bytes += key.len() + packed.as_ref().map_or(0, Bytes::len);
            self.pending.insert(key, packed);
        }

        if self.pending_bytes > PENDING_BYTES_MAX {
            self.save_no_position().await?;
            self.write_pending().await?;
        }
        Ok(())
    }

    /// The target's keys that belong to this partition of the source.
    async fn list_target(&self) -> Result<ExtraKeys, Failure> {
        let Mirror { follower, target, target_copies, .. } = self.mirror;
        // A partition is a range of hashes, so the partitions of both clusters nest.
        let common = follower.source.partitions.min(target.partitions);
        let range = self.number / (follower.source.partitions / common);

        let mut unlisted = HashSet::new();
        for mut copy in target_copies.iter().filter(|copy| copy.partition(common).0 == range).cloned() {
            while let Some(page) = copy.next(&target.client()).await? {
                let keys = page.keys.into_iter().filter(|(key, _)| partition_of(key, follower.source.partitions).0 == self.number);
                unlisted.extend(keys.filter(|(_, packed)| packed.is_some()).map(|(key, _)| key[..].into()));
            }
        }
        Ok(ExtraKeys { count: unlisted.len(), unlisted })
    }

    /// Ends a listing. True if the copy has opened again.
    ///
    /// The feed may have delivered a key from a minority, which the listing has missed. So only the feed may delete one.
    fn refresh_extra_keys(&mut self) -> Result<bool, Exit> {
        let Some(ExtraKeys { count, unlisted }) = self.extra.take() else { return Ok(false) };
        self.mirror
            .guard
            .admit(Listed { keys: count, extra_keys: unlisted.len() }, self.mirror.follower.source.clock().latest_ms())?;
        unlisted.iter().for_each(|key| self.copy.refresh(key));
        Ok(!unlisted.is_empty())
    }

    /// For writes before a closing, whose keys may be too many to save.
    async fn save_no_position(&mut self) -> Result<(), Stop> {
        if !std::mem::replace(&mut self.is_unsaved, true) {
            self.mirror.state.set_position(self.number, Position::default());
        }
        Ok(self.mirror.state.save().await?)
    }

    /// Returns the number of keys whose large objects have gone. The copy delivers those again.
    async fn write_pending(&mut self) -> Result<usize, Stop> {
        let is_listing = self.extra.is_some() || self.is_unsaved;
        let lost = self.mirror.write(&self.pending, is_listing).await.inspect_err(|failure| {
            if failure.kind == FailureKind::Unknown {
                self.quiet_until = Instant::now() + WRITE_DEADLINE;
            }
        })?;

        self.mirror.follower.count(self.pending.len());
        self.pending.clear();
        self.pending_bytes = 0;
        lost.iter().for_each(|key| self.copy.refresh(key));
        Ok(lost.len())
    }
}

impl Part for MirroredPartition<'_> {
    async fn catch_up(&mut self) -> Result<u64, Stop> {
        sleep_until(self.quiet_until).await;
        let Mirror { follower, state, .. } = self.mirror;

        for _ in 0..LOSSES_MAX {
            let turns = if self.copy.cursor().is_empty() { &follower.listings } else { &follower.catch_ups };
            let turn = turns.acquire().await;
            let as_of_ms = follower.now_ms();
            self.read_pages().await?;
            let _turn = (self.pending_bytes > WAITING_BYTES_MAX).then_some(turn);
            if self.pending.is_empty() && !self.is_unsaved && state.position(self.number).unsettled.is_empty() {
                return Ok(as_of_ms);
            }

            let cursor = self.copy.cursor().clone();
            if !self.is_unsaved {
                state.set_position(
                    self.number,
                    Position { cursor: cursor.clone(), unsettled: self.pending.keys().cloned().collect() },
                );
                state.save().await?;
            }
            if self.write_pending().await? == 0 {
                state.set_position(self.number, Position { cursor, unsettled: Vec::new() });
                self.is_unsaved = false;
                return Ok(as_of_ms);
            }
        }
        Err(Failure::new(FailureKind::Unavailable, "a large object keeps being replaced before it can be copied").into())
    }
}
