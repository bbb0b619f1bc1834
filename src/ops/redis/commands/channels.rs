//! PUBLISH, SPUBLISH and PUBSUB. Subscriptions belong to a connection, so the frontend runs their commands.

use crate::auth::Action;
use crate::limits::{CHANNEL_BYTES_MAX, RESP_COMMAND_BYTES_MAX};
use crate::message::channel::{ChannelCall, Topic};
use crate::message::is_reserved_name;
use crate::message::reserved_channels::is_sentinel_channel;
use crate::ops::Backend;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::channels::{shard_channel, shard_name};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::response::{CommandResult, Response, bounded};
use bytes::Bytes;

/// The channel on which a peer tells Sentinel clients where to connect.
pub(crate) const SWITCH_MASTER: &str = "+switch-master";

/// `PUBLISH channel message`. In a block or script the message is sent after the commit, and the reply is the count until then.
pub(crate) async fn publish(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_message(args)?;
    db.publish(&args[1], &args[2]).await.map(Response::count)
}

/// `SPUBLISH channel message`.
pub(crate) async fn spublish(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_message(args)?;
    db.publish(&shard_channel(&args[1]), &args[2]).await.map(Response::count)
}

fn check_message(args: &[Bytes]) -> Result<(), Response> {
    if args[1].len() > CHANNEL_BYTES_MAX {
        return Err(Response::error(format!("a channel's name must be at most {CHANNEL_BYTES_MAX} bytes")));
    }
    if is_reserved_name(&args[1]) {
        return Err(Response::error("the prefix of this channel is reserved"));
    }
    if is_sentinel_channel(&args[1]) {
        return Err(Response::error(format!("only peers publish to {}, a channel of Sentinel", args[1].escape_ascii())));
    }
    if args[2].len() > RESP_COMMAND_BYTES_MAX {
        return Err(Response::error(format!("a message must be at most {RESP_COMMAND_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// `PUBSUB CHANNELS [pattern]`, `NUMSUB [channel …]`, their forms for shard channels, and `NUMPAT`.
pub(crate) async fn pubsub(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let subcommand = args[1].to_ascii_uppercase();
    let is_shard = subcommand.starts_with(b"SHARD");
    match (&subcommand[..], &args[2..]) {
        (b"CHANNELS" | b"SHARDCHANNELS", patterns @ ([] | [_])) => {
            let pattern = Pattern::new(patterns.first().map_or(b"*", |pattern| pattern))?;
            let select = if is_shard { shard_channel_of } else { channel_of };
            let matching = pattern.filter(db.runtime(), visible_names(db, select).await?, |name| name).await;
            bounded(Response::Array(matching.into_iter().map(Response::Bulk).collect()))
        }
        (b"NUMPAT", []) => Ok(Response::count(visible_names(db, pattern_of).await?.len())),
        (b"NUMSUB" | b"SHARDNUMSUB", names) => {
            for name in names {
                db.backend.authorize(Action::Subscribe(name))?;
            }

            let channels = if is_shard { names.iter().map(|name| shard_channel(name)).collect() } else { names.to_vec() };
            let counts = db.backend.call_channels(ChannelCall::CountSubscribers(channels)).await?.counts;
            let pairs =
                names.iter().zip(counts).flat_map(|(name, count)| [Response::Bulk(name.clone()), Response::count(count as usize)]);
            Ok(Response::Array(pairs.collect()))
        }
        _ => Err(Response::error(format!(
            "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS, \
             SHARDNUMSUB",
            args[1][..args[1].len().min(64)].escape_ascii()
        ))),
    }
}

/// The names that `select` gives the cluster's topics, as far as the user may subscribe to them.
async fn visible_names(db: &Database<impl RedisBackend>, select: fn(&Topic) -> Option<Bytes>) -> Result<Vec<Bytes>, Response> {
    let topics = db.backend.call_channels(ChannelCall::ListTopics).await?.topics;
    Ok(topics.iter().filter_map(select).filter(|name| !is_reserved_name(name) && db.backend.may(Action::Subscribe(name))).collect())
}

fn channel_of(topic: &Topic) -> Option<Bytes> {
    (!topic.is_pattern()).then(|| topic.name().clone())
}

fn shard_channel_of(topic: &Topic) -> Option<Bytes> {
    shard_name(&channel_of(topic)?)
}

fn pattern_of(topic: &Topic) -> Option<Bytes> {
    topic.is_pattern().then(|| topic.name().clone())
}
