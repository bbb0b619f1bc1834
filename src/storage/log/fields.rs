//! Codecs for the record fields that hold dot sets and hint targets.

use crate::ring::MemberId;
use crate::vclock::{DotSet, PackError, decode_dot_set, encode_dot_set};

pub(in crate::storage) fn encode_dots(seen: &DotSet) -> Vec<u8> {
    let mut bytes = Vec::new();
    if !seen.is_empty() {
        encode_dot_set(seen, &mut bytes);
    }
    bytes
}

/// Inverse of [`encode_dots`].
pub(in crate::storage) fn decode_dots(mut bytes: &[u8]) -> Result<DotSet, PackError> {
    if bytes.is_empty() { Ok(DotSet::new()) } else { decode_dot_set(&mut bytes) }
}

/// Encodes hint targets for a log record.
pub(in crate::storage) fn encode_targets(members: &[MemberId]) -> Vec<u8> {
    members.iter().flat_map(|member| member.0.to_be_bytes()).collect()
}

/// Inverse of [`encode_targets`]. The list must be nonempty and strictly ascending.
pub(in crate::storage) fn decode_targets(bytes: &[u8]) -> Option<Vec<MemberId>> {
    let (members, rest) = bytes.as_chunks();
    let members: Vec<MemberId> = members.iter().map(|member| MemberId(u128::from_be_bytes(*member))).collect();
    (rest.is_empty() && !members.is_empty() && members.is_sorted_by(|a, b| a < b)).then_some(members)
}
