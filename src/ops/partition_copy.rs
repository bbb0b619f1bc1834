//! Copies the keys of one partition, so that the copy has all or nothing of each transaction.
//!
//! The change feed lists the keys, and then keeps the copy current. The partition's proposer has a *mark*, which changes whenever a
//! transaction of several keys writes. The copy is *closed* once it has caught up between two readings of the same mark: the first
//! reading has committed all earlier transactions, and the second shows that there were no others. If that fails repeatedly, the
//! first reading asks the proposer to *hold* transactions until the second. Only progress depends on that.
//!
//! A continuous backup or a mirror *reopens* the copy again and again. The last reading then serves as the first of the next closing.

use super::{FeedBackend, Follower, Part, Retry, unexpected_reply};
use crate::broken::{mutant, unless_mutant};
use crate::message::changes::Subject;
use crate::message::{Condition, Failure, FailureKind, KeyStep, TransactionRequest, Value};
use crate::ops::Runtime;
use crate::ring::{PartitionId, partition_of};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The first attempt spans the whole listing, and the second a few round trips.
const ATTEMPTS_WITHOUT_HOLD: u32 = 2;
/// Every other page is a comparison, which has no events. After this many in a row, some key cannot be read.
const EMPTY_PAGES_MAX: u32 = 8;
/// Further listings count against the patience. One listing alone may take longer than that.
const FREE_RESETS: u32 = 8;

#[derive(Clone, Debug)]
pub struct PartitionCopy {
    follower: Follower,
    /// A key of the partition and of the subject, which need not exist.
    probe: Bytes,
    stage: Stage,
    as_of_ms: Option<u64>,
    /// That time at the start of the stage. Another one shows that the owners have been compared since, whatever the clocks say.
    earlier_as_of_ms: Option<u64>,
    /// The retries of one request.
    patience: Retry,
    failed_closings: Setbacks,
    empty_pages: Setbacks,
    resets: Setbacks,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The first reading of the mark is next.
    Opening,
    /// It catches up after that reading.
    Open {
        mark: i64,
    },
    /// It catches up after a pause, so that a hold will be short.
    Draining,
    Closed {
        mark: i64,
    },
    /// It has been reopened, and no key has changed yet. If none does, it needs no reading to close.
    Unchanged {
        mark: i64,
    },
}

/// Counts one kind of setback, and paces those that are not free.
#[derive(Clone, Debug, Default)]
struct Setbacks {
    count: u32,
    retry: Option<Retry>,
}

#[derive(Debug)]
pub struct CopiedPage {
    /// True if the copy must first be emptied.
    pub is_reset: bool,
    /// Keys in ascending order, each with its encoded snapshot, or with `None` if it is gone.
    pub keys: Vec<(Bytes, Option<Bytes>)>,
    /// True if the coordinator has other clients.
    pub has_clients: bool,
}

impl PartitionCopy {
    /// One copy for each partition that can have keys of the subject. Each gives up when something has failed for `patience`.
    pub fn of_each_partition(subject: &Subject, partition_count: u16, patience: Duration) -> Vec<PartitionCopy> {
        let copy = |probe: Bytes| {
            let mut follower = Follower::new(subject.clone());
            follower.request.wait_ms = 0;
            follower.request.takes_snapshots = true;
            follower.request.partition_of = Some(probe.clone());
            PartitionCopy {
                follower,
                probe,
                stage: Stage::Opening,
                as_of_ms: None,
                earlier_as_of_ms: None,
                patience: Retry::for_up_to(patience),
                failed_closings: Setbacks::default(),
                empty_pages: Setbacks::default(),
                resets: Setbacks::default(),
            }
        };
        probes(subject, partition_count).into_iter().map(copy).collect()
    }

    /// The partition that it copies.
    pub fn partition(&self, partition_count: u16) -> PartitionId {
        partition_of(&self.probe, partition_count)
    }

    /// Replaces the retries.
    pub(crate) fn retrying(self, patience: Retry) -> PartitionCopy {
        PartitionCopy { patience, ..self }
    }

    /// Limits the keys of later pages.
    pub fn set_page_keys(&mut self, keys: u32) {
        self.follower.request.limit = keys;
    }

    /// Has a key delivered again before the copy closes. A closed copy opens again.
    pub fn refresh(&mut self, key: &[u8]) {
        self.follower.refresh_at(key, Some(0));
        self.as_of_ms = None;
        if matches!(self.stage, Stage::Closed { .. }) {
            self.begin(Stage::Draining);
        }
    }

    /// Lets a closed copy catch up with later changes, and close again.
    pub fn reopen(&mut self) {
        if let Stage::Closed { mark } = self.stage {
            self.begin(Stage::Unchanged { mark });
        }
    }

    /// The cursor after the last page. It is empty if the next page begins a listing.
    pub fn cursor(&self) -> &Bytes {
        &self.follower.request.cursor
    }

    /// Continues from the cursor after any page, also one of another process, with new patience. Call this after a failure.
    pub fn resume(&mut self, cursor: Bytes) {
        // The next page may end a round of comparisons from before the reading of the mark.
        let is_in_round = unless_mutant!(ResumedCopyIsCurrent, !cursor.is_empty(), false);
        self.follower.request.cursor = cursor;
        self.as_of_ms = None;
        self.forget_setbacks();
        self.begin(if is_in_round { Stage::Draining } else { Stage::Opening });
    }

    /// The next page to apply. `None` once the copy is closed.
    pub async fn next(&mut self, backend: &impl FeedBackend) -> Result<Option<CopiedPage>, Failure> {
        loop {
            let has_caught_up = self.as_of_ms.is_some() && self.as_of_ms != self.earlier_as_of_ms;
            match self.stage {
                Stage::Opening => {
                    let mark = self.read_mark(backend, Condition::MarkAndHold).await?;
                    self.begin(Stage::Open { mark });
                }
                Stage::Open { mark } if has_caught_up => self.close(backend, mark).await?,
                Stage::Draining if has_caught_up => self.begin(Stage::Opening),
                Stage::Unchanged { mark } if has_caught_up => self.begin(Stage::Closed { mark }),
                Stage::Open { .. } | Stage::Draining | Stage::Unchanged { .. } => return self.read_page(backend).await.map(Some),
                Stage::Closed { .. } => return Ok(None),
            }
        }
    }

    fn begin(&mut self, stage: Stage) {
        self.stage = stage;
        self.earlier_as_of_ms = self.as_of_ms;
        self.empty_pages = Setbacks::default();
    }

    fn forget_setbacks(&mut self) {
        self.failed_closings = Setbacks::default();
        self.resets = Setbacks::default();
    }

    async fn close(&mut self, backend: &impl FeedBackend, mark: i64) -> Result<(), Failure> {
        let mut is_closed = self.read_mark(backend, Condition::MarkAndRelease).await? == mark;
        mutant!(CopyClosesUnchecked, is_closed = true);
        if is_closed {
            self.forget_setbacks();
            self.begin(Stage::Closed { mark });
            return Ok(());
        }

        let reason = "its transactions did not pause for long enough to copy them whole";
        let has_paused = self.failed_closings.add(ATTEMPTS_WITHOUT_HOLD, &self.patience, backend.runtime(), reason).await?;
        self.begin(if has_paused { Stage::Draining } else { Stage::Opening });
        Ok(())
    }

    /// `with_hold` is the condition for an attempt that asks for a hold.
    async fn read_mark(&self, backend: &impl FeedBackend, with_hold: Condition) -> Result<i64, Failure> {
        let holds = unless_mutant!(CopyNeverHolds, self.failed_closings.count >= ATTEMPTS_WITHOUT_HOLD, false);
        let condition = if holds { with_hold } else { Condition::Mark };
        let transaction = TransactionRequest::new([KeyStep::on(self.probe.clone(), Part::SUMMARY).when(condition)]);
        let outcome = self.patience.clone().run(backend.runtime(), || backend.transact(transaction.clone())).await?;
        outcome.results.first().and_then(|result| result.number).ok_or_else(unexpected_reply)
    }

    async fn read_page(&mut self, backend: &impl FeedBackend) -> Result<CopiedPage, Failure> {
        let runtime = backend.runtime();
        let request = self.follower.next_request(runtime.wall_ms());
        let reply = self.patience.clone().run(runtime, || backend.changes(request.clone())).await?;
        let page = self.follower.on_reply(reply, runtime.wall_ms());
        self.as_of_ms = page.as_of_ms;
        if let Stage::Unchanged { mark } = self.stage
            && unless_mutant!(ReopenedCopyStaysClosed, page.is_reset || !page.events.is_empty(), false)
        {
            self.stage = Stage::Open { mark };
        }

        if page.cursor.is_empty() {
            let reason = "its keys change faster than the peers can log them; give the peers more --memory";
            self.resets.add(FREE_RESETS, &self.patience, runtime, reason).await?;
        } else if page.events.is_empty() {
            let reason = "a majority of its owners cannot read some key, or they disagree about it";
            self.empty_pages.add(EMPTY_PAGES_MAX, &self.patience, runtime, reason).await?;
        } else {
            self.empty_pages = Setbacks::default();
        }

        let has_clients = page.events.iter().any(|(_, found)| found.as_ref().is_some_and(|found| found.reports_clients()));
        let mut keys = Vec::with_capacity(page.events.len());
        for (key, found) in page.events {
            keys.push(match found.map(|found| found.value) {
                None => (key, None),
                Some(Some(Value::Bytes(packed))) => (key, Some(packed)),
                Some(_) => return Err(unexpected_reply()),
            });
        }
        keys.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Ok(CopiedPage { is_reset: page.is_reset, keys, has_clients })
    }
}

impl Setbacks {
    /// Pauses after all but the first `free` ones, and returns true then. Fails once the patience has ended.
    async fn add(&mut self, free: u32, patience: &Retry, runtime: &impl Runtime, reason: &str) -> Result<bool, Failure> {
        self.count += 1;
        if self.count <= free {
            return Ok(false);
        }

        let retry = self.retry.get_or_insert_with(|| patience.clone());
        retry.after(runtime, Failure::new(FailureKind::Unavailable, reason)).await.map(|()| true)
    }
}

/// One key of the subject in each of its partitions.
fn probes(subject: &Subject, partition_count: u16) -> Vec<Bytes> {
    if subject.has_one_partition() {
        return vec![subject.as_bytes().clone()];
    }

    let prefix: &[u8] = if let Subject::Prefix(prefix) = subject { prefix } else { b"" };
    let mut probes = BTreeMap::new();
    for number in 0u64.. {
        let key = [prefix, number.to_string().as_bytes()].concat();
        probes.entry(partition_of(&key, partition_count)).or_insert(key);
        if probes.len() == usize::from(partition_count) {
            break;
        }
    }
    probes.into_values().map(Bytes::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::DatabaseId;

    #[test]
    fn each_partition_of_a_subject_has_a_probe_that_it_covers() {
        let of_database = DatabaseId::new(3).unwrap().key(b"");
        let prefixes = [("a", 64), ("a{", 64), ("{}", 64), ("a{b}", 1)].map(|(prefix, count)| (Bytes::from(prefix), count));
        let subjects = prefixes.into_iter().chain([(of_database, 64)]).map(|(prefix, count)| (Subject::Prefix(prefix), count));
        for (subject, count) in subjects.chain([(Subject::AllDatabases, 64)]) {
            let probes = probes(&subject, 64);
            assert!(probes.iter().all(|probe| subject.covers(probe)) && probes.len() == count, "{subject:?}");
            assert!(probes.is_sorted_by(|a, b| partition_of(a, 64) < partition_of(b, 64)));
        }
    }
}
