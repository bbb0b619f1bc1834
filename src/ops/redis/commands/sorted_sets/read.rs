//! The commands that read scores by name or by page.

use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::member_scan;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::sorted_sets::SCORES;
use crate::ops::redis::response::{CommandResult, Response};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;

fn score_reply(score: Option<&Score>) -> Response {
    score.copied().map_or(Response::Null, Response::Double)
}

pub(crate) fn members_reply(members: Vec<Scored>, has_scores: bool) -> Response {
    if !has_scores {
        return Response::Array(members.into_iter().map(|member| Response::Bulk(member.name)).collect());
    }
    Response::Pairs(members.into_iter().map(|member| (Response::Bulk(member.name), Response::Double(member.score))).collect())
}

/// `ZSCORE key member`.
pub async fn zscore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(score_reply(SCORES.named(db, &args[1], &args[2..]).await?.get(&args[2])))
}

/// `ZMSCORE key member …`.
pub async fn zmscore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let scores = SCORES.named(db, &args[1], &args[2..]).await?;
    Ok(Response::Array(args[2..].iter().map(|name| score_reply(scores.get(name))).collect()))
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`.
pub async fn zscan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    member_scan::scan(db, args, &SCORES, |score| Some(score.to_string().into())).await
}
