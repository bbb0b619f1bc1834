//! Finds the prefixes of a key among the names of a map.

use super::contexts::shared_prefix_len;
use crate::message::prefix_covers;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Visits the entries whose names are prefixes of a key in its database, longest first.
#[inline]
pub(super) fn for_each_covering<T>(map: &mut BTreeMap<Bytes, T>, key: &[u8], mut visit: impl FnMut(&Bytes, &mut T)) {
    // The greatest name up to `rest` is its longest prefix, or else shows how much shorter that must be.
    let mut rest = Some(key);
    while let Some(upper) = rest
        && let Some((name, value)) = map.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(upper))).next_back()
    {
        if upper.starts_with(name) {
            if prefix_covers(name, key) {
                visit(name, value);
            }
            rest = name.len().checked_sub(1).map(|length| &key[..length]);
        } else {
            rest = Some(&key[..shared_prefix_len(name, upper)]);
        }
    }
}
