//! The indexes of fields that queries have built.

use crate::gateway::text::bytes_text;
use crate::message::{IndexStatus, Status, database_suffix, key_name};
use crate::wire::escaped;

/// A line about the indexes of the peer that has the most; `None` if no peer has any.
pub(super) fn summary<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<String> {
    let member =
        statuses.map(|status| &status.member).max_by_key(|member| member.index_bytes).filter(|member| member.index_bytes > 0)?;
    let largest = Vec::from_iter(member.indexes.iter().map(describe)).join(", ");
    let largest = if largest.is_empty() { largest } else { format!("; largest: {largest}") };
    Some(format!("Field indexes: up to {} per peer{largest}", bytes_text(member.index_bytes)))
}

fn describe(IndexStatus { prefix, path, keys, bytes, is_ready }: &IndexStatus) -> String {
    let [path, name] = [path.as_bytes(), key_name(prefix)].map(escaped);
    let state = if *is_ready { "" } else { ", building" };
    format!("{path} under '{name}'{} ({keys} keys, {}{state})", database_suffix(prefix), bytes_text(*bytes))
}
