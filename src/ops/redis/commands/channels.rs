//! PUBLISH and PUBSUB. Subscriptions belong to a connection, so the frontend runs their commands.

use crate::auth::Action;
use crate::limits::{CHANNEL_BYTES_MAX, RESP_COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::channel::{ChannelCall, PROTOCOL_LARGE_MESSAGES, Topic};
use crate::message::is_reserved_name;
use crate::message::reserved_channels::is_sentinel_channel;
use crate::ops::Backend;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::response::{CommandResult, Response, bounded};
use bytes::Bytes;

/// The channel on which a peer tells Sentinel clients where to connect.
pub(crate) const SWITCH_MASTER: &str = "+switch-master";

/// `PUBLISH channel message`. In a block or script the message is sent after the commit, and the reply is the count until then.
pub(crate) async fn publish(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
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
    if args[2].len() > VALUE_BYTES_MAX && db.backend.cluster_protocol() < Some(PROTOCOL_LARGE_MESSAGES) {
        return Err(Response::error(format!("a message must be at most {VALUE_BYTES_MAX} bytes until `henge cluster upgrade`")));
    }

    db.publish(&args[1], &args[2]).await.map(Response::count)
}

/// `PUBSUB CHANNELS [pattern]`, `NUMSUB [channel …]` and `NUMPAT`.
pub(crate) async fn pubsub(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"CHANNELS", []) => list_channels(db, b"*").await,
        (b"CHANNELS", [pattern]) => list_channels(db, pattern).await,
        (b"NUMPAT", []) => Ok(Response::count(visible_topics(db).await?.iter().filter(|topic| topic.is_pattern()).count())),
        (b"NUMSUB", channels) => {
            for channel in channels {
                db.backend.authorize(Action::Subscribe(channel))?;
            }

            let counts = db.backend.call_channels(ChannelCall::CountSubscribers(channels.to_vec())).await?.counts;
            let pairs = channels
                .iter()
                .zip(counts)
                .flat_map(|(name, count)| [Response::Bulk(name.clone()), Response::count(count as usize)]);
            Ok(Response::Array(pairs.collect()))
        }
        _ => Err(Response::error(format!(
            "unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB CHANNELS, NUMSUB, NUMPAT",
            args[1][..args[1].len().min(64)].escape_ascii()
        ))),
    }
}

async fn list_channels(db: &Database<impl RedisBackend>, pattern: &[u8]) -> CommandResult {
    let pattern = Pattern::new(pattern)?;
    let mut channels = visible_topics(db).await?;
    channels.retain(|topic| !topic.is_pattern());

    let matching = pattern.filter(db.runtime(), channels, |topic| topic.name()).await;
    bounded(Response::Array(matching.iter().map(|topic| Response::Bulk(topic.name().clone())).collect()))
}

async fn visible_topics(db: &Database<impl RedisBackend>) -> Result<Vec<Topic>, Response> {
    let mut topics = db.backend.call_channels(ChannelCall::ListTopics).await?.topics;
    topics.retain(|topic| !is_reserved_name(topic.name()) && db.backend.may(Action::Subscribe(topic.name())));
    Ok(topics)
}

pub(crate) async fn spublish(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}
