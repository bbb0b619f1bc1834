//! The commands that return random members or keys.

use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::collection::Collection;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::documents::HASH;
use crate::ops::redis::execution::random::Draw;
use crate::ops::redis::execution::sets::SET;
use crate::ops::redis::execution::sorted_sets::SCORES;
use crate::ops::redis::response::{CommandResult, Response, bounded, response_too_large, syntax_error};
use crate::serial::MemberValue;
use bytes::Bytes;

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
async fn random_members<V: MemberValue>(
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
    Ok(db.random_key().await?.map_or(Response::Null, Response::Bulk))
}
