//! The commands that read counts, ranks and ranges.

use super::arguments::{By, saturate};
use super::read::members_reply;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::rdb::Contents;
use crate::vclock::sorted::{RankQuery, Span};
use bytes::Bytes;

/// The options of ZRANGE. Its older forms have the first two in their names, and refuse them as options.
#[derive(Default)]
struct RangeOptions {
    by: Option<By>,
    is_reversed: Option<bool>,
    has_scores: bool,
    offset: i64,
    /// `None` also for -1, which Redis accepts for any range.
    limit: Option<i64>,
}

impl RangeOptions {
    fn ascending(by: By) -> RangeOptions {
        RangeOptions { by: Some(by), is_reversed: Some(false), ..RangeOptions::default() }
    }

    fn descending(by: By) -> RangeOptions {
        RangeOptions { is_reversed: Some(true), ..RangeOptions::ascending(by) }
    }

    fn parse(mut self, mut args: &[Bytes]) -> Result<RangeOptions, Response> {
        while let Some(option) = args.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"WITHSCORES" => self.has_scores = true,
                b"REV" if self.is_reversed.is_none() => self.is_reversed = Some(true),
                b"BYSCORE" if self.by.is_none() => self.by = Some(By::Score),
                b"BYLEX" if self.by.is_none() => self.by = Some(By::Name),
                b"LIMIT" => {
                    let numbers = args.split_off(..2).ok_or_else(syntax_error)?;
                    self.offset = parse_integer(&numbers[0])?;
                    self.limit = Some(parse_integer(&numbers[1])?).filter(|limit| *limit != -1);
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(self)
    }

    fn query(&self, start: &[u8], stop: &[u8]) -> Result<RankQuery, Response> {
        let is_reversed = self.is_reversed.unwrap_or(false);
        match self.by.unwrap_or(By::Rank) {
            By::Rank if self.limit.is_some() => {
                Err(Response::invalid("syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"))
            }
            By::Name if self.has_scores => {
                Err(Response::invalid("syntax error, WITHSCORES not supported in combination with BYLEX"))
            }
            By::Rank => Ok(RankQuery { is_reversed, ..RankQuery::of(By::Rank.parse_span(start, stop)?) }),
            by => {
                let span = if is_reversed { by.parse_span(stop, start)? } else { by.parse_span(start, stop)? };
                let limit = self.limit.map_or(u32::MAX, saturate);
                Ok(RankQuery { is_reversed, offset: saturate(self.offset), limit, ..RankQuery::of(span) })
            }
        }
    }
}

async fn range(db: &Database<impl RedisBackend>, args: &[Bytes], implied: RangeOptions) -> CommandResult {
    let options = implied.parse(&args[4..])?;
    let members = db.read_ranks(&args[1], options.query(&args[2], &args[3])?).await?.members;
    Ok(members_reply(members, options.has_scores))
}

/// `ZRANGESTORE destination key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]`.
pub async fn zrangestore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let options = RangeOptions::default().parse(&args[5..])?;
    if options.has_scores {
        return Err(syntax_error());
    }

    let members = db.read_ranks(&args[2], options.query(&args[3], &args[4])?).await?.members;
    let count = Response::count(members.len());
    db.store(&args[1], Contents::SortedSet(members)).await.map(|()| count)
}

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`.
pub async fn zrange(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::default()).await
}

/// `ZREVRANGE key start stop [WITHSCORES]`.
pub async fn zrevrange(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::descending(By::Rank)).await
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`.
pub async fn zrangebyscore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::ascending(By::Score)).await
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`.
pub async fn zrevrangebyscore(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::descending(By::Score)).await
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`.
pub async fn zrangebylex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::ascending(By::Name)).await
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`.
pub async fn zrevrangebylex(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    range(db, args, RangeOptions::descending(By::Name)).await
}

async fn count(db: &Database<impl RedisBackend>, key: &Bytes, span: Span) -> CommandResult {
    Ok(Response::Integer(db.read_ranks(key, RankQuery { limit: 0, ..RankQuery::of(span) }).await?.count.into()))
}

/// `ZCARD key`.
pub async fn zcard(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    count(db, &args[1], Span::ALL).await
}

/// `ZCOUNT key min max`.
pub async fn zcount(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    count(db, &args[1], By::Score.parse_span(&args[2], &args[3])?).await
}

/// `ZLEXCOUNT key min max`.
pub async fn zlexcount(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    count(db, &args[1], By::Name.parse_span(&args[2], &args[3])?).await
}

async fn rank(db: &Database<impl RedisBackend>, args: &[Bytes], is_reversed: bool) -> CommandResult {
    let has_score = match &args[3..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORE") => true,
        _ => return Err(syntax_error()),
    };

    let ranked = db.read_ranks(&args[1], RankQuery { is_reversed, ..RankQuery::of(Span::Member(args[2].clone())) }).await?;
    let rank = Response::Integer(ranked.rank.into());
    Ok(match ranked.members.first() {
        Some(member) if has_score => Response::Array(vec![rank, Response::Double(member.score)]),
        Some(_) => rank,
        None if has_score => Response::NullArray,
        None => Response::Null,
    })
}

/// `ZRANK key member [WITHSCORE]`.
pub async fn zrank(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    rank(db, args, false).await
}

/// `ZREVRANK key member [WITHSCORE]`.
pub async fn zrevrank(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    rank(db, args, true).await
}
