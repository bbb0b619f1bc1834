//! Builds *siblings* as whole values. Siblings are the values of concurrent writes, none of which has replaced the others.
//!
//! A peer reports a *conflict* for each *path*, or place in a document, that has siblings. An application resolves complete
//! documents instead. So if only `b` is in conflict, it gets `{"a":1,"b":2}` and `{"a":1,"b":3}`.

use crate::message::{Found, Value};
use crate::vclock::{Path, copies};

pub(crate) use copies::{MalformedConflicts, to_bytes};

/// Builds whole values from the response to a read of `path`. Each has all undisputed fields, and one value of each field in
/// conflict. Every such value appears at least once.
pub(crate) fn whole_values(found: &Found, path: &str) -> Result<Vec<Value>, MalformedConflicts> {
    let depth = Path::parse(path).map_err(|_| MalformedConflicts)?.depth();
    copies::complete(found.value.as_ref(), &found.conflicts, depth)
}

/// About the size of the [`whole_values`].
pub(crate) fn whole_values_bytes(found: &Found) -> usize {
    // Each copy repeats the undisputed fields, and may repeat one value of each conflict.
    let copies = found.conflicts.iter().map(|conflict| conflict.values.len()).max().unwrap_or(1);
    let largest = |values: &[Value]| values.iter().map(|value| to_bytes(value).len()).max().unwrap_or(0);
    let copy_bytes =
        largest(found.value.as_slice()) + found.conflicts.iter().map(|conflict| largest(&conflict.values)).sum::<usize>();
    copies * copy_bytes
}
