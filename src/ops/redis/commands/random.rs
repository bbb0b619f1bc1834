//! The commands that return random members or keys.

use super::hashes::HASH;
use super::scan::fetch_page;
use super::sets::SET;
use super::sorted_sets::SCORES;
use crate::auth::Action;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::Collection;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::random::{Draw, random_index};
use crate::ops::redis::response::{CommandResult, Response, bounded, name_reply, response_too_large, syntax_error};
use crate::ops::{Backend, Runtime, Scan};
use crate::sequence::HeapSize;
use bytes::Bytes;

/// RANDOMKEY chooses among this many consecutive keys.
const WINDOW_KEYS: usize = 100;

/// The option that adds the members' values to a reply, and their form there.
type ValueOption<V> = (&'static [u8], fn(V) -> Response);

/// `SRANDMEMBER key [count]`.
pub(crate) async fn srandmember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    random_members(db, args, &SET, None).await
}

/// `HRANDFIELD key [count [WITHVALUES]]`.
pub(crate) async fn hrandfield(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    random_members(db, args, &HASH, Some((b"WITHVALUES", Response::Bulk))).await
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`.
pub(crate) async fn zrandmember(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    random_members(db, args, &SCORES, Some((b"WITHSCORES", Response::Double))).await
}

/// With a negative count, members may repeat.
async fn random_members<V: Clone + HeapSize>(
    db: &Database<impl RedisBackend>,
    args: &[Bytes],
    collection: &Collection<V>,
    value_option: Option<ValueOption<V>>,
) -> CommandResult {
    let Some(count) = args.get(2) else {
        let chosen = collection.random(db, &args[1], Draw::Distinct(1)).await?.pop();
        return Ok(chosen.map_or(Response::Null, |(name, _)| Response::Bulk(name)));
    };

    let count = parse_integer(count)?;
    let value_reply = match (&args[3..], value_option) {
        ([], _) => None,
        ([option], Some((name, reply))) if option.eq_ignore_ascii_case(name) => Some(reply),
        _ => return Err(syntax_error()),
    };

    let draw = if count < 0 { Draw::Independent } else { Draw::Distinct }(count.unsigned_abs() as usize);
    if let Draw::Independent(count) = draw {
        let bytes = count.saturating_mul(size_of::<Response>());
        if bytes > RESP_RESPONSE_BYTES_MAX {
            return Err(response_too_large("ask for fewer members at a time"));
        }
        db.reserve(bytes).await;
    }

    let chosen = collection.random(db, &args[1], draw).await?.into_iter();
    bounded(match value_reply {
        Some(reply) => Response::Pairs(chosen.map(|(name, value)| (Response::Bulk(name), reply(value))).collect()),
        None => Response::Array(chosen.map(|(name, _)| Response::Bulk(name)).collect()),
    })
}

/// `RANDOMKEY`.
pub(crate) async fn randomkey(db: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    if let Some(mut workspace) = db.workspace() {
        let keys = workspace.dataset().keys().clone();
        let start = random_index(db.runtime(), keys.len());
        let mut names = keys.range(start..keys.len()).chain(keys.range(0..start)).map(|(name, _)| name);
        let found = names.find(|name| db.backend.may(Action::Read(&db.selected.key(name))) && workspace.item(name).is_some());
        return Ok(found.cloned().map_or(Response::Null, Response::Bulk));
    }

    // This peer's replicas give a fair place to start. A scan then finds the live keys after it, whichever peers have them.
    let start = db.backend.sample_key(db.selected, db.runtime().random_fraction()).await;
    let mut window = Vec::new();
    for after in start.into_iter().chain([Bytes::new()]) {
        let mut next = Some(Scan { after, page_keys: WINDOW_KEYS as u32, ..Scan::of(db.selected.key(b"")) });
        while let Some(scan) = next.filter(|_| window.len() < WINDOW_KEYS) {
            let page = fetch_page(db, &scan).await?;
            window.extend(page.keys);
            next = page.next;
        }
    }

    // A window that has wrapped around a small database has some keys twice.
    window.truncate(WINDOW_KEYS);
    window.sort();
    window.dedup();
    Ok(window.get(random_index(db.runtime(), window.len())).map_or(Response::Null, name_reply))
}
