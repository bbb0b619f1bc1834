//! Learns which keys change from keyspace notifications, for a server that accepts no replica.
//!
//! Flushes and most changes of consumer groups send no notification.

use super::backlog::{Author, Backlog};
use super::connection::{Connection, Writer, command, send, with_advice};
use super::{Exit, KeyName};
use crate::cli::redis_reply::Reply;
use bytes::Bytes;
use tokio::sync::mpsc;

/// The classes of events for the types that henge has. The letter `A` stands for all of them.
const CLASSES: &str = "g$lshzxet";
pub(super) const SETTING_ADVICE: &str = "add the letters E and A to the server's setting notify-keyspace-events";

/// Whether the server has said that it sends all events.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    Confirmed,
    Withheld,
}

/// The letters of `notify-keyspace-events`, or `None` if the server refuses to tell.
pub(super) async fn letters(connection: &mut Connection) -> Result<Option<String>, Exit> {
    let reply = connection.try_call("CONFIG GET notify-keyspace-events").await?;
    Ok(reply.elements().get(1).and_then(Reply::text).map(String::from))
}

/// Subscribes a connection to the events of all keys. Fails if the server says that it omits some.
pub(super) async fn subscribe(connection: &mut Connection) -> Result<Setting, Exit> {
    let has_all_classes = |letters: &str| letters.contains('A') || CLASSES.chars().all(|class| letters.contains(class));
    let (pattern, setting) = match letters(connection).await? {
        None => ("__key*@*__:*", Setting::Withheld),
        Some(letters) if has_all_classes(&letters) && letters.contains('E') => ("__keyevent@*__:*", Setting::Confirmed),
        Some(letters) if has_all_classes(&letters) && letters.contains('K') => ("__keyspace@*__:*", Setting::Confirmed),
        Some(_) => return Err(Exit::new(Exit::REFUSED, format!("they are off for some or all changes; {SETTING_ADVICE}"))),
    };

    match connection.try_call(&format!("PSUBSCRIBE {pattern}")).await? {
        Reply::Array(_) => Ok(setting),
        other => Err(with_advice(connection.remote.refused("PSUBSCRIBE", &other), "the user needs +psubscribe and allchannels")),
    }
}

/// Sends a PING for each request, until the connection breaks. Its reply follows the events of all earlier changes.
pub(super) async fn ping(mut writer: Writer, mut requests: mpsc::Receiver<()>) {
    while requests.recv().await.is_some() {
        if send(&mut writer, [command("PING")]).await.is_err() {
            return;
        }
    }
}

pub(super) fn record(reply: &Reply, backlog: &mut Backlog) {
    let [_kind, _pattern, Reply::Bytes(channel), Reply::Bytes(message)] = reply.elements() else {
        // Anything else answers a PING. Even an error comes in order.
        backlog.position += 1;
        return;
    };

    let Some((key, event)) = parse_event(channel, message) else { return };
    match &event[..] {
        b"keymiss" => {}
        b"expired" | b"evicted" | b"hexpired" => backlog.add(key, Author::Server, true),
        b"del" | b"rename_from" | b"move_from" | b"json.del" => backlog.add(key, Author::Client, true),
        _ => backlog.add(key, Author::Client, false),
    }
}

/// The key and the name of an event. The channel has one of them, and the message has the other.
fn parse_event(channel: &Bytes, message: &Bytes) -> Option<(KeyName, Bytes)> {
    let colon = channel.iter().position(|byte| *byte == b':')?;
    let (kind, database) = str::from_utf8(&channel[..colon]).ok()?.strip_suffix("__")?.split_once('@')?;
    let suffix = Bytes::copy_from_slice(&channel[colon + 1..]);

    let (name, event) = match kind {
        "__keyspace" => (suffix, message.clone()),
        "__keyevent" => (message.clone(), suffix),
        _ => return None,
    };
    Some((KeyName { database: database.parse().ok()?, name }, event))
}

/// For the fuzzer: the database and the name of the key that a notification is about.
pub fn parse_notified_key(channel: &[u8], message: &[u8]) -> Option<(u64, Vec<u8>)> {
    let (key, _) = parse_event(&Bytes::copy_from_slice(channel), &Bytes::copy_from_slice(message))?;
    Some((key.database, key.name.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_channel_name_the_key() {
        let parse = |channel: &'static str, message: &'static str| parse_event(&channel.into(), &message.into());
        let expected = Some((KeyName { database: 12, name: "a@1__:b".into() }, Bytes::from("set")));
        assert_eq!(parse("__keyspace@12__:a@1__:b", "set"), expected);
        assert_eq!(parse("__keyevent@12__:set", "a@1__:b"), expected);

        for channel in ["", ":", "__keyevent@__:set", "__keyevent@0__", "__keys@0__:set"] {
            assert_eq!(parse(channel, "a"), None, "{channel}");
        }
    }
}
