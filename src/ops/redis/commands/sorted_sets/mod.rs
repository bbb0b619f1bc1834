//! The commands of [sorted sets](crate::vclock::sorted).
//!
//! ZADD without options and ZREM are plain updates, which merge under faults like those of a hash. Every write that depends on a
//! score is a conditional one.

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

use crate::broken::mutant;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;

/// The first protocol whose peers tell a sorted set from a hash. An older one would let HSETNX add a field to it.
const PROTOCOL_SORTED_SETS: u16 = 6;

/// Refuses a write while an older release may still run a member.
pub(crate) fn require_upgrade(backend: &impl RedisBackend) -> Result<(), Response> {
    mutant!(SortedSetsUngated, return Ok(()));
    if backend.cluster_protocol().is_some_and(|protocol| protocol < PROTOCOL_SORTED_SETS) {
        return Err(Response::error(format!(
            "sorted sets need a cluster of protocol {PROTOCOL_SORTED_SETS}: upgrade every peer, and run `henge cluster upgrade`"
        )));
    }
    Ok(())
}
