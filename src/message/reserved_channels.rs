//! The channels whose messages client libraries take for the server's.

use super::DatabaseId;
use bytes::Bytes;

/// The events of Redis Sentinel. Each has a channel of its name after a `+`, a `-` or both.
pub(crate) const SENTINEL_EVENTS: &[&str] = &[
    "cmd-link-reconnection",
    "config-update-from",
    "convert-to-slave",
    "dup-sentinel",
    "elected-leader",
    "failover-abort-no-good-slave",
    "failover-abort-not-elected",
    "failover-abort-slave-timeout",
    "failover-detected",
    "failover-end",
    "failover-end-for-timeout",
    "failover-state-reconf-slaves",
    "failover-state-select-slave",
    "failover-state-send-slaveof-noone",
    "failover-state-wait-promotion",
    "fix-slave-config",
    "monitor",
    "new-epoch",
    "odown",
    "promoted-slave",
    "pubsub-link-reconnection",
    "reboot",
    "redirect-to-master",
    "replica",
    "replica-reconf-done",
    "reset-master",
    "role-change",
    "script-child",
    "script-error",
    "script-timeout",
    "sdown",
    "selected-slave",
    "sentinel",
    "sentinel-address-switch",
    "sentinel-address-update",
    "sentinel-invalid-addr",
    "set",
    "slave",
    "slave-reconf-done",
    "slave-reconf-inprog",
    "slave-reconf-sent",
    "slave-reconf-sent-be",
    "slave-reconf-sent-timeout",
    "switch-master",
    "tilt",
    "try-failover",
    "vote-for-leader",
];

/// Sentinel's own channel, and the events that clients also expect without a sign. Others, such as `reboot`, are ordinary names.
const SENTINEL_UNSIGNED: &[&str] =
    &["__sentinel__:hello", "failover-end", "failover-end-for-timeout", "fix-slave-config", "switch-master"];

/// A keyspace notification goes to the channel of its key, and to that of its event. The prefix is followed by `DATABASE__:`.
pub(crate) const KEY_CHANNEL_PREFIX: &str = "__keyspace@";
pub(crate) const EVENT_CHANNEL_PREFIX: &str = "__keyevent@";

/// Keyspace notifications, invalidations of client-side caches, and the two on which StackExchange.Redis reconfigures itself.
const NOTIFICATION_PREFIXES: &[&str] =
    &[KEY_CHANNEL_PREFIX, EVENT_CHANNEL_PREFIX, "__redis__:", "__Booksleeve_", "AzureRedisEvents"];

/// No client may publish to these channels: others would take their tokens to the address in the message.
pub(crate) fn is_sentinel_channel(channel: &[u8]) -> bool {
    let (names, name) = match channel {
        [b'+' | b'-', event @ ..] => (SENTINEL_EVENTS, event),
        _ => (SENTINEL_UNSIGNED, channel),
    };
    names.iter().any(|known| known.as_bytes() == name)
}

/// The messages of these channels concern all keys or all clients, so a token that is limited to some keys may not send them.
pub(crate) fn is_notification_channel(channel: &[u8]) -> bool {
    NOTIFICATION_PREFIXES.iter().any(|prefix| channel.starts_with(prefix.as_bytes()))
}

/// The starts of a database's channels for keys and for events.
pub(crate) fn keyspace_prefixes(database: DatabaseId) -> [String; 2] {
    [KEY_CHANNEL_PREFIX, EVENT_CHANNEL_PREFIX].map(|prefix| format!("{prefix}{database}__:"))
}

/// True for a channel of keyspace notifications, or a pattern that is meant for them, such as `__key*__:*`.
pub(crate) fn is_keyspace_topic(name: &[u8]) -> bool {
    let rest = name.strip_prefix(b"__key").unwrap_or_default();
    [&b"space"[..], b"event", b"*", b"?", b"["].iter().any(|start| rest.starts_with(start))
}

/// The key that a message concerns, if it is a keyspace notification.
#[inline]
pub(crate) fn notified_key(channel: &[u8], payload: &[u8]) -> Option<Bytes> {
    let of_key = channel.strip_prefix(KEY_CHANNEL_PREFIX.as_bytes());
    let rest = of_key.or_else(|| channel.strip_prefix(EVENT_CHANNEL_PREFIX.as_bytes()))?;

    let (number, rest) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let database: DatabaseId = str::from_utf8(number).ok()?.parse().ok()?;
    let name = rest.strip_prefix(b"__:")?;
    Some(database.key(if of_key.is_some() { name } else { payload }))
}
