//! Decides whether a backup of a prefix includes the S3 bucket of its objects.

use super::summary::quoted;
use crate::backup::PROTOCOL_FORMAT_BUCKET;
use crate::cli::output;
use crate::message::KeySnapshot;

/// Returns the snapshot of a bucket's key if the backup includes it. `protocol` is the one that the cluster requires.
pub(super) fn include(key: &[u8], snapshot: KeySnapshot, protocol: Option<u16>) -> Option<KeySnapshot> {
    // Any client can write the key, but no configuration is a large object.
    if snapshot.is_empty() || snapshot.objects().next().is_some() {
        return None;
    }
    if protocol < Some(PROTOCOL_FORMAT_BUCKET) {
        leave_out(key, "until `henge cluster upgrade` has run");
        return None;
    }
    Some(snapshot)
}

pub(super) fn leave_out(key: &[u8], reason: &str) {
    output::eprint_line(format!("note: the settings of any S3 bucket, in {}, are left out {reason}", quoted(key)));
}
