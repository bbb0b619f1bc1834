//! Examines the objects and uploads of a bucket page by page, and ends those that have expired.

use super::{Candidate, Lifecycle, Pass, SKEW_MARGIN_MS, Stage, checked_time};
use crate::base::concurrent::for_each_concurrent;
use crate::broken::{mutant, unless_mutant};
use crate::limits::s3::{LIFECYCLE_BATCH_OBJECTS, LIFECYCLE_PAUSE_MS_MIN, PAGE_ENTRIES_MAX, PAGE_MS_MAX};
use crate::message::operation::Edit;
use crate::message::{Condition, KeyStep, TransactionRequest};
use crate::ops::s3::list::Names;
use crate::ops::s3::{Bucket, Code, Configuration, Error, ListQuery, Object, S3Backend, UploadId};
use crate::ops::{Consistency, Runtime};
use crate::vclock::CheckedTime;
use bytes::Bytes;
use std::time::Duration;

/// How often a page with failures is repeated, before its remaining objects are left to the next pass.
const PAGE_REPEATS_MAX: u8 = 3;
/// No delete starts on older rules, such as those that a peer read before it was frozen.
const RULES_AGE_MAX: Duration = Duration::from_secs(2);

/// The result of one page of a pass.
#[derive(Default, Debug)]
pub struct PageReport {
    pub examined: usize,
    /// Objects and uploads.
    pub deleted: usize,
    /// The last one, if there were several.
    pub failure: Option<Error>,
}

impl<B: S3Backend> Bucket<B> {
    /// Runs the next page of a pass, and returns the state after it.
    pub(super) async fn expire_page(&self, lifecycle: &Lifecycle) -> Result<(Pass, PageReport), Error> {
        let pass = lifecycle.pass.clone();
        let mut report = PageReport::default();
        let Some(stage) = lifecycle.stages().nth(pass.prefix) else {
            return Ok((Pass { day: pass.day, ..Pass::default() }, report));
        };

        let query = ListQuery { after: pass.after.clone(), limit: PAGE_ENTRIES_MAX, ..ListQuery::default() };
        let listing = match stage {
            Stage::Objects { prefix } => {
                let query = ListQuery { prefix: prefix.to_string().into(), ..query };
                Names { root: &self.key(b""), suffix_bytes: 0, query: &query }.run(&self.backend, async |_| Ok(Some(()))).await?
            }
            Stage::Uploads => self.walk_uploads(&query, async |_| Ok(Some(()))).await?,
        };
        let names: Vec<Bytes> = listing.entries.into_iter().map(|(name, ())| name).collect();

        let runtime = self.backend.runtime();
        let deadline = runtime.monotonic() + Duration::from_millis(PAGE_MS_MAX);
        let mut next = listing.next;
        for batch in names.chunks(LIFECYCLE_BATCH_OBJECTS) {
            let began = runtime.monotonic();
            self.expire_batch(stage, batch, &mut report).await;

            // Rest for as long as the batch took, so that the pass slows down in a busy cluster.
            let elapsed = runtime.monotonic().saturating_sub(began);
            runtime.sleep(elapsed.clamp(Duration::from_millis(LIFECYCLE_PAUSE_MS_MIN), Duration::from_millis(PAGE_MS_MAX))).await;
            if runtime.monotonic() >= deadline {
                next = batch.last().cloned();
                break;
            }
        }

        let pass = match next {
            // Most failures are brief, but one damaged key must not stop the pass for good.
            _ if report.failure.is_some() && pass.repeats < PAGE_REPEATS_MAX => Pass { repeats: pass.repeats + 1, ..pass },
            Some(after) => Pass { after, repeats: 0, ..pass },
            None => Pass { prefix: pass.prefix + 1, after: Bytes::new(), repeats: 0, ..pass },
        };
        Ok((pass, report))
    }

    async fn expire_batch(&self, stage: Stage<'_>, names: &[Bytes], report: &mut PageReport) {
        report.examined += names.len();
        let count = |_, result| {
            match result {
                Ok(true) => report.deleted += 1,
                Ok(false) => {}
                Err(error) => report.failure = Some(error),
            }
            true
        };
        match stage {
            Stage::Objects { .. } => for_each_concurrent(names.len(), names.iter().map(|name| self.expire(name)), count).await,
            Stage::Uploads => for_each_concurrent(names.len(), names.iter().map(|entry| self.expire_upload(entry)), count).await,
        }
    }

    /// Deletes an object if the current rules have expired it, and returns whether it did.
    pub async fn expire(&self, name: &[u8]) -> Result<bool, Error> {
        // Most objects are not due, which a plain read shows.
        let key = self.key(name);
        let time = checked_time(&self.backend)?;
        let is_due = |object: Object| has_expired(self.configuration(), name, &object, time);
        if !self.read(&key, Consistency::Strict).await?.is_some_and(is_due) {
            return Ok(false);
        }

        // A plain read can return a write in flight, which the read of its time may then miss.
        let Some(mut object) = self.read_undated(&key, Consistency::Linearizable).await? else { return Ok(false) };
        let Some(stored_ms) = self.stored_ms(&key, &object).await? else { return Ok(false) };
        object.attributes.modified_ms = object.attributes.modified_ms.max(unless_mutant!(LifecycleTrustsWriter, stored_ms, 0));

        // The rules are read last, and the delete is not retried, so none starts long after its rule was removed.
        if !self.is_still_due(|configuration, time| has_expired(configuration, name, &object, time)).await? {
            return Ok(false);
        }

        let unchanged = unless_mutant!(LifecycleDeletesBlindly, Condition::Matches(vec![object.version]), Condition::Present);
        let delete = KeyStep::new(key).when(unchanged).then(Edit::DELETE_KEY);
        Ok(self.backend.transact(TransactionRequest::new([delete])).await?.succeeded())
    }

    /// Aborts the upload of an entry of [`Bucket::list_uploads`] if the current rules have expired it, and returns whether it did.
    async fn expire_upload(&self, entry: &Bytes) -> Result<bool, Error> {
        mutant!(LifecycleKeepsUploads, return Ok(false));
        let Some((name, id)) = UploadId::split(entry) else { return Ok(false) };
        if !has_upload_expired(self.configuration(), &name, id.initiated_ms, checked_time(&self.backend)?) {
            return Ok(false);
        }

        // The id has the time of a frontend, whose clock nothing checks.
        let mut initiated_ms = match self.written_ms(&self.listed_key(entry)).await? {
            0 => return Ok(false),
            listed_ms => listed_ms.max(id.initiated_ms),
        };
        mutant!(LifecycleTrustsUploadId, initiated_ms = id.initiated_ms);
        if !self.is_still_due(|configuration, time| has_upload_expired(configuration, &name, initiated_ms, time)).await? {
            return Ok(false);
        }

        match self.abort_upload(&name, id).await {
            Err(error) if error.code == Code::NoSuchUpload => Ok(false),
            aborted => aborted.map(|()| true),
        }
    }

    /// Asks `is_due` with the current rules, and a time that the other members confirm.
    async fn is_still_due(&self, is_due: impl Fn(&Configuration, CheckedTime) -> bool) -> Result<bool, Error> {
        let time = checked_time(&self.backend)?;
        let rules_read_at = self.backend.runtime().monotonic();
        let configuration = self.current_configuration().await?;
        let configuration = unless_mutant!(LifecycleKeepsRules, configuration, self.configuration().clone().into());
        if !is_due(&configuration, time) {
            return Ok(false);
        }

        if self.backend.runtime().monotonic() > rules_read_at + RULES_AGE_MAX {
            return Err(Code::SlowDown.because("reading the lifecycle rules took so long that they may have changed"));
        }
        Ok(true)
    }
}

fn has_expired(configuration: &Configuration, name: &[u8], object: &Object, time: CheckedTime) -> bool {
    let expiry = configuration.lifecycle.as_ref().and_then(|lifecycle| lifecycle.expiry(Candidate::of(name, object)));
    expiry.is_some_and(|(time_ms, _)| time_ms.saturating_add(SKEW_MARGIN_MS) <= time.unix_ms())
}

fn has_upload_expired(configuration: &Configuration, name: &[u8], initiated_ms: u64, time: CheckedTime) -> bool {
    let abort = configuration.lifecycle.as_ref().and_then(|lifecycle| lifecycle.abort_time(name, initiated_ms));
    abort.is_some_and(|(time_ms, _)| time_ms.saturating_add(SKEW_MARGIN_MS) <= time.unix_ms())
}
