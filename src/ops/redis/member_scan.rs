//! The pages of HSCAN and SSCAN.
//!
//! Members are visited in the order of their hashes, and a cursor is the next hash. It thus needs no state, works on every peer,
//! and stays correct while members are added and removed.

use super::glob::Pattern;
use super::response::{CommandResult, Response, syntax_error};
use super::scan::{COUNT_DEFAULT, parse_count};
use crate::limits::RESP_MEMBER_PAGES_MAX;
use crate::ops::Runtime;
use bytes::Bytes;
use twox_hash::XxHash3_64;

/// Below 2^52, so that languages without integers keep a cursor exact.
fn position(member: &[u8]) -> u64 {
    XxHash3_64::oneshot(member) >> 12
}

/// The reply for one page. The members of a hash have values.
pub(super) async fn page(
    runtime: &impl Runtime,
    members: Vec<(Bytes, Option<Bytes>)>,
    cursor: u64,
    options: &[Bytes],
) -> CommandResult {
    let (mut pattern, mut count, mut wants_values) = (None, COUNT_DEFAULT, true);
    // Redis ignores the options if the key is missing.
    let mut options = if members.is_empty() { &[] } else { options };
    while let Some(option) = options.split_off_first() {
        let mut argument = || options.split_off_first().ok_or_else(syntax_error);
        match &option.to_ascii_uppercase()[..] {
            b"MATCH" => pattern = Some(Pattern::new(argument()?)?),
            b"COUNT" => count = parse_count(argument()?)?,
            b"NOVALUES" if members[0].1.is_some() => wants_values = false,
            _ => return Err(syntax_error()),
        }
    }
    let count = count.max(members.len().div_ceil(RESP_MEMBER_PAGES_MAX));
    let mut ahead: Vec<u64> = members.iter().map(|(name, _)| position(name)).filter(|at| *at >= cursor).collect();
    let last = if ahead.len() > count { *ahead.select_nth_unstable(count - 1).1 } else { u64::MAX };
    let mut wanted: Vec<_> = members.into_iter().filter(|(name, _)| (cursor..=last).contains(&position(name))).collect();
    if let Some(pattern) = pattern {
        wanted = pattern.filter(runtime, wanted, |(name, _)| name).await;
    }
    let items =
        wanted.into_iter().flat_map(|(name, value)| [Some(name), value.filter(|_| wants_values)]).flatten().map(Response::Bulk);
    Ok(Response::Array(vec![Response::Bulk(last.wrapping_add(1).to_string().into()), Response::Array(items.collect())]))
}
