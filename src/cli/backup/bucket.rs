//! Decides whether a backup of a prefix includes the S3 bucket of its objects.

use super::summary::quoted;
use crate::cli::output;
use crate::message::KeySnapshot;

/// Returns the snapshot of a bucket's key if the backup includes it.
pub(super) fn include(snapshot: KeySnapshot) -> Option<KeySnapshot> {
    // Any client can write the key, but no configuration is a large object.
    (!snapshot.is_empty() && snapshot.objects().next().is_none()).then_some(snapshot)
}

pub(super) fn leave_out(key: &[u8], reason: &str) {
    output::eprint_line(format!("note: the settings of any S3 bucket, in {}, are left out {reason}", quoted(key)));
}
