//! The pages of HSCAN, SSCAN and ZSCAN. Members are visited in the order of their hashes, and a cursor is the next hash.

use super::scan::{COUNT_DEFAULT, parse_count, parse_cursor};
use crate::limits::RESP_MEMBER_PAGES_MAX;
use crate::ops::Backend;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::Collection;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::MemberValue;
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;

/// A member, with its value or score if it has one.
type Member = (Bytes, Option<Bytes>);

struct Options {
    pattern: Option<Pattern>,
    count: usize,
    omits_values: bool,
}

impl Options {
    fn parse(mut args: &[Bytes]) -> Result<Options, Response> {
        let mut options = Options { pattern: None, count: COUNT_DEFAULT, omits_values: false };
        while let Some(option) = args.split_off_first() {
            let mut argument = || args.split_off_first().ok_or_else(syntax_error);
            match &option.to_ascii_uppercase()[..] {
                b"MATCH" => options.pattern = Some(Pattern::new(argument()?)?),
                b"COUNT" => options.count = parse_count(argument()?)?,
                b"NOVALUES" | b"NOSCORES" => options.omits_values = true,
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }
}

/// Runs `HSCAN`, `SSCAN` or `ZSCAN`. `text_of` gives the text of a member's value, if it has one.
pub(super) async fn scan<V: MemberValue>(
    db: &Database<impl RedisBackend>,
    args: &[Bytes],
    collection: &Collection<V>,
    text_of: fn(V) -> Option<Bytes>,
) -> CommandResult {
    let cursor = parse_cursor(&args[2])?;
    let options = Options::parse(&args[3..]);
    let count = options.as_ref().map_or(0, |options| u32::try_from(options.count).unwrap_or(u32::MAX));

    let (entries, cardinality) = collection.page(db, &args[1], PageRequest { from: cursor, members: count }).await?;
    let members = Vec::from_iter(entries.into_iter().map(|(name, value)| (name, text_of(value))));

    // Redis ignores the options if the key is missing.
    let Some((_, first_value)) = members.first() else { return Ok(reply(u64::MAX, Vec::new())) };
    let Options { pattern, count, omits_values } = options?;
    if omits_values && first_value.is_none() {
        return Err(syntax_error());
    }

    let last = cardinality.map_or_else(|| page_end(&members, cursor, count), |cardinality| cardinality.page_end);
    let mut page: Vec<Member> = members.into_iter().filter(|(name, _)| (cursor..=last).contains(&member_position(name))).collect();
    if let Some(pattern) = pattern {
        page = pattern.filter(db.runtime(), page, |(name, _)| name).await;
    }

    let items = page.into_iter().flat_map(|(name, value)| [Some(name), value.filter(|_| !omits_values)]).flatten();
    Ok(reply(last, items.map(Response::Bulk).collect()))
}

/// The last position of a page of a value that had to be read whole. Every page may need such a read, so their number is capped.
fn page_end(members: &[Member], cursor: u64, count: usize) -> u64 {
    let count = count.max(members.len().div_ceil(RESP_MEMBER_PAGES_MAX));
    let mut ahead: Vec<u64> = members.iter().map(|(name, _)| member_position(name)).filter(|at| *at >= cursor).collect();
    if ahead.len() > count { *ahead.select_nth_unstable(count - 1).1 } else { u64::MAX }
}

fn reply(last: u64, items: Vec<Response>) -> Response {
    Response::Array(vec![Response::Bulk(last.wrapping_add(1).to_string().into()), Response::Array(items)])
}
