//! The commands of [sorted sets](crate::vclock::sorted).
//!
//! ZADD without options and ZREM are plain updates, like those of a hash. Every write that depends on a score is a conditional one.

mod add;
mod arguments;
mod pop;
mod ranges;
mod read;

pub(crate) use add::{zadd, zincrby, zrem};
pub(super) use arguments::parse_score;
pub(crate) use pop::{bzmpop, bzpopmax, bzpopmin, zmpop, zpopmax, zpopmin, zremrangebylex, zremrangebyrank, zremrangebyscore};
pub(crate) use ranges::{
    zcard, zcount, zlexcount, zrange, zrangebylex, zrangebyscore, zrangestore, zrank, zrevrange, zrevrangebylex, zrevrangebyscore,
    zrevrank,
};
pub(super) use read::members_reply;
pub(crate) use read::{zmscore, zscan, zscore};
