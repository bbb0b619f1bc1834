//! Siblings as whole values. A peer reports conflicts per path, but an application resolves complete documents.

use crate::message::{Found, Value};
use crate::vclock::{Path, copies};

pub(crate) use copies::{MalformedConflicts, to_bytes};

/// Builds whole values from the response to a read of `path`. Each has all undisputed fields, and one value of each field in
/// conflict. Every such value appears at least once.
pub(crate) fn whole_values(found: &Found, path: &str) -> Result<Vec<Value>, MalformedConflicts> {
    let depth = Path::parse(path).map_err(|_| MalformedConflicts)?.depth();
    copies::complete(found.value.as_ref(), &found.conflicts, depth)
}
