//! The large objects of a cluster, and the space that is yet to be reclaimed.

use super::Report;
use crate::cli::output::bytes_text;
use crate::object::ObjectUsage;

/// A line about large objects, for all peers that responded; `None` if they have nothing to report.
pub(super) fn summary(reports: &[Report]) -> Option<String> {
    let sum =
        |field: fn(ObjectUsage) -> u64| reports.iter().filter_map(|report| report.objects).map(field).fold(0, u64::saturating_add);
    let objects = sum(|usage| usage.objects);
    let bytes = [sum(|usage| usage.stored_bytes), sum(|usage| usage.uploading_bytes), sum(|usage| usage.pending_bytes)];
    let [stored, uploading, pending] = bytes.map(bytes_text);
    (objects > 0 || bytes != [0; 3])
        .then(|| format!("Objects: {objects} ({stored}), {uploading} uploading, {pending} pending reclamation"))
}
