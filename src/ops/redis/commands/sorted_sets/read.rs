//! Reads scores by name, and runs queries of the order.

use crate::evaluate::scores_in;
use crate::message::lock::LockMode;
use crate::message::{Found, FoundMembers};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::member_scan;
use crate::ops::redis::execution::collection::{Collection, Entries};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::members::Queried;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::unexpected_reply;
use crate::serial;
use crate::vclock::sorted::{RankQuery, Ranked, Ranking, Score, Scored};
use crate::vclock::{MemberQuery, MemberReport};
use bytes::Bytes;

pub(crate) const SCORES: Collection<Score> = Collection { parse: scores_of, view: serial::Value::as_scores };

pub(super) fn scores_of(found: Option<Found>) -> Result<Entries<Score>, Response> {
    Ok(scores_in(found.and_then(|found| found.value).as_ref())?)
}

/// The result of a query, from the reply to it or from the whole value.
pub(super) fn ranked_in(queried: Queried, query: &RankQuery) -> Result<Ranked, Response> {
    match queried {
        Queried::Answered(FoundMembers { report: MemberReport::Ranks(ranked), .. }) => Ok(ranked),
        Queried::Whole(found) => {
            let scores = scores_of(found)?;
            let ranking = Ranking::new(scores.iter().map(|(name, score)| Scored { score: *score, name: name.clone() }).collect());
            Ok(query.evaluate(&ranking, |name| scores.get(name).copied()))
        }
        _ => Err(unexpected_reply().into()),
    }
}

pub(super) async fn read_ranks(db: &Database<impl RedisBackend>, key: &Bytes, query: RankQuery) -> Result<Ranked, Response> {
    if let Some(mut workspace) = db.workspace() {
        let set = workspace.get(key, serial::Value::as_sorted_set)?;
        return Ok(set.map(|set| query.evaluate(&set.ranking, |name| set.scores.get(name).copied())).unwrap_or_default());
    }

    let mut queried = db.read_members(key, MemberQuery::Ranks(Box::new(RankQuery { may_decline: true, ..query.clone() }))).await?;

    // The replicas of a set that keeps changing never agree, and merging them costs all its members. The lock pauses the writes.
    if matches!(queried, Queried::Diverged) {
        let mut locked = db.lock([key.clone()], LockMode::Shared).await;
        locked.count_commands(0);
        locked.set_read_quorum(db.quorums.r);
        queried = locked.peek_members(key, MemberQuery::Ranks(Box::new(query.clone()))).await?;
    }
    ranked_in(queried, &query)
}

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
