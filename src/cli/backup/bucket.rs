//! Decides whether a backup of a prefix includes the S3 bucket of its objects.

use super::source::{unreadable, whole};
use super::summary::quoted;
use crate::cli::key_filter::KeyFilter;
use crate::cli::patience::Patience;
use crate::cli::{Exit, output};
use crate::client::Client;
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{KeySnapshot, Quorum};
use crate::ops::snapshot;

/// Says only once that it may not read the bucket.
#[derive(Default)]
pub(in crate::cli) struct BucketReader {
    was_denied: bool,
}

impl BucketReader {
    /// The S3 bucket of the selected objects, if the backup includes one.
    pub async fn read(
        &mut self,
        client: &Client,
        filter: &KeyFilter,
        r: Quorum,
        patience: &Patience,
    ) -> Result<Option<KeySnapshot>, Exit> {
        let Some(key) = bucket_of_prefix(&filter.prefix()).filter(|_| !self.was_denied) else { return Ok(None) };

        match patience.retry(|| snapshot::read(client, key.clone(), r, u32::MAX)).await {
            Ok((read, _)) => Ok(whole(read)?.and_then(|(snapshot, _)| include(snapshot))),
            // A token for the objects alone can still back up those.
            Err(failure) if failure.is_permission_denied() => {
                self.was_denied = true;
                leave_out(&key, "since the token may not read that key; give it that prefix too");
                Ok(None)
            }
            Err(failure) => Err(unreadable(&key, failure)),
        }
    }
}

/// Returns the snapshot of a bucket's key if the backup includes it.
pub(super) fn include(snapshot: KeySnapshot) -> Option<KeySnapshot> {
    // Any client can write the key, but no configuration is a large object.
    (!snapshot.is_empty() && snapshot.objects().next().is_none()).then_some(snapshot)
}

pub(super) fn leave_out(key: &[u8], reason: &str) {
    output::eprint_line(format!("note: the settings of any S3 bucket, in {}, are left out {reason}", quoted(key)));
}
