//! The commands of [sorted sets](crate::vclock::sorted).
//!
//! ZADD without options and ZREM are plain updates, which merge under faults like those of a hash. Every write that depends on a
//! score is a conditional one.

mod add;
mod arguments;
mod pop;
mod ranges;
mod read;

pub(super) use add::{plain_zadd, zadd, zincrby, zrem};
pub(super) use pop::{popped_keys, zmpop, zpopmax, zpopmin, zremrangebylex, zremrangebyrank, zremrangebyscore};
pub(super) use ranges::{
    zcard, zcount, zlexcount, zrange, zrangebylex, zrangebyscore, zrank, zrevrange, zrevrangebylex, zrevrangebyscore, zrevrank,
};
pub(super) use read::{zmscore, zscan, zscore};
