//! Paths that may address an element of an array. Only a key's value tells an index from a name that consists of digits.

use super::{Backend, Part, Read};
use crate::evaluate::patch::enters_array;
use crate::message::Failure;
use crate::vclock::Path;
use bytes::Bytes;

/// True if a segment may be an array index.
pub(super) fn may_index(path: &Path) -> bool {
    path.segments().any(|segment| is_number(&segment))
}

/// True if the path ends with an index into an array, so that its delete would move another element there.
pub(crate) async fn is_element(backend: &impl Backend, key: &Bytes, path: &Path, deadline_ms: u32) -> Result<bool, Failure> {
    if !path.segments().last().is_some_and(|segment| is_number(&segment)) {
        return Ok(false);
    }

    // A sample shows every array on the way to the target, at the cost of the target alone.
    let read = Read { part: Part::Sample(vec![path.clone()]), last_writer_wins: true, deadline_ms, ..Read::of(key.clone()) };
    let (lookup, _) = read.send_or_stale(backend).await?;
    Ok(lookup.into_found().and_then(|found| found.value).is_some_and(|value| enters_array(&value, &Path::ROOT, path)))
}

fn is_number(segment: &str) -> bool {
    segment.bytes().all(|byte| byte.is_ascii_digit())
}
