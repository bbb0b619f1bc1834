//! Restores a key that takes several writes: one for each large object, and one for each part of its other versions.
//!
//! Before each write, the key's digest shows how many parts it has. The write is conditional on the tag seen with that digest. An
//! interrupted restore therefore continues where it stopped, and a write with an unknown outcome is never applied twice.

use super::Target;
use super::bookmark::Bookmark;
use super::input::{HeldKey, Input, LargeKey, ObjectData, WRITE_BYTES_MAX};
use crate::cli::backup::source::Objects;
use crate::cli::backup::summary::quoted;
use crate::client::Client;
use crate::client::upload::{INTERRUPTIONS_MAX, UploadError};
use crate::message::{Condition, ETag, Failure, FailureKind, KeySnapshot, Mutation, RestoreMode, Restored};
use crate::ops::{Change, Guard, Upload, Verdict, Write, WriteOptions, Written, snapshot};
use crate::system::SystemRuntime;
use bytes::Bytes;
use std::sync::atomic::Ordering::Relaxed;
use tokio::io::AsyncRead;

/// A key that is being restored part by part.
struct KeyInParts<'a> {
    target: &'a Target,
    key: &'a Bytes,
    parts: Vec<KeySnapshot>,
    bookmark: Option<&'a Bookmark>,
    /// The effect of the first write, once that has been attempted.
    written: Option<Restored>,
}

/// The state of a key in the cluster.
struct Probe {
    /// The number of leading parts that make up the key; `None` if it has other contents.
    parts: Option<usize>,
    etag: Option<ETag>,
    /// True if the restore may change the key from this state.
    is_replaceable: bool,
}

/// Restores a key, and consumes its data. Returns `None` if the backup withdraws the key, or ends within it.
pub(super) async fn restore(target: &Target, large: &LargeKey, input: &mut Input) -> Result<Option<Restored>, Failure> {
    let LargeKey { key, snapshot, bookmark } = large;
    let mut state = KeyInParts { bookmark: bookmark.as_ref(), ..KeyInParts::new(target, key, snapshot) };
    let restored = if has_expired(target, snapshot) {
        Ok(Some(Restored::Expired))
    } else if target.is_dry_run {
        state.preview().await.map(Some)
    } else {
        state.write_all(input).await
    };
    if restored.as_ref().is_err_and(|failure| !super::is_rejection(failure)) {
        // This ends the whole restore, so the rest of the key's data need not be read.
        return restored;
    }

    let is_withdrawn = input.finish_key().await;
    if !is_withdrawn {
        return restored;
    }

    // What was written would conflict with the key's next record.
    if state.written.is_some() {
        target.patience.retry(|| state.delete()).await?;
    }
    Ok(None)
}

/// Like [`restore`], but independent of the backup's input, so that many can run at once.
pub(super) async fn restore_held(target: &Target, held: HeldKey) -> Result<Option<Restored>, Failure> {
    // Comparing a key first is one transaction of three. It can be saved while the keys turn out to be absent.
    if target.writes_at_once() && target.expects_absent_keys.load(Relaxed) && create(target, &held).await {
        return Ok(Some(Restored::Created));
    }

    let HeldKey { key, snapshot, objects, .. } = held;
    let mut input = Input::of_objects(&objects);
    let restored = restore(target, &LargeKey { key, snapshot, bookmark: Some(Bookmark::Memory(objects)) }, &mut input).await?;
    target.expects_absent_keys.store(restored == Some(Restored::Created), Relaxed);
    Ok(restored)
}

/// Deletes a key, if the restore may replace it.
pub(super) async fn delete(target: &Target, key: &Bytes) -> Result<Restored, Failure> {
    let state = KeyInParts::new(target, key, &KeySnapshot::default());
    let attempt = || async {
        match state.probe(&[0]).await? {
            Probe { parts: Some(_), .. } | Probe { etag: None, .. } => Ok(Restored::Unchanged),
            Probe { is_replaceable: false, .. } => Ok(Restored::Conflict),
            Probe { etag: Some(etag), .. } if target.is_dry_run || state.delete_version(etag).await? => Ok(Restored::Deleted),
            Probe { .. } => Err(racing_client()),
        }
    };
    target.patience.retry(attempt).await
}

impl Target {
    /// Makes a key equal to its snapshot in another cluster. False if a large object has gone from there.
    pub(in crate::cli) async fn copy_from(&self, source: &Client, key: &Bytes, snapshot: KeySnapshot) -> Result<bool, Failure> {
        if has_expired(self, &snapshot) {
            return delete(self, key).await.map(|_| true);
        }
        if KeyInParts::new(self, key, &snapshot).preview().await? == Restored::Unchanged {
            return Ok(true);
        }

        let mut input = Input::of_download(Objects::of(source, key, &snapshot));
        let restored = restore(self, &LargeKey { key: key.clone(), snapshot, bookmark: None }, &mut input).await?;
        Ok(restored.is_some_and(|restored| !matches!(restored, Restored::Conflict | Restored::Expired)))
    }
}

/// Makes one attempt to upload a key that is a single object, on the condition that it is absent. Returns true if that has worked.
async fn create(target: &Target, HeldKey { key, snapshot, objects, .. }: &HeldKey) -> bool {
    let parts = snapshot.parts(WRITE_BYTES_MAX);
    let ([part], [data]) = (&parts[..], &objects[..]) else { return false };
    if has_expired(target, snapshot) {
        return false;
    }

    let sent = send(target, key, part, Condition::Absent, RestoreMode::Replace, &mut &data[..]).await;
    matches!(sent, Ok(Verdict::Applied { .. }))
}

impl<'a> KeyInParts<'a> {
    fn new(target: &'a Target, key: &'a Bytes, snapshot: &KeySnapshot) -> KeyInParts<'a> {
        KeyInParts { target, key, parts: snapshot.parts(WRITE_BYTES_MAX), bookmark: None, written: None }
    }

    /// The result that [`KeyInParts::write_all`] would have.
    async fn preview(&self) -> Result<Restored, Failure> {
        let digests = self.digests();
        Ok(match self.target.patience.retry(|| self.probe(&digests)).await? {
            Probe { parts: Some(parts), .. } if parts == self.parts.len() => Restored::Unchanged,
            Probe { is_replaceable: false, .. } => Restored::Conflict,
            Probe { parts: Some(_), .. } => Restored::Created,
            Probe { parts: None, .. } => Restored::Replaced,
        })
    }

    async fn write_all(&mut self, input: &mut Input) -> Result<Option<Restored>, Failure> {
        for index in 0..self.parts.len() {
            let mut data = input.object(data_length(&self.parts[index]));
            let is_written = self.write_part(index, &mut data).await?;
            if data.skip().await.is_err() {
                return Ok(None);
            }
            if !is_written {
                return Ok(Some(Restored::Conflict));
            }
        }
        Ok(Some(self.written.unwrap_or(Restored::Unchanged)))
    }

    /// Writes one part unless the key has it already. Returns false if the key has other contents, or the data ends early.
    async fn write_part(&mut self, index: usize, data: &mut ObjectData<'_>) -> Result<bool, Failure> {
        let mut retry = self.target.patience.retries();
        let mut interruptions = 0;
        let mut last_failure = None;

        loop {
            let digests = self.digests();
            if digests[index] == digests[index + 1] {
                // The part has expired.
                return Ok(true);
            }

            let Probe { parts, etag, is_replaceable } = self.target.patience.retry(|| self.probe(&digests)).await?;
            let (mode, effect) = match parts {
                Some(parts) if parts > index => return Ok(true),
                _ if !is_replaceable => return Ok(false),
                // An absent key may have expired versions, which must not stay beside the new ones.
                Some(_) if digests[index] == 0 => (RestoreMode::Replace, Restored::Created),
                None if digests[index] == 0 => (RestoreMode::Replace, Restored::Replaced),
                Some(parts) if parts == index => (RestoreMode::Add, Restored::Created),
                _ => return Ok(false),
            };

            self.written.get_or_insert(effect);
            let condition = etag.map_or(Condition::Absent, |etag| Condition::Matches(vec![etag]));

            // The main input cannot rewind, so data that a failed attempt has consumed must be read again from the bookmark.
            let partial_upload_failure = if data.is_started { last_failure } else { None };
            let sent = match (partial_upload_failure, self.bookmark) {
                (None, _) => send(self.target, self.key, &self.parts[index], condition, mode, data).await,
                (Some(failure), None) => return Err(self.cannot_resend(failure, "the backup is not a regular file")),
                (Some(failure), Some(bookmark)) => {
                    // Only the main input can tell whether the backup withdraws the key.
                    if data.skip().await.is_err() {
                        return Ok(false);
                    }
                    match self.resend(index, condition, mode, bookmark).await {
                        Err(UploadError::Source(_)) => return Err(self.cannot_resend(failure, "the backup has become unreadable")),
                        sent => sent,
                    }
                }
            };

            let failure = match sent {
                Ok(Verdict::Applied { .. }) => return Ok(true),
                Ok(Verdict::ConditionFailed { .. }) => racing_client(),
                Err(UploadError::Interrupted(failure)) if interruptions < INTERRUPTIONS_MAX => {
                    // The time spent uploading was no outage.
                    interruptions += 1;
                    retry = self.target.patience.retries();
                    failure
                }
                Err(UploadError::Request(failure) | UploadError::Interrupted(failure)) => failure,
                Err(UploadError::Source(_)) => return Ok(false),
            };
            retry.after(&SystemRuntime, failure.clone()).await?;
            last_failure = Some(failure);
        }
    }

    /// Like [`send`], but reads the part's data a second time.
    async fn resend(
        &self,
        index: usize,
        condition: Condition,
        mode: RestoreMode,
        bookmark: &Bookmark,
    ) -> Result<Verdict, UploadError> {
        let mut input = Input::reread(bookmark).map_err(UploadError::Source)?;
        for earlier in &self.parts[..index] {
            input.object(data_length(earlier)).skip().await.map_err(UploadError::Source)?;
        }

        let part = &self.parts[index];
        send(self.target, self.key, part, condition, mode, &mut input.object(data_length(part))).await
    }

    fn cannot_resend(&self, failure: Failure, reason: &str) -> Failure {
        let message = format!("cannot upload key {} ({failure}), nor send it again, because {reason}", quoted(self.key));
        Failure { message, ..failure }
    }

    /// Deletes the key if it consists of parts.
    async fn delete(&self) -> Result<(), Failure> {
        if let Probe { parts: Some(_), etag: Some(etag), .. } = self.probe(&self.digests()).await? {
            self.delete_version(etag).await?;
        }
        Ok(())
    }

    /// False if the key has another tag by now.
    async fn delete_version(&self, etag: ETag) -> Result<bool, Failure> {
        let options = only_if(Condition::Matches(vec![etag]));
        let written = Write { key: self.key.clone(), change: Change::DELETE_KEY, options }.send(&self.target.client).await?;
        Ok(!matches!(written, Written::Transacted(outcome) if !outcome.succeeded()))
    }

    /// The key's digest, as of now, after each number of parts from none to all.
    fn digests(&self) -> Vec<u128> {
        let mut sum = 0u128;
        let now_ms = self.target.clock.earliest_ms();
        let sums = self.parts.iter().map(|part| {
            sum = sum.wrapping_add(KeySnapshot::of(part.entry(), now_ms).digest());
            sum
        });
        std::iter::once(0).chain(sums).collect()
    }

    async fn probe(&self, digests: &[u128]) -> Result<Probe, Failure> {
        // Expired parts repeat a digest, and the last of them counts.
        let expected = self.target.expected_digest(self.key);
        let candidates = Vec::from_iter(digests.iter().rev().copied().chain([expected]));
        let (index, etag) = snapshot::find_digest(&self.target.client, self.key.clone(), &candidates).await?;

        // A key that has some of the parts is one whose restore was interrupted. An undo does not create one that was deleted later.
        let is_expected = index.is_some_and(|index| candidates[index] == expected || candidates[index] != 0);
        let is_replaceable = is_expected || self.target.mode == RestoreMode::Replace;
        Ok(Probe { parts: index.and_then(|index| self.parts.len().checked_sub(index)), etag, is_replaceable })
    }
}

/// Writes one part. `data` is that of its large object, if it has one.
async fn send(
    target: &Target,
    key: &Bytes,
    part: &KeySnapshot,
    condition: Condition,
    mode: RestoreMode,
    data: &mut (dyn AsyncRead + Send + Unpin + '_),
) -> Result<Verdict, UploadError> {
    let client = &target.client;
    let key = key.clone();
    let Some(object) = part.objects().next() else {
        let restored = snapshot::restore_if(client, key, condition, part.encode(), mode).await;
        return restored.map_err(UploadError::Request);
    };

    let upload = Upload { key, content_type: object.content_type, length: Some(object.length), options: only_if(condition) };
    client.upload(&upload, Some(Mutation::Restore(part.encode(), mode)), data).await.map(|sent| sent.verdict)
}

fn racing_client() -> Failure {
    Failure::new(FailureKind::Unavailable, "another client is changing the key")
}

fn has_expired(target: &Target, snapshot: &KeySnapshot) -> bool {
    KeySnapshot::of(snapshot.entry(), target.clock.earliest_ms()).is_empty()
}

/// The size of a part's large object, in bytes; 0 without one.
fn data_length(part: &KeySnapshot) -> u64 {
    part.objects().next().map_or(0, |object| object.length)
}

fn only_if(condition: Condition) -> WriteOptions {
    WriteOptions { guard: Guard::of([condition]), ..WriteOptions::default() }
}
